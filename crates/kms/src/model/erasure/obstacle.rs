//! What keeps a key from being erased by its date.

use conclave_proto::record::{Member, ObstacleKind};

use super::sweeps::{Sweeps, may_hold};

/// A sweep, an admission or another node's running backup may take this long.
const GRACE_MS: u64 = 60 * 60_000;

/// Something that an operator must remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// What it is.
    pub kind: ObstacleKind,
    /// The name of the member. Empty if no member is the cause.
    pub member: String,
    /// The file or the location, if the kind has one.
    pub name: String,
}

impl Sweeps {
    /// The obstacles to the erasure of a key that was destroyed at `destroyed_ms`. Backups that the
    /// retention will delete in time are none.
    pub fn find_obstacles(
        &self,
        destroyed_ms: u64,
        voters: &[Member],
        learners: &[Member],
        now_ms: u64,
    ) -> Vec<Obstacle> {
        let is_old = |since_ms: u64| now_ms >= since_ms.saturating_add(GRACE_MS);
        let mut found = Vec::new();
        let mut add = |kind, member: &Member, name: &str| {
            found.push(Obstacle { kind, member: member.name.clone(), name: name.to_owned() });
        };
        for voter in voters {
            let Some(member) = self.member(voter.raft_id) else { continue };
            if member.asked_ms != 0 && is_old(member.asked_ms) {
                add(ObstacleKind::SilentMember, voter, "");
            } else if let Some(obstacle) = &member.obstacle
                && may_hold(member, destroyed_ms)
                && (obstacle.kind() != ObstacleKind::UnprovenFile || is_old(obstacle.since_ms))
            {
                add(obstacle.kind(), voter, &obstacle.name);
            }
        }
        for learner in learners.iter().filter(|learner| is_old(learner.added_ms)) {
            add(ObstacleKind::JoiningMember, learner, "");
        }
        found
    }
}

impl Obstacle {
    /// The obstacle and its remedy, for an operator.
    pub fn describe(&self) -> String {
        let Self { kind, member, name } = self;
        match kind {
            ObstacleKind::SilentMember => format!(
                "{member} has not swept its files; start or unseal it and read its log, or remove it and wipe its disks"
            ),
            ObstacleKind::JoiningMember => {
                format!(
                    "{member} has not finished joining; repeat `conclave node add`, or remove it"
                )
            }
            ObstacleKind::OldFiles => format!(
                "{member} keeps old records in {name}; delete that once you need no change from it"
            ),
            ObstacleKind::UnreadableRepository => {
                format!("{member} cannot read its backup repository {name}; its log has the reason")
            }
            ObstacleKind::EmptiedRepository => format!(
                "{member} no longer finds its earlier backups in {name}; check the mount. After a day, erasures go on without those backups"
            ),
            ObstacleKind::AbandonedBackup => format!(
                "the repository of {member} has {name} from another history; import the keys that you need with `conclave backup import-keys`, and then delete what is named here"
            ),
            ObstacleKind::UnprovenFile => format!(
                "the repository of {member} has {name}, whose age no signature proves; find out what wrote it, and delete it"
            ),
            ObstacleKind::OverdueBackup => format!(
                "the retention of {member} has not deleted {name} in time; check that its backups run, and that the store permits deletions"
            ),
            ObstacleKind::UnsavedChanges => format!(
                "the key journal has not saved older changes that {member} holds; repair the journal, or turn it off"
            ),
            ObstacleKind::FeatureLevel | ObstacleKind::Unspecified => {
                describe_kind(*kind).to_owned()
            }
        }
    }
}

/// The name in responses, such as `silent-member`.
pub fn kind_name(kind: ObstacleKind) -> String {
    kind.as_str_name().trim_start_matches("OBSTACLE_KIND_").to_ascii_lowercase().replace('_', "-")
}

/// An obstacle without its member and its file, for a further account.
pub(crate) fn describe_kind(kind: ObstacleKind) -> &'static str {
    match kind {
        ObstacleKind::SilentMember => "a node has not swept its files",
        ObstacleKind::JoiningMember => "a node has not finished joining",
        ObstacleKind::OldFiles => "a node keeps old files",
        ObstacleKind::UnreadableRepository => "a node cannot read its backup repository",
        ObstacleKind::EmptiedRepository => "a node no longer finds its earlier backups",
        ObstacleKind::AbandonedBackup => "a backup repository has a file from another history",
        ObstacleKind::UnprovenFile => "a backup repository has a file of unknown age",
        ObstacleKind::OverdueBackup => "an old backup has not been deleted in time",
        ObstacleKind::UnsavedChanges => "the key journal has not saved older changes",
        ObstacleKind::FeatureLevel => {
            "the cluster erases keys only after `conclave upgrade finalize`"
        }
        ObstacleKind::Unspecified => "a node of a newer version reports an obstacle",
    }
}
