//! The operations of the gRPC API and the AWS API, with the conversions between bytes and checked
//! requests.

use bytes::Bytes;
use conclave_kms::{Invalid, Refusal, Request, Response};
use conclave_proto::v1;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{ErrorKind, RequestError, internal, invalid};

/// The wire format of an operation in one of the APIs.
pub(crate) struct Codec {
    pub(crate) decode: fn(Bytes) -> Result<Request, RequestError>,
    pub(crate) encode: fn(Response) -> Result<Vec<u8>, RequestError>,
}

pub(crate) struct Codecs {
    pub(crate) grpc: Codec,
    /// `None` if AWS KMS has no such operation.
    pub(crate) aws: Option<Codec>,
}

impl Codecs {
    fn decode_json_with(self, decode: fn(Bytes) -> Result<Request, RequestError>) -> Self {
        Self { aws: self.aws.map(|codec| Codec { decode, ..codec }), ..self }
    }
}

/// Looks up an operation by its name in `kms.proto`. A test keeps the table complete.
pub(crate) fn find_codecs(operation: &str) -> Option<Codecs> {
    Some(match operation {
        "Encrypt" => {
            both::<v1::EncryptRequest, v1::EncryptResponse>().decode_json_with(decode_aws_encrypt)
        }
        "CreateKey" => both::<v1::CreateKeyRequest, v1::CreateKeyResponse>()
            .decode_json_with(|body| decode_requiring::<v1::CreateKeyRequest>(&body, None)),
        "DescribeKey" => both::<v1::DescribeKeyRequest, v1::DescribeKeyResponse>(),
        "ListKeys" => both::<v1::ListKeysRequest, v1::ListKeysResponse>(),
        "EnableKey" => both::<v1::EnableKeyRequest, v1::EnableKeyResponse>(),
        "DisableKey" => both::<v1::DisableKeyRequest, v1::DisableKeyResponse>(),
        "ScheduleKeyDeletion" => {
            both::<v1::ScheduleKeyDeletionRequest, v1::ScheduleKeyDeletionResponse>()
        }
        "CancelKeyDeletion" => {
            both::<v1::CancelKeyDeletionRequest, v1::CancelKeyDeletionResponse>()
        }
        "GetPublicKey" => both::<v1::GetPublicKeyRequest, v1::GetPublicKeyResponse>(),
        "GetKeyLastUsage" => both::<v1::GetKeyLastUsageRequest, v1::GetKeyLastUsageResponse>(),
        "RotateKeyOnDemand" => {
            both::<v1::RotateKeyOnDemandRequest, v1::RotateKeyOnDemandResponse>()
        }
        "EnableKeyRotation" => {
            both::<v1::EnableKeyRotationRequest, v1::EnableKeyRotationResponse>()
        }
        "DisableKeyRotation" => {
            both::<v1::DisableKeyRotationRequest, v1::DisableKeyRotationResponse>()
        }
        "GetKeyRotationStatus" => {
            both::<v1::GetKeyRotationStatusRequest, v1::GetKeyRotationStatusResponse>()
        }
        "ListKeyRotations" => both::<v1::ListKeyRotationsRequest, v1::ListKeyRotationsResponse>(),
        "GetKeyTombstone" => grpc_only::<v1::GetKeyTombstoneRequest, v1::GetKeyTombstoneResponse>(),
        "GetParametersForImport" => {
            both::<v1::GetParametersForImportRequest, v1::GetParametersForImportResponse>()
        }
        "ImportKeyMaterial" => {
            both::<v1::ImportKeyMaterialRequest, v1::ImportKeyMaterialResponse>()
        }
        "DeleteImportedKeyMaterial" => {
            both::<v1::DeleteImportedKeyMaterialRequest, v1::DeleteImportedKeyMaterialResponse>()
        }
        "Decrypt" => both::<v1::DecryptRequest, v1::DecryptResponse>(),
        "ReEncrypt" => both::<v1::ReEncryptRequest, v1::ReEncryptResponse>(),
        "GenerateDataKey" => both::<v1::GenerateDataKeyRequest, v1::GenerateDataKeyResponse>(),
        "GenerateDataKeyWithoutPlaintext" => both::<
            v1::GenerateDataKeyWithoutPlaintextRequest,
            v1::GenerateDataKeyWithoutPlaintextResponse,
        >(),
        "GenerateDataKeyPair" => {
            both::<v1::GenerateDataKeyPairRequest, v1::GenerateDataKeyPairResponse>()
        }
        "GenerateDataKeyPairWithoutPlaintext" => both::<
            v1::GenerateDataKeyPairWithoutPlaintextRequest,
            v1::GenerateDataKeyPairWithoutPlaintextResponse,
        >(),
        "GenerateRandom" => both::<v1::GenerateRandomRequest, v1::GenerateRandomResponse>(),
        "Sign" => both::<v1::SignRequest, v1::SignResponse>(),
        "Verify" => both::<v1::VerifyRequest, v1::VerifyResponse>(),
        "GenerateMac" => both::<v1::GenerateMacRequest, v1::GenerateMacResponse>(),
        "VerifyMac" => both::<v1::VerifyMacRequest, v1::VerifyMacResponse>(),
        "DeriveSharedSecret" => {
            both::<v1::DeriveSharedSecretRequest, v1::DeriveSharedSecretResponse>()
        }
        "Encapsulate" => both::<v1::EncapsulateRequest, v1::EncapsulateResponse>(),
        "Decapsulate" => both::<v1::DecapsulateRequest, v1::DecapsulateResponse>(),
        "GetKeyPolicy" => both::<v1::GetKeyPolicyRequest, v1::GetKeyPolicyResponse>(),
        "PutKeyPolicy" => both::<v1::PutKeyPolicyRequest, v1::PutKeyPolicyResponse>(),
        "ListKeyPolicies" => both::<v1::ListKeyPoliciesRequest, v1::ListKeyPoliciesResponse>(),
        "CreateGrant" => both::<v1::CreateGrantRequest, v1::CreateGrantResponse>(),
        "ListGrants" => both::<v1::ListGrantsRequest, v1::ListGrantsResponse>(),
        "ListRetirableGrants" => {
            both::<v1::ListRetirableGrantsRequest, v1::ListRetirableGrantsResponse>()
        }
        "RetireGrant" => both::<v1::RetireGrantRequest, v1::RetireGrantResponse>(),
        "RevokeGrant" => both::<v1::RevokeGrantRequest, v1::RevokeGrantResponse>(),
        "CreateAlias" => both::<v1::CreateAliasRequest, v1::CreateAliasResponse>(),
        "UpdateAlias" => both::<v1::UpdateAliasRequest, v1::UpdateAliasResponse>(),
        "DeleteAlias" => both::<v1::DeleteAliasRequest, v1::DeleteAliasResponse>(),
        "ListAliases" => both::<v1::ListAliasesRequest, v1::ListAliasesResponse>(),
        "TagResource" => both::<v1::TagResourceRequest, v1::TagResourceResponse>()
            .decode_json_with(|body| {
                decode_requiring::<v1::TagResourceRequest>(&body, Some(("Tags", "tags")))
            }),
        "UntagResource" => both::<v1::UntagResourceRequest, v1::UntagResourceResponse>()
            .decode_json_with(|body| {
                decode_requiring::<v1::UntagResourceRequest>(&body, Some(("TagKeys", "tagKeys")))
            }),
        "ListResourceTags" => both::<v1::ListResourceTagsRequest, v1::ListResourceTagsResponse>(),
        "UpdateKeyDescription" => {
            both::<v1::UpdateKeyDescriptionRequest, v1::UpdateKeyDescriptionResponse>()
                .decode_json_with(|body| {
                    decode_requiring::<v1::UpdateKeyDescriptionRequest>(
                        &body,
                        Some(("Description", "description")),
                    )
                })
        }
        "ReplicateKey" => both::<v1::ReplicateKeyRequest, v1::ReplicateKeyResponse>(),
        "UpdatePrimaryRegion" => {
            both::<v1::UpdatePrimaryRegionRequest, v1::UpdatePrimaryRegionResponse>()
        }
        "CreateCustomKeyStore" => {
            both::<v1::CreateCustomKeyStoreRequest, v1::CreateCustomKeyStoreResponse>()
        }
        "DescribeCustomKeyStores" => {
            both::<v1::DescribeCustomKeyStoresRequest, v1::DescribeCustomKeyStoresResponse>()
        }
        "ConnectCustomKeyStore" => {
            both::<v1::ConnectCustomKeyStoreRequest, v1::ConnectCustomKeyStoreResponse>()
        }
        "DisconnectCustomKeyStore" => {
            both::<v1::DisconnectCustomKeyStoreRequest, v1::DisconnectCustomKeyStoreResponse>()
        }
        "UpdateCustomKeyStore" => {
            both::<v1::UpdateCustomKeyStoreRequest, v1::UpdateCustomKeyStoreResponse>()
        }
        "DeleteCustomKeyStore" => {
            both::<v1::DeleteCustomKeyStoreRequest, v1::DeleteCustomKeyStoreResponse>()
        }
        "CreatePrincipal" => grpc_only::<v1::CreatePrincipalRequest, v1::CreatePrincipalResponse>(),
        "SetPrincipalRoles" => {
            grpc_only::<v1::SetPrincipalRolesRequest, v1::SetPrincipalRolesResponse>()
        }
        "ListPrincipals" => grpc_only::<v1::ListPrincipalsRequest, v1::ListPrincipalsResponse>(),
        "DeletePrincipal" => grpc_only::<v1::DeletePrincipalRequest, v1::DeletePrincipalResponse>(),
        "GetCallerIdentity" => {
            grpc_only::<v1::GetCallerIdentityRequest, v1::GetCallerIdentityResponse>()
        }
        "CreateAccessKey" => grpc_only::<v1::CreateAccessKeyRequest, v1::CreateAccessKeyResponse>(),
        "DeleteAccessKey" => grpc_only::<v1::DeleteAccessKeyRequest, v1::DeleteAccessKeyResponse>(),
        "SetPrincipalTags" => {
            grpc_only::<v1::SetPrincipalTagsRequest, v1::SetPrincipalTagsResponse>()
        }
        "CreateRole" => grpc_only::<v1::CreateRoleRequest, v1::CreateRoleResponse>(),
        "UpdateRole" => grpc_only::<v1::UpdateRoleRequest, v1::UpdateRoleResponse>(),
        "DeleteRole" => grpc_only::<v1::DeleteRoleRequest, v1::DeleteRoleResponse>(),
        "ListRoles" => grpc_only::<v1::ListRolesRequest, v1::ListRolesResponse>(),
        "GetAccessSettings" => {
            grpc_only::<v1::GetAccessSettingsRequest, v1::GetAccessSettingsResponse>()
        }
        "PutAccessSettings" => {
            grpc_only::<v1::PutAccessSettingsRequest, v1::PutAccessSettingsResponse>()
        }
        "ListApprovals" => grpc_only::<v1::ListApprovalsRequest, v1::ListApprovalsResponse>(),
        "Approve" => grpc_only::<v1::ApproveRequest, v1::ApproveResponse>(),
        "DeleteApproval" => grpc_only::<v1::DeleteApprovalRequest, v1::DeleteApprovalResponse>(),
        "RequestRole" => grpc_only::<v1::RequestRoleRequest, v1::RequestRoleResponse>(),
        "EndRole" => grpc_only::<v1::EndRoleRequest, v1::EndRoleResponse>(),
        "EnrollMfa" => grpc_only::<v1::EnrollMfaRequest, v1::EnrollMfaResponse>(),
        "VerifyMfa" => grpc_only::<v1::VerifyMfaRequest, v1::VerifyMfaResponse>(),
        "ResetMfa" => grpc_only::<v1::ResetMfaRequest, v1::ResetMfaResponse>(),
        _ => return None,
    })
}

