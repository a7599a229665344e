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
    /// Makes a key.
    Acts CreateKey create_key(CreateKeyRequest) -> CreateKeyResponse;
    /// Describes a key.
    Reads DescribeKey describe_key(DescribeKeyRequest) -> DescribeKeyResponse;
    /// Lists keys, a page at a time.
    Reads ListKeys list_keys(ListKeysRequest) -> ListKeysResponse;
    /// Lets a key be used again.
    Acts EnableKey enable_key(EnableKeyRequest) -> EnableKeyResponse;
    /// Forbids every use of a key.
    Acts DisableKey disable_key(DisableKeyRequest) -> DisableKeyResponse;
    /// Gives a key a new version.
    Acts RotateKeyOnDemand rotate_key_on_demand(RotateKeyOnDemandRequest) -> RotateKeyOnDemandResponse;
    /// Gives a key a new version every so many days.
    Acts EnableKeyRotation enable_key_rotation(EnableKeyRotationRequest) -> EnableKeyRotationResponse;
    /// No more.
    Acts DisableKeyRotation disable_key_rotation(DisableKeyRotationRequest) -> DisableKeyRotationResponse;
    /// Whether and when a key is rotated.
    Reads GetKeyRotationStatus get_key_rotation_status(GetKeyRotationStatusRequest) -> GetKeyRotationStatusResponse;
    /// The versions of a key, a page at a time.
    Reads ListKeyRotations list_key_rotations(ListKeyRotationsRequest) -> ListKeyRotationsResponse;
    /// What became of a key that was destroyed.
    Reads GetKeyTombstone get_key_tombstone(GetKeyTombstoneRequest) -> GetKeyTombstoneResponse;
    /// Plans a key's deletion.
    Acts ScheduleKeyDeletion schedule_key_deletion(ScheduleKeyDeletionRequest) -> ScheduleKeyDeletionResponse;
    /// Takes a planned deletion back.
    Acts CancelKeyDeletion cancel_key_deletion(CancelKeyDeletionRequest) -> CancelKeyDeletionResponse;
    /// A key's policy.
    Reads GetKeyPolicy get_key_policy(GetKeyPolicyRequest) -> GetKeyPolicyResponse;
    /// Replaces a key's policy.
    Acts PutKeyPolicy put_key_policy(PutKeyPolicyRequest) -> PutKeyPolicyResponse;
    /// Grants somebody the use of a key.
    Acts CreateGrant create_grant(CreateGrantRequest) -> CreateGrantResponse;
    /// Lists the grants of a key, a page at a time.
    Reads ListGrants list_grants(ListGrantsRequest) -> ListGrantsResponse;
    /// Lists the grants that somebody may retire, a page at a time.
    Reads ListRetirableGrants list_retirable_grants(ListRetirableGrantsRequest) -> ListRetirableGrantsResponse;
    /// Ends a grant.
    Acts RetireGrant retire_grant(RetireGrantRequest) -> RetireGrantResponse;
    /// Ends a grant of a key that the caller administers.
    Acts RevokeGrant revoke_grant(RevokeGrantRequest) -> RevokeGrantResponse;
    /// What to wrap key material with that is to be imported.
    Acts GetParametersForImport get_parameters_for_import(GetParametersForImportRequest) -> GetParametersForImportResponse;
    /// Imports key material, wrapped as its parameters say.
    Acts ImportKeyMaterial import_key_material(ImportKeyMaterialRequest) -> ImportKeyMaterialResponse;
    /// Deletes imported key material.
    Acts DeleteImportedKeyMaterial delete_imported_key_material(DeleteImportedKeyMaterialRequest) -> DeleteImportedKeyMaterialResponse;
    /// Decrypts a ciphertext.
    Acts Decrypt decrypt(DecryptRequest) -> DecryptResponse;
    /// Encrypts a ciphertext under another key or context, inside the cluster.
    Acts ReEncrypt re_encrypt(ReEncryptRequest) -> ReEncryptResponse;
    /// Makes a data key, in clear and encrypted.
    Acts GenerateDataKey generate_data_key(GenerateDataKeyRequest) -> GenerateDataKeyResponse;
    /// Makes a data key, encrypted alone.
    Acts GenerateDataKeyWithoutPlaintext generate_data_key_without_plaintext(GenerateDataKeyWithoutPlaintextRequest)
        -> GenerateDataKeyWithoutPlaintextResponse;
    /// Makes a data key pair, its private key in clear and encrypted.
    Acts GenerateDataKeyPair generate_data_key_pair(GenerateDataKeyPairRequest) -> GenerateDataKeyPairResponse;
    /// Makes a data key pair, its private key encrypted alone.
    Acts GenerateDataKeyPairWithoutPlaintext generate_data_key_pair_without_plaintext(GenerateDataKeyPairWithoutPlaintextRequest)
        -> GenerateDataKeyPairWithoutPlaintextResponse;
    /// The public half of a key pair.
    Reads GetPublicKey get_public_key(GetPublicKeyRequest) -> GetPublicKeyResponse;
    /// When a key was last used, and for what.
    Reads GetKeyLastUsage get_key_last_usage(GetKeyLastUsageRequest) -> GetKeyLastUsageResponse;
    /// Signs.
    Acts Sign sign(SignRequest) -> SignResponse;
    /// Verifies a signature.
    Acts Verify verify(VerifyRequest) -> VerifyResponse;
    /// Makes a MAC.
    Acts GenerateMac generate_mac(GenerateMacRequest) -> GenerateMacResponse;
    /// Verifies a MAC.
    Acts VerifyMac verify_mac(VerifyMacRequest) -> VerifyMacResponse;
    /// The secret shared with the owner of another key pair.
    Acts DeriveSharedSecret derive_shared_secret(DeriveSharedSecretRequest) -> DeriveSharedSecretResponse;
    /// Makes a shared secret, in clear and encapsulated.
    Acts Encapsulate encapsulate(EncapsulateRequest) -> EncapsulateResponse;
    /// Opens an encapsulated secret.
    Acts Decapsulate decapsulate(DecapsulateRequest) -> DecapsulateResponse;
    /// Random bytes.
    Acts GenerateRandom generate_random(GenerateRandomRequest) -> GenerateRandomResponse;
    /// Gives a key a name.
    Acts CreateAlias create_alias(CreateAliasRequest) -> CreateAliasResponse;
    /// Gives a name to another key.
    Acts UpdateAlias update_alias(UpdateAliasRequest) -> UpdateAliasResponse;
    /// Takes a name away.
    Acts DeleteAlias delete_alias(DeleteAliasRequest) -> DeleteAliasResponse;
    /// Lists names, a page at a time.
    Reads ListAliases list_aliases(ListAliasesRequest) -> ListAliasesResponse;
    /// Puts tags on a key.
    Acts TagResource tag_resource(TagResourceRequest) -> TagResourceResponse;
    /// Takes tags off a key.
    Acts UntagResource untag_resource(UntagResourceRequest) -> UntagResourceResponse;
    /// A key's tags, a page at a time.
    Reads ListResourceTags list_resource_tags(ListResourceTagsRequest) -> ListResourceTagsResponse;
    /// Describes a key anew.
    Acts UpdateKeyDescription update_key_description(UpdateKeyDescriptionRequest) -> UpdateKeyDescriptionResponse;
    /// Lets a client certificate's name in, with roles.
    Acts CreatePrincipal create_principal(CreatePrincipalRequest) -> CreatePrincipalResponse;
    /// Replaces the roles of an existing principal.
    Acts SetPrincipalRoles set_principal_roles(SetPrincipalRolesRequest) -> SetPrincipalRolesResponse;
    /// Lists principals, a page at a time.
    Reads ListPrincipals list_principals(ListPrincipalsRequest) -> ListPrincipalsResponse;
    /// Shuts a principal out.
    Acts DeletePrincipal delete_principal(DeletePrincipalRequest) -> DeletePrincipalResponse;
}

