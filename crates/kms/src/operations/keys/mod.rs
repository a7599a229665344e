//! The life cycle and the metadata of keys.

mod cancel_key_deletion;
mod create_key;
mod describe_key;
mod disable_key;
mod enable_key;
mod erase_key;
mod first_version;
mod get_key_last_usage;
mod get_key_tombstone;
mod get_public_key;
mod schedule_key_deletion;
mod transition;
mod update_key_description;

pub(crate) use cancel_key_deletion::CancelKeyDeletion;
pub(crate) use create_key::CreateKey;
pub(crate) use describe_key::{DescribeKey, describe_own_key};
pub(crate) use disable_key::DisableKey;
pub(crate) use enable_key::EnableKey;
pub use erase_key::read_awaiting;
pub(crate) use get_key_last_usage::{GetKeyLastUsage, describe_last_usage};
pub(crate) use get_key_tombstone::GetKeyTombstone;
pub(crate) use get_public_key::GetPublicKey;
pub(crate) use schedule_key_deletion::ScheduleKeyDeletion;
pub use transition::ON_DEMAND_ROTATIONS_MAX;
pub(crate) use transition::{apply_transition, key_change};
pub(crate) use update_key_description::UpdateKeyDescription;
