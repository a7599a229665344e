//! The generated types for all stored, replicated and transmitted data.
//!
//! The sources are in `proto/`. Messages with secrets or confidential names get a redacted `Debug`.
//! `build.rs` adds the JSON form of the AWS API to the messages of the key service.

mod caller_reason;
pub mod codec;
mod exception;
mod feature;
mod finding;
#[doc(hidden)]
pub mod joined;
pub mod json;
mod node_status;
mod old_texts;
mod refusal_cause;
pub mod schema;
mod states;
mod text_enum;
pub mod unknown_fields;

// The nesting follows the packages, because generated code reaches sibling packages through
// `super`.
#[allow(missing_docs, unreachable_pub, reason = "generated from proto/, which has the comments")]
#[allow(clippy::all, reason = "generated")]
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
    pub mod link {
        pub mod v1 {
            tonic::include_proto!("conclave.link.v1");
        }
    }
    pub mod v1 {
        tonic::include_proto!("conclave.v1");
    }
}

pub use caller_reason::{CallerReason, InvalidReason, REASON_HEADER};
/// Audit entries and their hash chain.
pub use conclave::audit::v1 as audit;
/// The service between linked domains.
pub use conclave::link::v1 as link;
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
pub use exception::Exception;
pub use feature::{Feature, TooEarly};
pub use node_status::{MemberRole, NodeState};
pub use refusal_cause::{APPROVAL_HEADER, CAUSE_HEADER, RefusalCause};
pub use states::{CaState, CertificateState, DrillVerdict, LinkCondition};

include!(concat!(env!("OUT_DIR"), "/operations.rs"));
include!(concat!(env!("OUT_DIR"), "/peer_methods.rs"));
include!(concat!(env!("OUT_DIR"), "/redacted.rs"));

/// The header with the recovery time, as Unix time in milliseconds. 0: never recovered.
pub const RECOVERY_HEADER: &str = "conclave-recovery-ms";

/// The header of a follower's health check with its round trip to the leader, in microseconds.
pub const LEADER_DISTANCE_HEADER: &str = "conclave-leader-round-trip-us";
