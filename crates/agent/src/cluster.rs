//! The cluster, as a protocol sees it.

use conclave_client::{Client, ClientError, ItemRequest, ItemResponse, JoiningClient};
use conclave_kms::Exception;
use conclave_proto::{RefusalCause, v1};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use prost::Message;

/// Enough single calls for the cluster to commit them together, and far below a principal's queues.
pub(crate) const CONCURRENT_CALLS: usize = 32;

/// The name of a method of `kms.proto`, and its request as protobuf.
pub type EncodedCall = (&'static str, Vec<u8>);
/// A response as protobuf.
pub type EncodedResult = Result<Vec<u8>, CallError>;

/// Executes operations under the agent's principal.
pub trait Cluster: Send + Sync {
    /// Executes the method `operation` of `kms.proto`. Request and response are protobuf.
    fn execute(
        &self,
        operation: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>>;

    /// Executes operations in any order, and returns their results in the order of `calls`.
    fn execute_batch(&self, calls: Vec<EncodedCall>) -> BoxFuture<'_, Vec<EncodedResult>> {
        Box::pin(execute_singly(self, calls))
    }

    /// Whether a node could serve when it was last checked. Calls no node, so anybody may ask.
    fn is_ready(&self) -> bool {
        true
    }
}

/// An outage ends all calls, because each call would wait for its own timeout.
async fn execute_singly(
    cluster: &(impl Cluster + ?Sized),
    calls: Vec<EncodedCall>,
) -> Vec<EncodedResult> {
    let len = calls.len();
    let mut waiting = Vec::new();
    for (operation, request) in calls {
        waiting.push(async move { cluster.execute(operation, request).await });
    }
    let mut running = stream::iter(waiting).buffered(CONCURRENT_CALLS);
    let mut results = Vec::new();
    while let Some(result) = running.next().await {
        if matches!(result, Err(CallError::Unavailable(_))) {
            results.resize(len, result);
            break;
        }
        results.push(result);
    }
    results
}

impl dyn Cluster + '_ {
    pub(crate) async fn call<O: Operation>(&self, request: O) -> Result<O::Response, CallError> {
        decode(&self.execute(O::NAME, request.encode_to_vec()).await?)
    }
}

/// Why an operation has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The request has had no effect.
    #[error("{name}{}{message}", if message.is_empty() { "" } else { ": " })]
    Refused {
        /// The name in AWS KMS, such as `NotFoundException`.
        name: String,
        /// Tells apart the refusals with one name.
        cause: Option<RefusalCause>,
        /// May be empty.
        message: String,
    },
    /// No node has reported a decision. A change may still take effect.
    #[error("{0}")]
    Unavailable(String),
}

impl CallError {
    pub(crate) fn is(&self, exception: Exception) -> bool {
        matches!(self, Self::Refused { name, .. } if name == exception.name())
    }

    /// Whether the key does not exist, or does not offer the operation.
    pub(crate) fn is_wrong_key(&self) -> bool {
        [Exception::NotFound, Exception::InvalidArn, Exception::UnsupportedOperation]
            .into_iter()
            .any(|exception| self.is(exception))
    }

    /// Whether the same request may succeed later, without a change to the key.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_)) || self.is(Exception::KeyUnavailable)
    }

    pub(crate) fn has_cause(&self, wanted: RefusalCause) -> bool {
        matches!(self, Self::Refused { cause, .. } if *cause == Some(wanted))
    }

    pub(crate) fn malformed() -> Self {
        Self::Unavailable(
            "a message is malformed; check that the nodes and the agent have the same version"
                .to_owned(),
        )
    }
}

impl From<ClientError> for CallError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused(refusal) => Self::Refused {
                cause: refusal.cause(),
                name: refusal.name,
                message: refusal.message,
            },
            ClientError::PlaintextTooLarge { .. } | ClientError::RequestTooLarge { .. } => {
                Self::Refused {
                    name: error.name().to_owned(),
                    cause: None,
                    message: error.to_string(),
                }
            }
            // The nodes serve, so the other calls of a batch go on.
            _ if is_store_failure(&error) => Self::Refused {
                name: Exception::KeyUnavailable.name().to_owned(),
                cause: error.cause(),
                message: error.to_string(),
            },
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

/// Whether the client has given up, because no node gets an answer from the key's store.
pub(crate) fn is_store_failure(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. })
        && error.cause() == Some(RefusalCause::KeyStoreFailing)
}

/// A request of `kms.proto`.
pub(crate) trait Operation: Message {
    const NAME: &str;
    type Response: Message + Default;
}

macro_rules! operations {
    ($($name:ident $method:ident $request:ident $response:ident;)*) => {
        $(impl Operation for v1::$request {
            const NAME: &str = stringify!($name);
            type Response = v1::$response;
        })*

        impl Cluster for Client {
            fn execute(
                &self,
                operation: &'static str,
                request: Vec<u8>,
            ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
                match operation {
                    $(stringify!($name) => Box::pin(async move {
                        Ok(self.$method(decode(&request)?).await?.value.encode_to_vec())
                    }),)*
                    _ => Box::pin(async { Err(CallError::malformed()) }),
                }
            }

            fn execute_batch(&self, calls: Vec<EncodedCall>) -> BoxFuture<'_, Vec<EncodedResult>> {
                Box::pin(send_batch(self, calls))
            }

            fn is_ready(&self) -> bool {
                self.has_ready_node()
            }
        }
    };
}

