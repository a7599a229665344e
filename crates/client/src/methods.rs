//! The calls of the gRPC API, one method each.

use bytes::Bytes;
use conclave_proto::v1::{
    self, audit_client::AuditClient, audit_server, cluster_server, kms_server,
};
use futures::{FutureExt, future::BoxFuture};
use http::uri::PathAndQuery;
use prost::Message;
use tokio::time::Instant;

use crate::{
    call::{Client, Effect, Reply},
    error::{ClientError, Failure},
    limits::{MESSAGE_BYTES_MAX, PLAINTEXT_BYTES_MAX},
    stream::ItemStream,
    whole::Whole,
};

/// The methods that a sealed node answers. Operator shares go to the process with the right start code only.
const FOR_SEALED_NODES: [&str; 6] =
    ["PrepareInit", "CommitInit", "GetStartKeys", "Unseal", "Recover", "Status"];

macro_rules! unary {
    ($service:path: $($(#[$doc:meta])* $effect:ident $name:ident $method:ident($request:ident) -> $response:ident;)*) => {
        impl Client {$(
            $(#[$doc])*
            ///
            /// # Errors
            /// See [`ClientError`].
            pub async fn $method(
                &self,
                request: v1::$request,
            ) -> Result<Reply<v1::$response>, ClientError> {
                self.unary(Effect::$effect, $service, stringify!($name), request).await
            }
        )*}
    };
}

unary! { kms_server::SERVICE_NAME:
    /// Creates a key.
    Acts CreateKey create_key(CreateKeyRequest) -> CreateKeyResponse;
    /// Describes a key.
    Reads DescribeKey describe_key(DescribeKeyRequest) -> DescribeKeyResponse;
    /// Lists keys, a page at a time.
    Reads ListKeys list_keys(ListKeysRequest) -> ListKeysResponse;
    /// Enables a disabled key.
    Acts EnableKey enable_key(EnableKeyRequest) -> EnableKeyResponse;
    /// Disables a key on all nodes.
    Acts DisableKey disable_key(DisableKeyRequest) -> DisableKeyResponse;
    /// Rotates a key now.
    Acts RotateKeyOnDemand rotate_key_on_demand(RotateKeyOnDemandRequest) -> RotateKeyOnDemandResponse;
    /// Enables automatic rotation.
    Acts EnableKeyRotation enable_key_rotation(EnableKeyRotationRequest) -> EnableKeyRotationResponse;
    /// Disables automatic rotation.
    Acts DisableKeyRotation disable_key_rotation(DisableKeyRotationRequest) -> DisableKeyRotationResponse;
    /// Returns the rotation schedule of a key.
    Reads GetKeyRotationStatus get_key_rotation_status(GetKeyRotationStatusRequest) -> GetKeyRotationStatusResponse;
    /// Lists the versions of a key, a page at a time.
    Reads ListKeyRotations list_key_rotations(ListKeyRotationsRequest) -> ListKeyRotationsResponse;
    /// Returns the record of a destroyed key.
    Reads GetKeyTombstone get_key_tombstone(GetKeyTombstoneRequest) -> GetKeyTombstoneResponse;
    /// Schedules the deletion of a key.
    Acts ScheduleKeyDeletion schedule_key_deletion(ScheduleKeyDeletionRequest) -> ScheduleKeyDeletionResponse;
    /// Cancels a scheduled deletion.
    Acts CancelKeyDeletion cancel_key_deletion(CancelKeyDeletionRequest) -> CancelKeyDeletionResponse;
    /// Returns a key's policy.
    Reads GetKeyPolicy get_key_policy(GetKeyPolicyRequest) -> GetKeyPolicyResponse;
    /// Replaces a key's policy.
    Acts PutKeyPolicy put_key_policy(PutKeyPolicyRequest) -> PutKeyPolicyResponse;
    /// Creates a grant for a key.
    Acts CreateGrant create_grant(CreateGrantRequest) -> CreateGrantResponse;
    /// Lists the grants of a key, a page at a time.
    Reads ListGrants list_grants(ListGrantsRequest) -> ListGrantsResponse;
    /// Lists the grants that a principal may retire, a page at a time.
    Reads ListRetirableGrants list_retirable_grants(ListRetirableGrantsRequest) -> ListRetirableGrantsResponse;
    /// Retires a grant.
    Acts RetireGrant retire_grant(RetireGrantRequest) -> RetireGrantResponse;
    /// Revokes a grant, as a key administrator.
    Acts RevokeGrant revoke_grant(RevokeGrantRequest) -> RevokeGrantResponse;
    /// Returns a wrapping key and an import token.
    Acts GetParametersForImport get_parameters_for_import(GetParametersForImportRequest) -> GetParametersForImportResponse;
    /// Imports wrapped key material.
    Acts ImportKeyMaterial import_key_material(ImportKeyMaterialRequest) -> ImportKeyMaterialResponse;
    /// Deletes imported key material.
    Acts DeleteImportedKeyMaterial delete_imported_key_material(DeleteImportedKeyMaterialRequest) -> DeleteImportedKeyMaterialResponse;
    /// Decrypts a ciphertext.
    Acts Decrypt decrypt(DecryptRequest) -> DecryptResponse;
    /// Encrypts a ciphertext under another key or context, inside the cluster.
    Acts ReEncrypt re_encrypt(ReEncryptRequest) -> ReEncryptResponse;
    /// Generates a data key, and returns its plaintext and ciphertext.
    Acts GenerateDataKey generate_data_key(GenerateDataKeyRequest) -> GenerateDataKeyResponse;
    /// Generates a data key, and returns only its ciphertext.
    Acts GenerateDataKeyWithoutPlaintext generate_data_key_without_plaintext(GenerateDataKeyWithoutPlaintextRequest)
        -> GenerateDataKeyWithoutPlaintextResponse;
    /// Generates a data key pair, with the private key as plaintext and ciphertext.
    Acts GenerateDataKeyPair generate_data_key_pair(GenerateDataKeyPairRequest) -> GenerateDataKeyPairResponse;
    /// Generates a data key pair, with the private key as ciphertext only.
    Acts GenerateDataKeyPairWithoutPlaintext generate_data_key_pair_without_plaintext(GenerateDataKeyPairWithoutPlaintextRequest)
        -> GenerateDataKeyPairWithoutPlaintextResponse;
    /// Returns the public key of a key pair.
    Reads GetPublicKey get_public_key(GetPublicKeyRequest) -> GetPublicKeyResponse;
    /// Returns the time and the operation of a key's last use.
    Reads GetKeyLastUsage get_key_last_usage(GetKeyLastUsageRequest) -> GetKeyLastUsageResponse;
    /// Signs a message or a digest.
    Acts Sign sign(SignRequest) -> SignResponse;
    /// Verifies a signature.
    Acts Verify verify(VerifyRequest) -> VerifyResponse;
    /// Generates a MAC.
    Acts GenerateMac generate_mac(GenerateMacRequest) -> GenerateMacResponse;
    /// Verifies a MAC.
    Acts VerifyMac verify_mac(VerifyMacRequest) -> VerifyMacResponse;
    /// Derives a shared secret from a key and a peer's public key.
    Acts DeriveSharedSecret derive_shared_secret(DeriveSharedSecretRequest) -> DeriveSharedSecretResponse;
    /// Generates a shared secret and its encapsulation.
    Acts Encapsulate encapsulate(EncapsulateRequest) -> EncapsulateResponse;
    /// Recovers an encapsulated secret.
    Acts Decapsulate decapsulate(DecapsulateRequest) -> DecapsulateResponse;
    /// Generates random bytes.
    Acts GenerateRandom generate_random(GenerateRandomRequest) -> GenerateRandomResponse;
    /// Creates an alias for a key.
    Acts CreateAlias create_alias(CreateAliasRequest) -> CreateAliasResponse;
    /// Points an alias to another key.
    Acts UpdateAlias update_alias(UpdateAliasRequest) -> UpdateAliasResponse;
    /// Deletes an alias.
    Acts DeleteAlias delete_alias(DeleteAliasRequest) -> DeleteAliasResponse;
    /// Lists aliases, a page at a time.
    Reads ListAliases list_aliases(ListAliasesRequest) -> ListAliasesResponse;
    /// Adds tags to a key.
    Acts TagResource tag_resource(TagResourceRequest) -> TagResourceResponse;
    /// Removes tags from a key.
    Acts UntagResource untag_resource(UntagResourceRequest) -> UntagResourceResponse;
    /// Lists a key's tags, a page at a time.
    Reads ListResourceTags list_resource_tags(ListResourceTagsRequest) -> ListResourceTagsResponse;
    /// Replaces the description of a key.
    Acts UpdateKeyDescription update_key_description(UpdateKeyDescriptionRequest) -> UpdateKeyDescriptionResponse;
    /// Creates a principal for the name in a client certificate.
    Acts CreatePrincipal create_principal(CreatePrincipalRequest) -> CreatePrincipalResponse;
    /// Lists principals, a page at a time.
    Reads ListPrincipals list_principals(ListPrincipalsRequest) -> ListPrincipalsResponse;
    /// Deletes a principal.
    Acts DeletePrincipal delete_principal(DeletePrincipalRequest) -> DeletePrincipalResponse;
}

unary! { cluster_server::SERVICE_NAME:
    /// Generates the operator shares for a new cluster, without committing anything.
    Administers PrepareInit prepare_init(PrepareInitRequest) -> PrepareInitResponse;
    /// Initializes the prepared cluster.
    Administers CommitInit commit_init(CommitInitRequest) -> CommitInitResponse;
    /// Returns the public keys behind the start code of the called node.
    Reads GetStartKeys get_start_keys(GetStartKeysRequest) -> GetStartKeysResponse;
    /// Submits operator shares to the called node.
    Administers Unseal unseal(UnsealRequest) -> UnsealResponse;
    /// Seals the called node.
    Administers Seal seal(SealRequest) -> SealResponse;
    /// Returns the health of the cluster or of one node.
    Reads Status status(StatusRequest) -> StatusResponse;
    /// Adds nodes to the cluster.
    Administers AddNodes add_nodes(AddNodesRequest) -> AddNodesResponse;
    /// Removes a node.
    Administers RemoveNode remove_node(RemoveNodeRequest) -> RemoveNodeResponse;
    /// Deals a new root key.
    Administers RotateRoot rotate_root(RotateRootRequest) -> RotateRootResponse;
    /// Generates new operator shares, which are not valid until the commit.
    Administers PrepareOperatorShares prepare_operator_shares(PrepareOperatorSharesRequest) -> PrepareOperatorSharesResponse;
    /// Activates the prepared operator shares.
    Administers CommitOperatorShares commit_operator_shares(CommitOperatorSharesRequest) -> CommitOperatorSharesResponse;
    /// Opens the called node with operator shares alone.
    Administers Recover recover(RecoverRequest) -> RecoverResponse;
    /// Excludes a node from a pending dealing.
    Administers ExcludeNode exclude_node(ExcludeNodeRequest) -> ExcludeNodeResponse;
    /// Drains or undrains a node.
    Administers DrainNode drain_node(DrainNodeRequest) -> DrainNodeResponse;
    /// Rotates the domain key.
    Acts RotateDomainKey rotate_domain_key(RotateDomainKeyRequest) -> RotateDomainKeyResponse;
}

unary! { audit_server::SERVICE_NAME:
    /// Returns the size and hash of the audit chain on the responding node.
    Reads Head head(AuditHeadRequest) -> AuditHeadResponse;
}

impl Client {
    /// Encrypts a small plaintext.
    ///
    /// # Errors
    /// [`ClientError::PlaintextTooLarge`] beyond [`PLAINTEXT_BYTES_MAX`], before anything is sent;
    /// otherwise see [`ClientError`].
    pub async fn encrypt(
        &self,
        request: v1::EncryptRequest,
    ) -> Result<Reply<v1::EncryptResponse>, ClientError> {
        let bytes = request.plaintext.len();
        if bytes > PLAINTEXT_BYTES_MAX {
            return Err(ClientError::PlaintextTooLarge { bytes });
        }
        self.unary(Effect::Acts, kms_server::SERVICE_NAME, "Encrypt", request).await
    }

    async fn unary<Q: Message, R: Message + Default>(
        &self,
        effect: Effect,
        service: &str,
        method: &str,
        request: Q,
    ) -> Result<Reply<R>, ClientError> {
        let started = Instant::now();
        let reply =
            self.call_encoded(effect, service, method, request.encode_to_vec().into()).await?;
        match R::decode(reply.value.clone()) {
            Ok(value) => Ok(reply.map(|_| value)),
            Err(error) => {
                let message = format!("the response cannot be decoded: {error}");
                let Reply { request_id, endpoint, .. } = reply;
                let (after, failures) =
                    (started.elapsed(), vec![Failure { endpoint, name: None, message }]);
                Err(match effect {
                    Effect::Reads => ClientError::Unreachable { request_id, after, failures },
                    Effect::Acts | Effect::Administers => {
                        ClientError::OutcomeUnknown { request_id, after, failures }
                    }
                })
            }
        }
    }

    /// Calls a unary method with an encoded message. All methods share this code, because the compiler
    /// would otherwise build the retries, the connection and the codec once for each method.
    fn call_encoded<'a>(
        &'a self,
        effect: Effect,
        service: &'a str,
        method: &'a str,
        message: Bytes,
    ) -> BoxFuture<'a, Result<Reply<Bytes>, ClientError>> {
        let path = PathAndQuery::try_from(format!("/{service}/{method}"));
        let path = path.expect("names of services and methods are plain words");
        async move {
            let send = |channel: Whole, message| channel.unary(path.clone(), message);
            match FOR_SEALED_NODES.contains(&method) && !self.only_open {
                true => self.or_sealed().call(effect, message, send).await,
                false => self.call(effect, message, send).await,
            }
        }
        .boxed()
    }

    /// Streams the matching audit entries. Only the start of the stream is retried.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn list_audit(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<Reply<ItemStream<v1::ListAuditResponse>>, ClientError> {
        let reply = self.call(Effect::Reads, request, |channel, request| async move {
            audit(channel).list(request).await
        });
        Ok(ItemStream::of(reply.await?, self.timeout()))
    }

    /// Streams the whole audit log in verifiable form. Only the start of the stream is retried.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn export_audit(
        &self,
        request: v1::ExportAuditRequest,
    ) -> Result<Reply<ItemStream<v1::ExportAuditResponse>>, ClientError> {
        let reply = self.call(Effect::Reads, request, |channel, request| async move {
            audit(channel).export(request).await
        });
        Ok(ItemStream::of(reply.await?, self.timeout()))
    }
}

fn audit(channel: Whole) -> AuditClient<Whole> {
    AuditClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
