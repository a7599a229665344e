//! The key-state table: the operations allowed in every state, and all transitions.

use conclave_proto::record;

use super::period::Days;
use crate::model::refusal::Refusal;
use crate::model::refusal::link::LinkRefusal;

/// The state in the metadata of a key that waits for the journal, or of a future replica.
pub(crate) const CREATING: &str = "Creating";
/// The state in the metadata of an enabled primary that is becoming a replica.
pub(crate) const UPDATING: &str = "Updating";
/// The state in the metadata of an enabled key whose key store is disconnected.
pub(crate) const UNAVAILABLE: &str = "Unavailable";

/// Every state that the metadata of a key can have, and so every state that a search can ask for.
pub const SEARCHED_STATES: [&str; 8] = [
    KeyState::Enabled.name(),
    KeyState::Disabled.name(),
    KeyState::PendingDeletion { deletion_ms: 0 }.name(),
    KeyState::PendingImport.name(),
    KeyState::PendingReplicaDeletion.name(),
    CREATING,
    UPDATING,
    UNAVAILABLE,
];

/// The state of a key. Only enabled keys can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyState {
    /// Ready for use.
    Enabled,
    /// Unusable until EnableKey.
    Disabled,
    /// Scheduled for destruction.
    PendingDeletion {
        /// The earliest time of destruction, in cluster time (the median of the voters' clocks).
        deletion_ms: u64,
    },
    /// Waiting for imported key material.
    PendingImport,
    /// A primary that is scheduled for destruction. The waiting period begins when no replica
    /// counts any more.
    PendingReplicaDeletion,
}

impl KeyState {
    /// The name in the AWS KMS API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Enabled => "Enabled",
            Self::Disabled => "Disabled",
            Self::PendingDeletion { .. } => "PendingDeletion",
            Self::PendingImport => "PendingImport",
            Self::PendingReplicaDeletion => "PendingReplicaDeletion",
        }
    }

    /// Whether ScheduleKeyDeletion is in force.
    pub(crate) fn is_scheduled_for_deletion(self) -> bool {
        matches!(self, Self::PendingDeletion { .. } | Self::PendingReplicaDeletion)
    }

    /// The deletion time, or 0 unless the key is pending deletion.
    pub fn deletion_ms(self) -> u64 {
        match self {
            Self::PendingDeletion { deletion_ms } => deletion_ms,
            Self::Enabled | Self::Disabled | Self::PendingImport | Self::PendingReplicaDeletion => {
                0
            }
        }
    }

    pub(crate) fn to_proto(self) -> record::KeyState {
        match self {
            Self::Enabled => record::KeyState::Enabled,
            Self::Disabled => record::KeyState::Disabled,
            Self::PendingDeletion { .. } => record::KeyState::PendingDeletion,
            Self::PendingImport => record::KeyState::PendingImport,
            Self::PendingReplicaDeletion => record::KeyState::PendingReplicaDeletion,
        }
    }

    pub(crate) fn from_proto(state: i32, deletion_ms: u64) -> Option<Self> {
        match record::KeyState::try_from(state) {
            Ok(record::KeyState::Enabled) => Some(Self::Enabled),
            Ok(record::KeyState::Disabled) => Some(Self::Disabled),
            Ok(record::KeyState::PendingDeletion) => Some(Self::PendingDeletion { deletion_ms }),
            Ok(record::KeyState::PendingImport) => Some(Self::PendingImport),
            Ok(record::KeyState::PendingReplicaDeletion) => Some(Self::PendingReplicaDeletion),
            Ok(record::KeyState::Unspecified) | Err(_) => None,
        }
    }
}

/// An operation that changes a key's state or version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    Enable,
    Disable,
    Rotate,
    ScheduleDeletion(Days),
    CancelDeletion,
}

/// Checks that the state allows cryptographic operations.
pub(crate) fn check_usable(state: KeyState, arn: &str) -> Result<(), Refusal> {
    let arn = arn.to_owned();
    match state {
        KeyState::Enabled => Ok(()),
        KeyState::Disabled => Err(Refusal::Disabled { arn }),
        KeyState::PendingDeletion { .. } => Err(Refusal::PendingDeletion { arn }),
        KeyState::PendingImport => Err(Refusal::PendingImport { arn }),
        KeyState::PendingReplicaDeletion => Err(LinkRefusal::PendingReplicaDeletion { arn }.into()),
    }
}

/// Checks that the state allows changes to aliases, tags and the description.
pub(crate) fn check_metadata_editable(state: KeyState, arn: &str) -> Result<(), Refusal> {
    match state {
        KeyState::Enabled | KeyState::Disabled | KeyState::PendingImport => Ok(()),
        KeyState::PendingDeletion { .. } | KeyState::PendingReplicaDeletion => {
            check_usable(state, arn)
        }
    }
}

