//! The health of a cluster. `checks` finds the problems in a status, and `baseline` compares two runs.

mod access_keys;
mod advice;
mod baseline;
pub mod calendar;
mod checks;
mod choices;
mod clocks;
mod code;
mod domain_id;
mod findings;
pub mod journal;
mod key_stores;
mod kms_seals;
mod nodes;
mod people;
mod placement;
mod problem;
mod quotas;
pub mod recovery_key;
mod report;
pub mod restart_readiness;
mod status;
pub mod versions;

pub use access_keys::check_access_keys;
pub use advice::{advise_sealed, cause_of, explain_no_quorum, find_outdated_reporter};
pub use baseline::Baseline;
pub use checks::{Observation, run_checks, run_checks_with};
pub use choices::{Choice, find_choices};
pub use clocks::{describe_clock_offset, find_standstill};
pub use code::Code;
pub use domain_id::check_domain_id;
pub use people::{check_second_person, check_suspension, find_sole_operator};
pub use problem::{Problem, Severity};
pub use report::Report;
pub use status::{
    EMPTY_NODE_ADVICE, PlacementJson, account_status_json, expiry, fence, has_quorum, is_current,
    node_json, placement_json, status_json,
};