unary! { cluster_server::SERVICE_NAME:
    /// Prepares the founding of a cluster: makes the operators' shares, commits nothing.
    Administers PrepareInit prepare_init(PrepareInitRequest) -> PrepareInitResponse;
    /// Founds the prepared cluster.
    Administers CommitInit commit_init(CommitInitRequest) -> CommitInitResponse;
    /// The public keys behind the start code of the node that is called.
    Reads GetStartKeys get_start_keys(GetStartKeysRequest) -> GetStartKeysResponse;
    /// Gives operator shares to the node that is called.
    Administers Unseal unseal(UnsealRequest) -> UnsealResponse;
    /// Seals the node that is called.
    Administers Seal seal(SealRequest) -> SealResponse;
    /// How the cluster, or one node, stands.
    Reads Status status(StatusRequest) -> StatusResponse;
    /// Admits nodes.
    Administers AddNodes add_nodes(AddNodesRequest) -> AddNodesResponse;
    /// Removes a node.
    Administers RemoveNode remove_node(RemoveNodeRequest) -> RemoveNodeResponse;
    /// Deals a new root key.
    Administers RotateRoot rotate_root(RotateRootRequest) -> RotateRootResponse;
    /// Prepares new operator shares: they count once they are committed.
    Administers PrepareOperatorShares prepare_operator_shares(PrepareOperatorSharesRequest) -> PrepareOperatorSharesResponse;
    /// Makes the prepared operator shares count.
    Administers CommitOperatorShares commit_operator_shares(CommitOperatorSharesRequest) -> CommitOperatorSharesResponse;
    /// Opens the node that is called with operator shares alone.
    Administers Recover recover(RecoverRequest) -> RecoverResponse;
    /// Leaves a node out of a pending dealing.
    Administers ExcludeNode exclude_node(ExcludeNodeRequest) -> ExcludeNodeResponse;
    /// Takes a node out of service, or puts it back.
    Administers DrainNode drain_node(DrainNodeRequest) -> DrainNodeResponse;
    /// Puts a new domain key to use.
    Acts RotateDomainKey rotate_domain_key(RotateDomainKeyRequest) -> RotateDomainKeyResponse;
}

unary! { audit_server::SERVICE_NAME:
    /// The chain's size and hash on the node that answers.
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

    /// The audit entries that match. The start is retried, a stream that broke is not.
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

    /// The whole audit log with what opens it. The start is retried, a stream that broke is not.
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
