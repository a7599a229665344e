//! The names needed by most operations.

pub(super) use conclave_proto::{Feature, v1};

pub(super) use crate::engine::audit_fields::{AuditFields, Target};
pub(super) use crate::engine::idempotency::{KeySummary, WriteOutcome};
pub(super) use crate::engine::plan::DecideError;
pub(super) use crate::engine::request::{Operation, ReadOperation, WriteOperation};
pub(super) use crate::engine::response::Response;
pub(super) use crate::engine::txn_builder::{Abort, TxnBuilder};
pub(super) use crate::model::account::Account;
pub(super) use crate::model::action::Action;
pub(super) use crate::model::aws_enum::AwsEnum;
pub(super) use crate::model::grant::{GrantId, GrantRef};
pub(super) use crate::model::key_ref::{DomainInfo, KeyId, KeyRef};
pub(super) use crate::model::key_state::{KeyState, Transition};
pub(super) use crate::model::material::KeyPair;
pub(super) use crate::model::records::KeyRecord;
pub(super) use crate::model::refusal::Refusal;
pub(super) use crate::model::refusal::certificate::CertificateRefusal;
pub(super) use crate::model::refusal::integration::IntegrationRefusal;
pub(super) use crate::model::refusal::invalid::Invalid;
pub(super) use crate::model::refusal::journal::JournalRefusal;
pub(super) use crate::model::refusal::key_store::KeyStoreRefusal;
pub(super) use crate::model::refusal::link::LinkRefusal;
pub(super) use crate::model::refusal::mark::MarkRefusal;
pub(super) use crate::model::refusal::stored_key::StoredKeyRefusal;
pub(super) use crate::model::spec::{KeySpec, KeyUsage};
pub(super) use crate::params::{EncryptionContext, GrantTokens, PageLimit};