fn grpc_only<Q, R>() -> Codecs
where
    Q: Message + Default,
    R: Message + TryFrom<Response>,
    Request: TryFrom<Q, Error = Refusal>,
{
    Codecs { grpc: Codec { decode: decode_protobuf::<Q>, encode: encode_protobuf::<R> }, aws: None }
}

fn both<Q, R>() -> Codecs
where
    Q: Message + Default + DeserializeOwned,
    R: Message + TryFrom<Response> + Serialize,
    Request: TryFrom<Q, Error = Refusal>,
{
    let aws =
        Codec { decode: |body| from_message(parse_json::<Q>(&body)?), encode: encode_json::<R> };
    Codecs { aws: Some(aws), ..grpc_only::<Q, R>() }
}

/// Parses a message into a checked request.
pub(crate) fn from_message<Q>(message: Q) -> Result<Request, RequestError>
where
    Request: TryFrom<Q, Error = Refusal>,
{
    Request::try_from(message).map_err(RequestError::from)
}

/// The message for a response.
pub(crate) fn into_message<R: TryFrom<Response>>(response: Response) -> Result<R, RequestError> {
    R::try_from(response).map_err(|_| internal("the response is of another operation"))
}

fn decode_protobuf<Q>(message: Bytes) -> Result<Request, RequestError>
where
    Q: Message + Default,
    Request: TryFrom<Q, Error = Refusal>,
{
    let message = Q::decode(message).map_err(|error| internal(error.to_string()))?;
    from_message(message)
}

