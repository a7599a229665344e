//! The calls of the gRPC API, one method each.
//!
//! A line of the `unary!` tables has the `CallKind`, the gRPC method name and the Rust signature.
//! The kind selects the retry policy: `Read` for a call that only reads, `Write` for a call that
//! changes state or uses a key, and `Procedure` for an administrative call of many steps.
//!
//! The cluster calls refer to these keys. The *root key* is Shamir-shared among the nodes, and
//! wraps the *domain keys*, which encrypt the stored data. A *dealing* creates and distributes the
//! shares of a new root key. A node is *open* while the node has the root key, and *sealed*
//! otherwise. *Operator shares* are Shamir shares of a separate key, held by people.

use bytes::Bytes;
use conclave_proto::v1::{
    self, audit_client::AuditClient, audit_server, aws_server, backup_client::BackupClient,
    backup_server, cluster_server, drills_server, kms_server, standby_server, sts_server,
};
use futures::{FutureExt, future::BoxFuture};
use http::uri::PathAndQuery;
use prost::Message;
use tokio::time::Instant;

use crate::{
    call::Client,
    channel::AttemptChannel,
    endpoint::Endpoint,
    error::{ClientError, EndpointFailure},
    limits::{MESSAGE_BYTES_MAX, PLAINTEXT_BYTES_MAX, REQUEST_BYTES_MAX},
    reply::Reply,
    retry::CallKind,
    stream::ItemStream,
};

/// The methods that a sealed node answers. A sealed node cannot prove that it belongs to the
/// cluster's domain, so these methods accept a node without a proof. Operator shares are protected
/// separately: the caller authenticates the node by its *start code*, which a person reads on the
/// node's machine.
const FOR_SEALED_NODES: [&str; 8] = [
    "PrepareInit",
    "CommitInit",
    "GetStartKeys",
    "Unseal",
    "Recover",
    "Status",
    "ListFences",
    "Resume",
];

