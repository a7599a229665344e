//! The records in the store, in decoded form.
//!
//! A record that decrypts but does not decode is damaged or comes from a newer release. Both cases
//! are internal errors, never refusals.

mod alias;
mod approval;
pub mod canary;
mod certificate_entry;
mod check;
mod editable_key;
mod encoding;
mod grant;
mod kept_version;
mod key;
mod key_policy;
mod key_tags;
mod principal;
mod shared_key;
mod unsaved_material;

pub(crate) use alias::AliasRecord;
pub(crate) use approval::{APPROVALS_MAX, ApprovalRecord};
pub(crate) use certificate_entry::{
    entry_after_use, entry_kind, entry_lineage, entry_record_id, new_certificate_entry,
};
pub use check::check_record;
pub(crate) use editable_key::{EditableKey, Rotation};
pub use encoding::RecordError;
pub(crate) use encoding::{stored_tags, tag_pairs};
pub(crate) use grant::GrantRecord;
pub(crate) use key::{BackingKey, KeyRecord};
pub(crate) use key_policy::KeyPolicyRecord;
pub(crate) use key_tags::KeyTags;
pub use principal::encode_principal;
pub(crate) use principal::{PrincipalRecord, stored_access_key};
pub(crate) use unsaved_material::new_version;
