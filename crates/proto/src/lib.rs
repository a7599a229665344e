//! The generated types for all stored, replicated and transmitted data.
//!
//! The sources are in `proto/`. Messages with secrets or confidential names get a redacted `Debug`.
//! `build.rs` adds the JSON form of the AWS API to the messages of the key service.
#![allow(missing_docs, unreachable_pub, reason = "generated from proto/, which has the comments")]
#![allow(clippy::all, reason = "generated")]

pub mod codec;
mod finding;
pub mod json;
mod node_status;
pub mod schema;
pub mod unknown_fields;

// The nesting follows the packages, because generated code reaches sibling packages through
// `super`.
mod conclave {
    pub mod audit {
        pub mod v1 {
            tonic::include_proto!("conclave.audit.v1");
        }
    }
    pub mod store {
        pub mod v1 {
            tonic::include_proto!("conclave.store.v1");
        }
    }
    pub mod record {
        pub mod v1 {
            tonic::include_proto!("conclave.record.v1");
        }
    }
    pub mod raft {
        pub mod v1 {
            tonic::include_proto!("conclave.raft.v1");
        }
    }
    pub mod seal {
        pub mod v1 {
            tonic::include_proto!("conclave.seal.v1");
        }
    }
    pub mod peer {
        pub mod v1 {
            tonic::include_proto!("conclave.peer.v1");
        }
    }
    pub mod v1 {
        tonic::include_proto!("conclave.v1");
    }
}

/// Audit entries and their hash chain.
pub use conclave::audit::v1 as audit;
/// The services between nodes.
pub use conclave::peer::v1 as peer;
/// Raft's own types.
pub use conclave::raft::v1 as raft;
/// The content of records.
pub use conclave::record::v1 as record;
/// Shares, approvals and join tokens.
pub use conclave::seal::v1 as seal;
/// The payloads of the Raft log and of snapshots.
pub use conclave::store::v1 as store;
/// The gRPC API for clients.
pub use conclave::v1;
pub use node_status::{MemberRole, NodeState};

include!(concat!(env!("OUT_DIR"), "/operations.rs"));
include!(concat!(env!("OUT_DIR"), "/peer_methods.rs"));

macro_rules! redacted {
    ($($message:path),* $(,)?) => {$(
        impl std::fmt::Debug for $message {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(concat!(stringify!($message), " { .. }"))
            }
        }
    )*};
}
redacted!(
    record::Totp,
    v1::EnrollMfaResponse,
    v1::VerifyMfaRequest,
    record::AccessKey,
    v1::CreateAccessKeyResponse,
    v1::AwsRequest,
    v1::AwsResponse,
    record::SecretKey,
    record::Key,
    record::BackingKey,
    record::Tag,
    record::Alias,
    record::KeyPolicy,
    record::Grant,
    seal::OperatorShare,
    seal::Enrolment,
    seal::RootKey,
    seal::JoinToken,
    v1::InitShares,
    v1::NewOperatorShares,
    v1::UnsealRequest,
    v1::Tag,
    v1::CreateKeyRequest,
    v1::KeyMetadata,
    v1::EncryptRequest,
    v1::DecryptRequest,
    v1::DecryptResponse,
    v1::ReEncryptRequest,
    v1::GenerateDataKeyRequest,
    v1::GenerateDataKeyResponse,
    v1::GenerateDataKeyWithoutPlaintextRequest,
    v1::GenerateDataKeyPairRequest,
    v1::GenerateDataKeyPairResponse,
    v1::GenerateDataKeyPairWithoutPlaintextRequest,
    v1::GenerateRandomResponse,
    v1::SignRequest,
    v1::VerifyRequest,
    v1::GenerateMacRequest,
    v1::VerifyMacRequest,
    v1::DeriveSharedSecretResponse,
    v1::EncapsulateResponse,
    v1::DecapsulateResponse,
    v1::UpdateKeyDescriptionRequest,
    v1::GetParametersForImportResponse,
    v1::ImportKeyMaterialRequest,
    v1::UntagResourceRequest,
    v1::GrantConstraints,
    v1::ReplicateKeyRequest,
    audit::Entry,
    audit::AccessCheck,
    audit::ConditionValue,
    audit::Approval,
    audit::Opening,
    audit::Pair,
);