macro_rules! unary {
    ($service:path: $($(#[$doc:meta])* $kind:ident $name:ident $method:ident($request:ident) -> $response:ident;)*) => {
        impl Client {$(
            $(#[$doc])*
            ///
            /// # Errors
            /// See [`ClientError`].
            pub async fn $method(
                &self,
                request: v1::$request,
            ) -> Result<Reply<v1::$response>, ClientError> {
                self.unary(CallKind::$kind, $service, stringify!($name), request).await
            }
        )*}
    };
}

/// Makes a method for each operation in `kms.proto`, except Encrypt, which has a check of its own.
macro_rules! key_service {
    ($($kind:ident $name:ident $method:ident $request:ident $response:ident;)*) => {
        $(key_service!(@method $kind $name $method $request $response);)*
    };
    (@method $kind:ident Encrypt $($rest:ident)*) => {};
    (@method $kind:ident $name:ident $method:ident $request:ident $response:ident) => {
        unary! { kms_server::SERVICE_NAME:
            #[doc = concat!("Calls the operation that [`v1::", stringify!($request), "`] describes.")]
            $kind $name $method($request) -> $response;
        }
    };
}

conclave_proto::client_operations!(key_service);

unary! { aws_server::SERVICE_NAME:
    /// Executes a request of the AWS API.
    Write Call call_aws(AwsRequest) -> AwsResponse;
}

unary! { sts_server::SERVICE_NAME:
    /// Exchanges a token for temporary credentials. Needs [`Client::without_certificate`].
    Read AssumeRoleWithWebIdentity assume_role_with_web_identity(AssumeRoleWithWebIdentityRequest) -> AssumeRoleWithWebIdentityResponse;
}

unary! { cluster_server::SERVICE_NAME:
    /// Generates the operator shares for a new cluster, without committing anything.
    Procedure PrepareInit prepare_init(PrepareInitRequest) -> PrepareInitResponse;
    /// Initializes the prepared cluster.
    Procedure CommitInit commit_init(CommitInitRequest) -> CommitInitResponse;
    /// Returns the public keys behind the start code of the called node.
    Read GetStartKeys get_start_keys(GetStartKeysRequest) -> GetStartKeysResponse;
    /// Submits operator shares to the called node.
    Procedure Unseal unseal(UnsealRequest) -> UnsealResponse;
    /// Seals the called node.
    Procedure Seal seal(SealRequest) -> SealResponse;
    /// Records that an operator still has a share.
    Write ProveShare prove_share(ProveShareRequest) -> ProveShareResponse;
    /// Returns the health of the cluster or of one node.
    Read Status status(StatusRequest) -> StatusResponse;
    /// Adds nodes to the cluster.
    Procedure AddNodes add_nodes(AddNodesRequest) -> AddNodesResponse;
    /// Approves another kind of seal for the called node.
    Procedure ChangeSeal change_seal(ChangeSealRequest) -> ChangeSealResponse;
    /// Removes a node.
    Procedure RemoveNode remove_node(RemoveNodeRequest) -> RemoveNodeResponse;
    /// Deals a new root key.
    Procedure RotateRoot rotate_root(RotateRootRequest) -> RotateRootResponse;
    /// Generates new operator shares, which are not valid until the commit.
    Procedure PrepareOperatorShares prepare_operator_shares(PrepareOperatorSharesRequest) -> PrepareOperatorSharesResponse;
    /// Activates the prepared operator shares.
    Procedure CommitOperatorShares commit_operator_shares(CommitOperatorSharesRequest) -> CommitOperatorSharesResponse;
    /// Opens the called node with operator shares alone.
    Procedure Recover recover(RecoverRequest) -> RecoverResponse;
    /// Ends the client hold of a recovery.
    Write AdmitClients admit_clients(AdmitClientsRequest) -> AdmitClientsResponse;
    /// Excludes a node from a pending dealing.
    Procedure ExcludeNode exclude_node(ExcludeNodeRequest) -> ExcludeNodeResponse;
    /// Changes the region of the called node.
    Procedure SetNodeLocation set_node_location(SetNodeLocationRequest) -> SetNodeLocationResponse;
    /// Changes the allowed regions, the survival goal or the home region.
    Procedure SetPlacement set_placement(SetPlacementRequest) -> SetPlacementResponse;
    /// Drains or undrains a node.
    Procedure DrainNode drain_node(DrainNodeRequest) -> DrainNodeResponse;
    /// Raises the feature level of the domain.
    Procedure RaiseFeatureLevel raise_feature_level(RaiseFeatureLevelRequest) -> RaiseFeatureLevelResponse;
    /// Rotates the domain key.
    Write RotateDomainKey rotate_domain_key(RotateDomainKeyRequest) -> RotateDomainKeyResponse;
    /// Gives the caller a temporary role, with the approvals of k operators.
    Write GiveRole give_role(GiveRoleRequest) -> GiveRoleResponse;
}

unary! { drills_server::SERVICE_NAME:
    /// Runs the preflight of a drill, and schedules the fault.
    Procedure StartDrill start_drill(StartDrillRequest) -> StartDrillResponse;
    /// Audits the region in which the caller is about to open a backup.
    Write StartRestoreDrill start_restore_drill(StartRestoreDrillRequest) -> StartRestoreDrillResponse;
    /// Ends the running drill and its fault.
    Write AbortDrill abort_drill(AbortDrillRequest) -> AbortDrillResponse;
    /// Records the result of a drill and the digest of its report.
    Write FinishDrill finish_drill(FinishDrillRequest) -> FinishDrillResponse;
    /// Returns the running drill and the latest results.
    Read ListDrills list_drills(ListDrillsRequest) -> ListDrillsResponse;
}

unary! { standby_server::SERVICE_NAME:
    /// Returns the fences of the called node, and of the members that it reaches.
    Read ListFences list_fences(ListFencesRequest) -> ListFencesResponse;
    /// Lifts fences with the signature of one operator share.
    Procedure Resume resume(ResumeRequest) -> ResumeResponse;
}

unary! { audit_server::SERVICE_NAME:
    /// Returns the size and hash of the audit chain on the responding node.
    Read Head head(AuditHeadRequest) -> AuditHeadResponse;
    /// Removes the oldest segments of the audit log from all nodes.
    Procedure Archive archive_audit(ArchiveAuditRequest) -> ArchiveAuditResponse;
}

unary! { backup_server::SERVICE_NAME:
    /// Tells the domain that a backup was stored and verified.
    Write Record record_backup(RecordBackupRequest) -> RecordBackupResponse;
    /// Adds saved key material, with the approvals of k operators.
    Procedure ImportKeys import_saved_keys(ImportKeysRequest) -> ImportKeysResponse;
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
        self.unary(CallKind::Write, kms_server::SERVICE_NAME, "Encrypt", request).await
    }

    async fn unary<Q: Message, R: Message + Default>(
        &self,
        kind: CallKind,
        service: &str,
        method: &str,
        request: Q,
    ) -> Result<Reply<R>, ClientError> {
        let started = Instant::now();
        let reply =
            self.call_encoded(kind, service, method, request.encode_to_vec().into()).await?;
        decode_reply(kind, started, reply)
    }

    /// Calls a unary method with an encoded message. All methods share this code, because the
    /// compiler would otherwise build the retries, the connection and the codec once for each
    /// method.
    fn call_encoded<'a>(
        &'a self,
        kind: CallKind,
        service: &'a str,
        method: &'a str,
        message: Bytes,
    ) -> BoxFuture<'a, Result<Reply<Bytes>, ClientError>> {
        let path = PathAndQuery::try_from(format!("/{service}/{method}"));
        let path = path.expect("names of services and methods are plain words");
        async move {
            check_size(service, message.len())?;
            let send = |_: &Endpoint, channel: AttemptChannel, message| {
                channel.unary(path.clone(), message)
            };
            match FOR_SEALED_NODES.contains(&method) {
                true => {
                    let client = if self.only_open { self.clone() } else { self.allow_sealed() };
                    // Boxed to keep the future of each key operation small.
                    Box::pin(client.call_with_either_pair(kind, message, send)).await
                }
                false => self.call(kind, message, send).await,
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
        check_size(v1::audit_server::SERVICE_NAME, request.encoded_len())?;
        let reply = self.call(CallKind::Read, request, |_, channel, request| async move {
            audit(channel).list(request).await
        });
        Ok(ItemStream::from_reply(reply.await?, self.timeout()))
    }

    /// Streams the audit log in verifiable form. Only the start of the stream is retried.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn export_audit(
        &self,
        request: v1::ExportAuditRequest,
    ) -> Result<Reply<ItemStream<v1::ExportAuditResponse>>, ClientError> {
        let reply = self.call(CallKind::Read, request, |_, channel, request| async move {
            audit(channel).export(request).await
        });
        Ok(ItemStream::from_reply(reply.await?, self.timeout()))
    }

    /// Streams a new snapshot and its manifest. Only the start of the stream is retried.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn create_backup(
        &self,
        request: v1::CreateBackupRequest,
    ) -> Result<Reply<ItemStream<v1::CreateBackupResponse>>, ClientError> {
        let reply = self.call(CallKind::Read, request, |_, channel, request| async move {
            BackupClient::new(channel).create(request).await
        });
        Ok(ItemStream::from_reply(reply.await?, self.timeout()))
    }

    /// Streams a segment of the audit log for a backup. Only the start of the stream is retried.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn read_backup_segment(
        &self,
        request: v1::ReadSegmentRequest,
    ) -> Result<Reply<ItemStream<v1::ReadSegmentResponse>>, ClientError> {
        let reply = self.call(CallKind::Read, request, |_, channel, request| async move {
            BackupClient::new(channel).read_segment(request).await
        });
        Ok(ItemStream::from_reply(reply.await?, self.timeout()))
    }
}