fn encode_protobuf<R: Message + TryFrom<Response>>(
    response: Response,
) -> Result<Vec<u8>, RequestError> {
    Ok(into_message::<R>(response)?.encode_to_vec())
}

fn parse_json<Q: DeserializeOwned>(body: &[u8]) -> Result<Q, RequestError> {
    let mut json = serde_json::Deserializer::from_slice(body);
    let read = Q::deserialize(conclave_proto::json::Object(&mut json))
        .and_then(|message| json.end().map(|()| message));
    // Report only the position, because the text may contain a secret.
    read.map_err(|error| {
        RequestError::named(
            ErrorKind::InvalidArgument,
            "SerializationException",
            format!("not the operation's JSON, in line {} at {}", error.line(), error.column()),
        )
    })
}

fn encode_json<R: TryFrom<Response> + Serialize>(
    response: Response,
) -> Result<Vec<u8>, RequestError> {
    serde_json::to_vec(&into_message::<R>(response)?)
        .map_err(|_| internal("the response cannot be written as JSON"))
}

/// Refuses a JSON request without a plaintext. Over gRPC, an empty plaintext is valid.
fn decode_aws_encrypt(body: Bytes) -> Result<Request, RequestError> {
    let request = parse_json::<v1::EncryptRequest>(&body)?;
    if !request.plaintext.is_empty() {
        return from_message(request);
    }
    Err(invalid(
        "1 validation error detected: Value at 'plaintext' failed to satisfy constraint: Member must \
         have length greater than or equal to 1",
    ))
}

