//! Whether the domain has moved to the hybrid recovery key.

use conclave_proto::Feature;
use conclave_proto::v1::{RecoveryKeyState, StatusResponse};

use super::code::Code;
use super::problem::Problem;

/// The state for scripts and people. `None` before init, and from an older node.
pub fn state_name(status: &StatusResponse) -> Option<&'static str> {
    match status.recovery_key() {
        RecoveryKeyState::Unspecified => None,
        RecoveryKeyState::X25519 => Some("x25519"),
        RecoveryKeyState::Moving => Some("moving"),
        RecoveryKeyState::Hybrid => Some("hybrid"),
    }
}

/// Warns only at a feature level that allows the move.
pub(super) fn check_recovery_key(status: &StatusResponse) -> Option<Problem> {
    let next = match status.recovery_key() {
        RecoveryKeyState::X25519 if Feature::HybridRecoveryKey.is_in(status.feature_level) => {
            "run `conclave operator deal`, which adds ML-KEM"
        }
        RecoveryKeyState::Moving => {
            "start and unseal every member; the leader then ends the move with a new domain key"
        }
        _ => return None,
    };
    let message = "only X25519 protects new keys in disks and backups, so a stolen copy would open for a quantum computer";
    Some(Problem::warning(Code::RecoveryKeyNotHybrid, "", message.to_owned(), next))
}