/// Decodes the response to a call that began at `started`.
pub(crate) fn decode_reply<R: Message + Default>(
    kind: CallKind,
    started: Instant,
    reply: Reply<Bytes>,
) -> Result<Reply<R>, ClientError> {
    match R::decode(reply.value.clone()) {
        Ok(value) => Ok(reply.map(|_| value)),
        Err(error) => {
            let message = format!("the response cannot be decoded: {error}");
            let Reply { request_id, endpoint, .. } = reply;
            let after = started.elapsed();
            let failures = vec![EndpointFailure { endpoint, name: None, message }];
            // The node has executed the request, so a change must not be reported as "not applied".
            Err(match kind {
                CallKind::Read => ClientError::Unreachable { request_id, after, failures },
                CallKind::Write | CallKind::Procedure => {
                    ClientError::OutcomeUnknown { request_id, after, failures }
                }
            })
        }
    }
}

/// A node resets an oversized request, and after a reset the outcome would count as unknown.
fn check_size(service: &str, bytes: usize) -> Result<(), ClientError> {
    let bytes_max = match service {
        aws_server::SERVICE_NAME => 2 * REQUEST_BYTES_MAX,
        backup_server::SERVICE_NAME => 16 * REQUEST_BYTES_MAX,
        _ => REQUEST_BYTES_MAX,
    };
    if bytes > bytes_max { Err(ClientError::RequestTooLarge { bytes, bytes_max }) } else { Ok(()) }
}

fn audit(channel: AttemptChannel) -> AuditClient<AttemptChannel> {
    AuditClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
