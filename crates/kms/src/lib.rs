//! The KMS operations, as pure decisions over records and keys.
//!
//! [`decide()`] takes a validated [`Request`] and a [`RequestContext`], and returns a [`Plan`]: a
//! transaction, and the reply to send after the commit. Refusals are audited, and therefore have
//! plans too. [`replay()`] gives a retry the reply of the committed first attempt.
//!
//! The crate never touches disk, network or clock, and never proposes or waits: the server does.
//! The keyring encrypts and decrypts records without exposing the domain keys. Randomness comes
//! from the context, except that aws-lc also uses its own generator for key pairs, asymmetric
//! signatures and encapsulations.
//!
//! A module imports only the modules above it in this table:
//!
//! | module | contents |
//! |---|---|
//! | `model` | names, specs, key material, records, key states, refusals |
//! | [`params`] | validated parameters of requests |
//! | [`ciphertext`] | the ciphertext format |
//! | `engine` | authorization, guarded reads, the transaction builder, retries |
//! | `operations` | a file per operation, and the registry from message to operation |
//!
//! To follow a request, read `operations/registry.rs`, `engine/decide.rs`,
//! `operations/encryption/encrypt.rs` and `engine/txn_builder.rs`.

pub mod ciphertext;
mod engine;
mod model;
mod operations;
pub mod params;

pub use engine::cache::{CACHE_ENTRIES_MAX, Cache};
pub use engine::computation::Computation;
pub use engine::context::{Caller, RequestContext};
pub use engine::decide::{Decision, decide, decide_blocking, is_authorized};
pub use engine::plan::{DecideError, Plan};
pub use engine::reads::{ALIASES_MAX, GRANTS_MAX};
pub use engine::replay::replay;
pub use engine::request::Request;
pub use engine::response::{Response, WrongResponse};
pub use model::action::Action;
pub use model::algorithm::{
    EncapsulationAlgorithm, EncryptionAlgorithm, KeyAgreementAlgorithm, MacAlgorithm,
    SigningAlgorithm,
};
pub use model::aws_enum::AwsEnum;
pub use model::key_ref::{AliasName, DomainInfo, KeyId, KeyRef};
pub use model::key_state::KeyState;
pub use model::records::{RecordError, VERSIONS_MAX, encode_principal};
pub use model::refusal::Refusal;
pub use model::refusal::exception::{Exception, GrpcCode, RefusalClass};
pub use model::refusal::invalid::{Invalid, InvalidTags, MaterialError};
pub use model::spec::{KeySpec, KeyUsage, Origin};
pub use operations::admin::{AdminAction, AdminStep, ReadAudit};
pub use operations::keys::ON_DEMAND_ROTATIONS_MAX;
#[doc(hidden)]
pub use operations::signing::verify_published;
