//! The leader's loop that heals the repository. It keeps rereading what a restore needs for the
//! keys. After a find, it asks the backup job for a new backup, and reports the damage until a
//! later pass succeeds. A new leader begins with a pass, so no damage is forgotten.

use std::time::{Duration, Instant};

use conclave_backup::{Damage, ObjectName, Scrubbed};
use conclave_kms::journal::read_confirmed_object;
use conclave_store::{ReadError, View};
use tokio::time::sleep;
use tracing::{debug, error};

use crate::backup::access::{AccessError, RepositoryAccess};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::key_journal::JournalTerms;
use crate::links::leader::is_open_leader;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest pause between two passes.
const PAUSE_MIN: Duration = Duration::from_secs(30);
/// A longer pause keeps the average load at this rate, or at one object per second.
const BYTES_PER_SECOND: u64 = 16 << 10;
const PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);

pub(crate) async fn scrub_repository(DomainHost { node, hosted }: DomainHost) {
    let Some(schedule) = &node.config.backup else { return };
    let access = RepositoryAccess::new(&hosted, &schedule.to);
    let has = |kind| !node.findings.subjects(kind).is_empty();
    let mut next_pass = Instant::now();
    let mut is_healing = false;
    let mut was_suspect = false;
    // The pause after a failed pass. It grows, because each find costs a backup.
    let mut retry_after = PAUSE_MIN;
    loop {
        sleep(POLL_INTERVAL).await;
        // An unreadable record has its own finding.
        let Ok(base) = read_base_index(&hosted) else { continue };
        let Some(base) = base else {
            node.findings.clear(FindingKind::JournalDamaged, "");
            next_pass = Instant::now();
            continue;
        };
        // Each node's quick check sees a missing file before the next pass would.
        let is_suspect = has(FindingKind::JournalRepositoryDiffers);
        let is_newly_suspect = is_suspect && !was_suspect;
        was_suspect = is_suspect;
        let is_healed = is_healing && !hosted.journal.precedes_damage(base);
        if Instant::now() < next_pass && !is_healed && !is_newly_suspect {
            continue;
        }
        is_healing &= !is_healed;
        let pause = match scrub_twice(&hosted, &access).await {
            Ok(Ok(read)) => {
                node.findings.clear(FindingKind::JournalDamaged, "");
                retry_after = PAUSE_MIN;
                pause_after(read)
            }
            Ok(Err(damage)) => {
                if !has(FindingKind::JournalDamaged) {
                    error!(location = %schedule.to, ?damage, "the backup repository is damaged; check the storage");
                }
                let detail = format!("in {}, {damage}", schedule.to);
                node.findings.raise(FindingKind::JournalDamaged, "", detail);
                if is_healed {
                    // The new backup has not helped.
                    retry_after = (retry_after * 2).min(PAUSE_MAX);
                } else if !is_healing {
                    hosted.journal.note_damage(hosted.replica.view().applied().0);
                    is_healing = true;
                }
                retry_after
            }
            Err(error) => {
                // The other loops report a repository that is down.
                debug!(%error, "cannot scrub the backup repository");
                PAUSE_MIN
            }
        };
        next_pass = Instant::now() + pause;
    }
}

/// The log index of the newest recorded backup. `None` unless this node leads, and the journal is
/// on and has a backup to extend.
fn read_base_index(hosted: &HostedDomain) -> Result<Option<u64>, ReadError> {
    if !is_open_leader(hosted) {
        return Ok(None);
    }
    let view = hosted.replica.view();
    match JournalTerms::read(&view)? {
        Some(terms) if terms.is_recorded(&view)? => {
            Ok(terms.scheduled_backups(&view)?.iter().map(|backup| backup.log_index).max())
        }
        _ => Ok(None),
    }
}

/// A retention or an outage during a pass looks like damage, so only a repeated find counts.
async fn scrub_twice(
    hosted: &HostedDomain,
    access: &RepositoryAccess<'_>,
) -> Result<Result<Scrubbed, Damage>, AccessError> {
    match scrub(hosted, access).await? {
        Ok(read) => Ok(Ok(read)),
        Err(_) => scrub(hosted, access).await,
    }
}

async fn scrub(
    hosted: &HostedDomain,
    access: &RepositoryAccess<'_>,
) -> Result<Result<Scrubbed, Damage>, AccessError> {
    let repository = access.open_adopted().await?;
    let confirmed = read_confirmed_object(&hosted.replica.view())?;
    let confirmed = confirmed.and_then(|object| ObjectName::parse(&object.name));
    let is_own = |log_index| hosted.is_in_own_history(log_index);
    Ok(repository.scrub(hosted.known_id(), is_own, confirmed).await?)
}

fn pause_after(Scrubbed { snapshot_bytes, objects }: Scrubbed) -> Duration {
    Duration::from_secs(snapshot_bytes / BYTES_PER_SECOND + objects).clamp(PAUSE_MIN, PAUSE_MAX)
}
