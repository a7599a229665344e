//! The fuzz targets, grouped by the source of the input.

use crate::Target;

mod aws;
mod disk;
mod domain_proof;
mod export;
mod json;
mod link;
mod policy;
mod raft;
mod records;
mod residency;
mod residency_history;
mod setup;
mod share;
mod text;
mod wire;

/// Every target.
pub const TARGETS: &[Target] = &[
    wire::kms::KMS_REQUEST,
    wire::kms::CERTIFICATE_REQUEST,
    json::JSON_REQUEST,
    wire::CLUSTER_REQUEST,
    wire::PEER_REQUEST,
    wire::PEER_RESPONSE,
    wire::proxy_header::PROXY_HEADER,
    domain_proof::DOMAIN_PROOF,
    link::LINK_REQUEST,
    link::LINK_RESPONSE,
    link::LINK_GREETING,
    raft::STORE_COMMAND,
    raft::RAFT_ENTRY,
    raft::LOG_RECORD,
    disk::SNAPSHOT_FILE,
    disk::AUDIT_SEGMENT,
    disk::DATA_DIRECTORY,
    disk::HSM_WRAPPED,
    records::ENCRYPTED_RECORD,
    records::PUBLIC_RECORD,
    export::EXPORT_FILE,
    export::CHECKPOINT_NOTE,
    export::AUDIT_ENTRY,
    export::AUDIT_RECEIPT,
    export::AUDIT_EVENTS,
    residency_history::RESIDENCY_HISTORY,
    share::OPERATOR_SHARE,
    share::RESUME_STATEMENT,
    share::CIPHERTEXT,
    share::ENROLMENT_TOKEN,
    residency::RESIDENCY_CHANGE,
    text::CONFIG_TOML,
    setup::CLUSTER_DESCRIPTION,
    setup::SETUP_FILE,
    text::CERTIFICATE,
    text::CERTIFICATE_PATH,
    text::NAMES_AND_ADDRESSES,
    policy::KEY_POLICY,
    aws::SIGNED_REQUEST,
    aws::ENVELOPE,
    aws::BER_KEY,
    aws::KMS_SEAL,
];
