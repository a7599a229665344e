//! The conversion from protocol message to [`Request`] for each row of `table.rs`, for both the
//! gRPC API and the AWS API.

use super::access::{approvals, mfa, principals, roles, settings};
use super::{
    accounts, admin, aliases, certificates, encryption, grants, identity, import, journal,
    key_agreement, key_stores, keys, links, policies, replication, residency, rotation, search,
    services, signing, stored_keys, tags,
};
use crate::engine::request::Request;
use crate::model::refusal::Refusal;

/// The request message of each operation, under the name of the operation.
mod message {
    use conclave_proto::v1;

    macro_rules! name_messages {
        ($($name:ident $method:ident $request:ident $response:ident;)*) => {
            $(pub(super) type $name = v1::$request;)*
        };
    }

    conclave_proto::operations!(name_messages);
    pub(super) type RotateDomainKey = v1::RotateDomainKeyRequest;
}

macro_rules! define_conversions {
    (
        procedures $procedures:tt
        operations { $(
            $(#[$doc:meta])* $prefix:ident $name:ident: $kind:ident $(($parser:path))?,
            scope $scope:ident, roles $roles:tt $(, $flag:ident $($value:literal)? $($feature:ident)?)*;
        )* }
    ) => {$($(
        impl TryFrom<message::$name> for Request {
            type Error = Refusal;

            fn try_from(request: message::$name) -> Result<Self, Refusal> {
                Self::$kind(request, $parser)
            }
        }
    )?)*};
}

crate::operation_table!(define_conversions);
