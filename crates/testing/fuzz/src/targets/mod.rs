//! The fuzz targets, grouped by the source of the input.

use crate::Target;

mod audit;
mod aws;
mod disk;
mod domain_proof;
mod export;
mod format_1;
mod json;
mod key_store;
mod link;
mod policy;
mod raft;
mod records;
mod residency;
mod setup;
mod share;
mod text;
mod wire;

/// Every target.
pub const TARGETS: &[Target] = &[
    wire::kms::KMS_REQUEST,
    wire::kms::CERTIFICATE_REQUEST,
    wire::batch::BATCH_REQUEST,
    wire::batch::JOINED_CALL,
    wire::batch::CIPHERTEXT_LINE,
    json::JSON_REQUEST,
    wire::identity::STS_REQUEST,
    wire::identity::WEB_TOKEN,
    wire::identity::SESSION_TOKEN,
    wire::identity::KEY_SET,
    wire::identity::IDENTITY_CHANGE,
    wire::CLUSTER_REQUEST,
    wire::PEER_REQUEST,
    wire::PEER_RESPONSE,
    wire::console::CONSOLE_SIGN_IN,
    wire::proxy_header::PROXY_HEADER,
    wire::pkcs11::PKCS11_REQUEST,
    wire::pkcs11::PKCS11_RESPONSE,
    wire::xks::XKS_CALL,
    wire::kmip::KMIP_REQUEST,
    wire::kmip::KMIP_RESPONSE,
    wire::agent::TRANSIT_REQUEST,
    wire::agent::TRANSIT_EXPORT,
    wire::agent::KUBERNETES_SEED,
    domain_proof::DOMAIN_PROOF,
    link::LINK_REQUEST,
    link::LINK_RESPONSE,
    link::LINK_GREETING,
    raft::STORE_COMMAND,
    raft::RAFT_ENTRY,
    raft::LOG_RECORD,
    disk::SNAPSHOT_FILE,
    disk::AUDIT_SEGMENT,
    audit::index::AUDIT_INDEX,
    audit::packed::PACKED_ENTRY,
    audit::archive::AUDIT_ARCHIVE,
    audit::gaps::AUDIT_GAPS,
    disk::DATA_DIRECTORY,
    disk::HSM_WRAPPED,
    disk::JOURNAL_OBJECT,
    format_1::FORMAT_1_DISK,
    format_1::FORMAT_1_EXPORT,
    records::ENCRYPTED_RECORD,
    records::PUBLIC_RECORD,
    export::EXPORT_FILE,
    export::CHECKPOINT_NOTE,
    export::AUDIT_ENTRY,
    export::AUDIT_RECEIPT,
    export::AUDIT_EVENTS,
    audit::residency_history::RESIDENCY_HISTORY,
    share::OPERATOR_SHARE,
    share::RESUME_STATEMENT,
    share::CIPHERTEXT,
    key_store::STORE_CIPHERTEXT,
    key_store::STORE_FRAME,
    share::ENROLMENT_TOKEN,
    share::SEAL_KEY,
    residency::RESIDENCY_CHANGE,
    text::SAVED_TEXT,
    text::CONFIG_TOML,
    setup::CLUSTER_DESCRIPTION,
    setup::SETUP_FILE,
    text::CERTIFICATE,
    text::CERTIFICATE_PATH,
    text::NAMES_AND_ADDRESSES,
    text::TIME_AND_DURATION,
    policy::KEY_POLICY,
    aws::SIGNED_REQUEST,
    aws::ENVELOPE,
    aws::BER_KEY,
    aws::KMS_SEAL,
    aws::S3_RESPONSE,
];
