//! Procedures of operators: key rotations and draining, and the common steps of all procedures.
//! `membership` builds on these steps.

pub(crate) mod change_seal;
pub(crate) mod client_hold;
pub(crate) mod dealing;
pub(crate) mod domain_key;
pub(crate) mod drain;
pub(crate) mod drain_command;
pub(crate) mod feature_level;
pub(crate) mod give_role;
pub(crate) mod outcome;
pub(crate) mod policy_changes;
pub(crate) mod procedure;
pub(crate) mod prove_share;
pub(crate) mod reservation;
pub(crate) mod root_key;