/// Decodes a request with required members that may be empty: the value of each tag, and the
/// `required` member, given by its names in JSON and in errors. In protobuf, an absent member and
/// an empty member are the same, so only the JSON shows the difference.
fn decode_requiring<Q: DeserializeOwned>(
    body: &[u8],
    required: Option<(&str, &'static str)>,
) -> Result<Request, RequestError>
where
    Request: TryFrom<Q, Error = Refusal>,
{
    let (message, json) = (parse_json::<Q>(body)?, parse_json::<Value>(body)?);
    let mut tags = json["Tags"].as_array().into_iter().flatten();
    let field = match required {
        Some((member, field)) if json[member].is_null() => field,
        _ if tags.any(|tag| tag["TagValue"].is_null()) => "tags.member.tagValue",
        _ => return from_message(message),
    };
    Err(Refusal::from(Invalid::Missing { field }).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    macro_rules! names {
        ($($name:ident $method:ident $request:ident $response:ident;)*) => {
            &[$(stringify!($name)),*]
        };
    }

    #[test]
    fn every_operation_of_the_proto_has_its_codecs() {
        let all: &[&str] = conclave_proto::operations!(names);
        let aws: &[&str] = conclave_proto::aws_operations!(names);
        for name in all {
            let has_aws = find_codecs(name).map(|codecs| codecs.aws.is_some());
            assert_eq!(has_aws, Some(aws.contains(name)), "{name}");
        }
    }
}