/// The state of a key after `transition`.
pub(crate) fn next_state(
    transition: Transition,
    state: KeyState,
    now_ms: u64,
    arn: &str,
) -> Result<KeyState, Refusal> {
    use KeyState::{Disabled, Enabled, PendingDeletion, PendingImport, PendingReplicaDeletion};
    let arn = || arn.to_owned();
    match (transition, state) {
        (Transition::CancelDeletion, PendingDeletion { .. } | PendingReplicaDeletion) => {
            Ok(Disabled)
        }
        (Transition::CancelDeletion, Enabled | Disabled | PendingImport) => {
            Err(Refusal::NotPendingDeletion { arn: arn() })
        }
        (_, PendingDeletion { .. }) => Err(Refusal::PendingDeletion { arn: arn() }),
        (_, PendingReplicaDeletion) => {
            Err(LinkRefusal::PendingReplicaDeletion { arn: arn() }.into())
        }
        (Transition::ScheduleDeletion(days), Enabled | Disabled | PendingImport) => {
            Ok(PendingDeletion { deletion_ms: days.after(now_ms) })
        }
        (_, PendingImport) => Err(Refusal::PendingImport { arn: arn() }),
        (Transition::Enable, Enabled | Disabled) => Ok(Enabled),
        (Transition::Disable, Enabled | Disabled) => Ok(Disabled),
        (Transition::Rotate, Enabled) => Ok(Enabled),
        (Transition::Rotate, Disabled) => Err(Refusal::Disabled { arn: arn() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every state against every operation. The matches are exhaustive, so a new state or
    /// transition needs a cell.
    #[test]
    fn the_table() {
        let seven = Days::parse(Some(7)).unwrap();
        let pending = KeyState::PendingDeletion { deletion_ms: 7 * 86_400_000 };
        let states = [
            KeyState::Enabled,
            KeyState::Disabled,
            pending,
            KeyState::PendingImport,
            KeyState::PendingReplicaDeletion,
        ];
        let transitions = [
            Transition::Enable,
            Transition::Disable,
            Transition::Rotate,
            Transition::ScheduleDeletion(seven),
            Transition::CancelDeletion,
        ];
        assert!(states.iter().all(|state| SEARCHED_STATES.contains(&state.name())));
        let mut table = String::new();
        for state in states {
            let cell = |checked: Result<(), Refusal>| {
                checked.err().map_or("ok".into(), |refusal| refusal.reason())
            };
            table += &format!("{} Use: {}\n", state.name(), cell(check_usable(state, "K")));
            table +=
                &format!("{} Label: {}\n", state.name(), cell(check_metadata_editable(state, "K")));
            for transition in transitions {
                let changed = next_state(transition, state, 0, "K");
                let cell =
                    changed.map_or_else(|refusal| refusal.reason(), |to| to.name().to_owned());
                table += &format!("{} {transition:?}: {cell}\n", state.name());
            }
        }
        assert_eq!(
            table,
            "\
Enabled Use: ok
Enabled Label: ok
Enabled Enable: Enabled
Enabled Disable: Disabled
Enabled Rotate: Enabled
Enabled ScheduleDeletion(Days(7)): PendingDeletion
Enabled CancelDeletion: KMSInvalidStateException: K is not pending deletion.
Disabled Use: DisabledException: K is disabled.
Disabled Label: ok
Disabled Enable: Enabled
Disabled Disable: Disabled
Disabled Rotate: DisabledException: K is disabled.
Disabled ScheduleDeletion(Days(7)): PendingDeletion
Disabled CancelDeletion: KMSInvalidStateException: K is not pending deletion.
PendingDeletion Use: KMSInvalidStateException: K is pending deletion.
PendingDeletion Label: KMSInvalidStateException: K is pending deletion.
PendingDeletion Enable: KMSInvalidStateException: K is pending deletion.
PendingDeletion Disable: KMSInvalidStateException: K is pending deletion.
PendingDeletion Rotate: KMSInvalidStateException: K is pending deletion.
PendingDeletion ScheduleDeletion(Days(7)): KMSInvalidStateException: K is pending deletion.
PendingDeletion CancelDeletion: Disabled
PendingImport Use: KMSInvalidStateException: K is pending import.
PendingImport Label: ok
PendingImport Enable: KMSInvalidStateException: K is pending import.
PendingImport Disable: KMSInvalidStateException: K is pending import.
PendingImport Rotate: KMSInvalidStateException: K is pending import.
PendingImport ScheduleDeletion(Days(7)): PendingDeletion
PendingImport CancelDeletion: KMSInvalidStateException: K is not pending deletion.
PendingReplicaDeletion Use: KMSInvalidStateException: K is pending replica deletion.
PendingReplicaDeletion Label: KMSInvalidStateException: K is pending replica deletion.
PendingReplicaDeletion Enable: KMSInvalidStateException: K is pending replica deletion.
PendingReplicaDeletion Disable: KMSInvalidStateException: K is pending replica deletion.
PendingReplicaDeletion Rotate: KMSInvalidStateException: K is pending replica deletion.
PendingReplicaDeletion ScheduleDeletion(Days(7)): KMSInvalidStateException: K is pending replica deletion.
PendingReplicaDeletion CancelDeletion: Disabled
"
        );
    }
}