// Everything that the protocols can do with the agent's certificate.
operations! {
    Encrypt encrypt EncryptRequest EncryptResponse;
    Decrypt decrypt DecryptRequest DecryptResponse;
    DeriveSharedSecret derive_shared_secret DeriveSharedSecretRequest DeriveSharedSecretResponse;
    ReEncrypt re_encrypt ReEncryptRequest ReEncryptResponse;
    GenerateDataKey generate_data_key GenerateDataKeyRequest GenerateDataKeyResponse;
    GenerateDataKeyWithoutPlaintext generate_data_key_without_plaintext GenerateDataKeyWithoutPlaintextRequest GenerateDataKeyWithoutPlaintextResponse;
    GenerateRandom generate_random GenerateRandomRequest GenerateRandomResponse;
    Sign sign SignRequest SignResponse;
    Verify verify VerifyRequest VerifyResponse;
    GenerateMac generate_mac GenerateMacRequest GenerateMacResponse;
    VerifyMac verify_mac VerifyMacRequest VerifyMacResponse;
    CreateStoredKey create_stored_key CreateStoredKeyRequest CreateStoredKeyResponse;
    GetStoredKey get_stored_key GetStoredKeyRequest GetStoredKeyResponse;
    ListStoredKeys list_stored_keys ListStoredKeysRequest ListStoredKeysResponse;
    UpdateStoredKey update_stored_key UpdateStoredKeyRequest UpdateStoredKeyResponse;
    DestroyStoredKey destroy_stored_key DestroyStoredKeyRequest DestroyStoredKeyResponse;
    CreateKey create_key CreateKeyRequest CreateKeyResponse;
    DescribeKey describe_key DescribeKeyRequest DescribeKeyResponse;
    GetPublicKey get_public_key GetPublicKeyRequest GetPublicKeyResponse;
    GetKeyPolicy get_key_policy GetKeyPolicyRequest GetKeyPolicyResponse;
    TagResource tag_resource TagResourceRequest TagResourceResponse;
    ScheduleKeyDeletion schedule_key_deletion ScheduleKeyDeletionRequest ScheduleKeyDeletionResponse;
    RotateKeyOnDemand rotate_key_on_demand RotateKeyOnDemandRequest RotateKeyOnDemandResponse;
    EnableKeyRotation enable_key_rotation EnableKeyRotationRequest EnableKeyRotationResponse;
    DisableKeyRotation disable_key_rotation DisableKeyRotationRequest DisableKeyRotationResponse;
    GetKeyRotationStatus get_key_rotation_status GetKeyRotationStatusRequest GetKeyRotationStatusResponse;
    ListKeyRotations list_key_rotations ListKeyRotationsRequest ListKeyRotationsResponse;
    CreateAlias create_alias CreateAliasRequest CreateAliasResponse;
    UpdateAlias update_alias UpdateAliasRequest UpdateAliasResponse;
    DeleteAlias delete_alias DeleteAliasRequest DeleteAliasResponse;
    ListAliases list_aliases ListAliasesRequest ListAliasesResponse;
    GetParametersForImport get_parameters_for_import GetParametersForImportRequest GetParametersForImportResponse;
    ImportKeyMaterial import_key_material ImportKeyMaterialRequest ImportKeyMaterialResponse;
    ImportTransitKey import_transit_key ImportTransitKeyRequest ImportTransitKeyResponse;
}

impl Cluster for JoiningClient {
    fn execute(&self, operation: &'static str, request: Vec<u8>) -> BoxFuture<'_, EncodedResult> {
        match self.try_call(operation, request) {
            Ok(reply) => Box::pin(async move { Ok(Vec::from(reply.await?.value)) }),
            Err(request) => Cluster::execute(self.client(), operation, request),
        }
    }

    fn execute_batch(&self, calls: Vec<EncodedCall>) -> BoxFuture<'_, Vec<EncodedResult>> {
        self.client().execute_batch(calls)
    }

    fn is_ready(&self) -> bool {
        self.client().is_ready()
    }
}

async fn send_batch(client: &Client, calls: Vec<EncodedCall>) -> Vec<EncodedResult> {
    let Some(items) = calls.iter().map(to_item).collect::<Option<Vec<_>>>() else {
        return execute_singly(client, calls).await;
    };
    drop(calls);
    let results = client.batch(items).await;
    results.into_iter().map(|result| Ok(encode_response(result?.value))).collect()
}

macro_rules! batch_operations {
    ($($name:ident),*) => {
        /// `None` if a batch cannot carry the operation.
        fn to_item((operation, request): &EncodedCall) -> Option<ItemRequest> {
            match *operation {
                $(stringify!($name) => decode(request).ok().map(ItemRequest::$name),)*
                _ => None,
            }
        }

        fn encode_response(response: ItemResponse) -> Vec<u8> {
            match response {
                $(ItemResponse::$name(response) => response.encode_to_vec(),)*
            }
        }
    };
}

batch_operations!(Encrypt, Decrypt, ReEncrypt, GenerateDataKey, GenerateDataKeyWithoutPlaintext);

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, CallError> {
    M::decode(bytes).map_err(|_| CallError::malformed())
}
