//! Reads the access configuration, and the past requests for a replay.

mod load;
mod replay;
mod review;

pub use load::{
    all_roles, list_violations, load, load_key, load_links, load_rights, load_rules, load_settings,
    name_further_accounts,
};
pub use replay::{load_keys_of, replay};
pub use review::{Review, ReviewedPolicy, read_environment, review};
