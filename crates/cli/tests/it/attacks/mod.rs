//! Attacks by attackers, impostors and compromised members. See `docs/security-model.md`.

mod approvals;
pub mod attacker;
mod compromised;
mod delayed_requests;
mod domain_id;
mod empty_node;
mod false_leader;
mod false_voter;
mod held_rotation;
mod impostor;
mod stopped_removal;
mod takeover;
mod theft;
