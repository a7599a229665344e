//! The KMS operations, as pure decisions over records and keys.
//!
//! The state of the service is a set of *records* (keys, aliases, grants, ...), replicated by a
//! Raft group, the *domain*. The server runs every request, even an Encrypt, in three steps:
//!
//! 1. [`decide()`] takes a validated [`Request`] and a [`RequestContext`], reads the node's
//!    possibly stale records, and returns a [`Plan`]: a transaction and a reply. A *refusal*, such
//!    as "the key is disabled", is audited and therefore has a plan too.
//! 2. The server commits the transaction through Raft. The transaction holds the writes, the audit
//!    entry, and *guards*: conditions that the records read are unchanged. If a guard fails, the
//!    transaction has no effect, and the server decides again.
//! 3. The server sends the reply. If an earlier attempt of a mutation has already committed,
//!    [`replay()`] rebuilds the reply of that attempt instead.
//!
//! The crate never touches disk, network or clock, and never proposes or waits: the server does.
//! The *keyring* holds the *domain keys*, and encrypts and decrypts records without exposing these
//! keys. Randomness comes from the context, except that aws-lc also uses its own generator for key
//! pairs, asymmetric signatures and encapsulations.
//!
//! A module imports only the modules above it in this table:
//!
//! | module | contents |
//! |---|---|
//! | `model` | names, specs, key material, records, key states, refusals, [`access`], residency rules, and the merge of multi-region keys |
//! | [`params`] | validated parameters of requests |
//! | [`ciphertext`] | the ciphertext format |
//! | [`calendar`] | everything that ends, who can act, and how |
//! | `engine` | authorization, guarded reads, the transaction builder, retries |
//! | `operations` | a file per operation, and the table of all operations |
//!
//! To follow a request, read `operations/table.rs`, `engine/decide.rs`,
//! `operations/encryption/encrypt.rs` and `engine/txn_builder/`.
//!
//! An *operation* is a request that has passed TLS and parsing and that an open node decides. Every
//! operation is audited.

pub mod audit_filter;
pub mod calendar;
pub mod ciphertext;
mod engine;
mod model;
mod operations;
pub mod params;

/// The calls of AWS's external key store. See [`Request::xks_encrypt`].
pub mod xks {
    pub use crate::ciphertext::xks::XksCiphertext;
    pub use crate::operations::xks::{XKS_AAD_BYTES_MAX, XKS_PLAINTEXT_BYTES_MAX, XksCaller};
}

/// Residency rules, which pin keys to regions whatever the policies allow.
pub mod residency {
    pub use crate::engine::new_regions::{RegionsCheck, RegionsError, check_new_regions};
    pub use crate::model::refusal::residency::{ResidencyRefusal, RuleProblem};
    pub use crate::model::residency::{
        CHANGE_TEXT_BYTES_MAX, LISTED_KEYS_MAX, Loosening, RULES_MAX, Regions, Rule, RuleChange,
        Rules,
    };
}

/// Links to other domains, and the steps that keep the copies of multi-region keys alike.
/// [`Request::start_task`] begins the exchange about a key.
pub mod links {
    pub use crate::engine::link_question::LinkQuestion;
    pub use crate::engine::response::{OutgoingTask, TaskTicket};
    pub use crate::model::refusal::link::{LinkRefusal, MergeError};
    pub use crate::model::replication::LinkPeer;
    pub use crate::operations::links::{
        KeyFinding, LinkInfo, SurveyPage, TaskInfo, check_peer_identity, own_greeting, read_links,
        read_tasks, receive_greeting, survey_keys,
    };
    pub use crate::operations::replication::{
        FollowUp, GIVEN_UP_TAG, check_response, sync_response,
    };
}

/// The key journal, for the server's loop that saves keys and for a restore.
pub mod journal {
    pub use crate::engine::reads::journal::{
        Backlog, read_backlog, read_confirmed_object, read_settings,
    };
    pub use crate::engine::response::{RestoreEffect, RestoredKey};
    pub use crate::model::journal::{JournalMode, JournalSettings};
    pub use crate::model::refusal::journal::JournalRefusal;
    pub use crate::operations::journal::{
        EntryError, LostName, OBJECT_KEYS_MAX, OTHER_VALUE, RestoreKey, RestoreStoredKey, Reviver,
        SavedKey, SavedStoredKey, StoredKeyPreview, StoredKeySummary, UnsavedKeys, entry_key,
        entry_stored_key, read_unsaved, reencrypt_entry,
    };
}

/// The erasure of destroyed keys: the rules of the rounds, and what the server reads for them.
/// [`Request::erase_key`] ends the erasure of a key.
pub mod erasure {
    pub use crate::engine::reads::erasure::{
        AWAITING, ErasureState, manual_backup_at, unwatched_until,
    };
    pub use crate::model::erasure::{
        Obstacle, Outside, ROUND_GAP_MS, ROUND_INTERVAL_MS, SeenCopies, Survey, Sweeps,
        erased_by_ms, kind_name, precedes_round,
    };
    pub use crate::operations::keys::read_awaiting;
}

/// Stored keys: data keys that the domain keeps for a caller, encrypted under a key.
pub mod stored_keys {
    pub use crate::model::refusal::stored_key::StoredKeyRefusal;
    pub use crate::model::stored_key::{
        STORED_KEYS_MAX, StoredKeyId, UNDELETE_DAYS, endangers_stored_keys, state_name, type_name,
    };
    pub use crate::operations::stored_keys::CONTEXT_NAME;
}

/// Key stores: the HSMs and other KMSs without which their keys cannot be used.
pub mod key_stores {
    pub use crate::engine::reads::key_stores::read_key_stores;
    pub use crate::engine::store_question::{
        PinQuestion, PinTrial, StoreQuestion, Survey, SurveyQuestion, UseQuestion,
    };
    pub use crate::model::key_store::{
        DeviceCall, DeviceError, DeviceInput, FINGERPRINT_MESSAGE, Fingerprint, KeyStore, Login,
        ObjectFacts, ObjectInUse, ObjectLabel, SignMechanism, StoreName, StoreObject,
        pair_fingerprint,
    };
    pub use crate::model::refusal::key_store::KeyStoreRefusal;
}

/// Workload identity: issuers of tokens, the trusts of roles, and temporary credentials.
pub mod identity {
    pub use crate::model::identity::certificate::{CertificateChange, CertificateHolder};
    pub use crate::model::identity::claim::ClaimName;
    pub use crate::model::identity::diagnosis::{HiddenCause, find_form_problem};
    pub use crate::model::identity::following::MissingKey;
    pub use crate::model::identity::issuer::{Issuer, IssuerTerms};
    pub use crate::model::identity::key_set::{Jwk, KEY_SET_BYTES_MAX, KeySet};
    pub use crate::model::identity::key_source::KeySource;
    pub use crate::model::identity::restrictions::{MalformedClaim, find_session_name};
    pub use crate::model::identity::session::{Session, is_own_grant};
    pub use crate::model::identity::token::{TOKEN_BYTES_MAX, TokenError, VerifiedToken};
    pub use crate::model::identity::trust::{TRUSTS_MAX, check_trust};
    pub use crate::model::identity::trust_terms::{TrustRule, TrustTerms};
    pub use crate::model::identity::widening::IdentityChange;
    pub use crate::model::refusal::identity::IdentityRefusal;
    pub use crate::operations::identity::{
        AssumeRole, FetchVerdict, FetchedKeys, KeyFetch, RoleQuota, SessionTerms, find_session,
        find_session_end, read_issuers,
    };
}

/// Revocation, the inventory and the issuing CA, for the parts of a node outside a decision.
pub mod certificates {
    pub use crate::model::certificate_family::CertificateStatus;
    pub use crate::model::refusal::certificate::CertificateRefusal;
    pub use crate::operations::certificates::{
        CertificateWrites, issue_for_restore, record_recovered_node, revoke_node,
        revokes_removed_nodes,
    };
    pub use crate::operations::certificates::{
        MACHINES_MAX, PruneProgress, certificate_status, comes_from_token,
        find_expiring_certificates, find_principal_refusal, read_certificates, read_issuing_ca,
    };
}

/// The records for a node's own [`calendar`], apart from those about [`certificates`].
pub mod end_dates {
    pub use crate::operations::accounts::read_accounts;
    pub use crate::operations::end_dates::{
        describe_issuers, read_approvers, read_expiring_keys, read_principals,
    };
}

/// The further accounts, for the parts of a node outside a decision.
pub mod accounts {
    pub use crate::engine::reads::account_lookups::{
        count_accounts, find_caller_account, read_account_numbers, read_quotas,
    };
    pub use crate::model::account::suspension::suspended_since_ms;
}

pub use conclave_store::UseCounter;
pub use engine::authorize::find_policy_changes;
pub use engine::cache::{CACHE_ENTRIES_MAX, Cache};
pub use engine::computation::Computation;
pub use engine::context::{Caller, RequestContext};
pub use engine::decide::{
    Decision, decide, decide_blocking, decide_with_devices, find_access_key, is_authorized,
    may_refuse_credential,
};
pub use engine::plan::{DecideError, Plan};
pub use engine::reads::{ALIASES_MAX, GRANTS_MAX, migrated_grant_suffix};
pub use engine::replay::replay;
pub use engine::request::Request;
pub use engine::response::{Response, WrongResponse};
pub use model::access;
pub use model::access_key::AccessKeyId;
pub use model::account::{ACCOUNT_PRINCIPALS_MAX, ACCOUNT_ROLES_MAX, ACCOUNTS_MAX};
pub use model::account::{Account, MalformedAccount};
pub use model::action::{Action, AdminAction, Scope};
pub use model::algorithm::{
    EncapsulationAlgorithm, EncryptionAlgorithm, KeyAgreementAlgorithm, MacAlgorithm,
    SigningAlgorithm,
};
pub use model::aws_enum::AwsEnum;
pub use model::key_ref::{AliasName, DomainInfo, KeyId, KeyRef};
pub use model::key_state::KeyState;
pub use model::records::{RecordError, canary, check_record, encode_principal};
pub use model::refusal::Refusal;
pub use model::refusal::account::AccountRefusal;
pub use model::refusal::destroyed::DestroyedKey;
pub use model::refusal::exception::{Exception, GrpcCode, RefusalClass};
pub use model::refusal::integration::IntegrationRefusal;
pub use model::refusal::invalid::{Invalid, InvalidTags, MaterialError};
pub use model::refusal::mark::MarkRefusal;
pub use model::refusal::principal::PrincipalProblem;
pub use model::spec::{KeySpec, KeyUsage, Origin, VERSIONS_MAX};
pub use operations::admin::{AdminStep, ReadAudit};
pub use operations::environment::any_environment;
pub use operations::keys::ON_DEMAND_ROTATIONS_MAX;
pub use operations::search::{refresh_catalog, refresh_written_keys};
#[doc(hidden)]
pub use operations::signing::verify_published;
