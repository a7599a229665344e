//! The `Cluster` service: the operators' entry point to init, unsealing and membership changes.

#![expect(clippy::disallowed_methods, reason = "decodes requests encrypted to this process")]

use std::sync::Arc;
use std::time::Instant;

use conclave_api::caller::{CallMeta, caller_of};
use conclave_api::codec::{from_message, into_message};
use conclave_api::error::{ErrorKind, RequestError, invalid, precondition};
use conclave_api::grpc::metadata::{client_of, put_outcome};
use conclave_audit::action::AuditAction;
use conclave_crypto::{Secret, SystemEntropy};
use conclave_kms::{AdminAction, Caller};
use conclave_proto::Exception;
use conclave_proto::v1::cluster_server::Cluster;
use conclave_proto::v1::{
    AddNodesRequest, AddNodesResponse, ChangeSealRequest, ChangeSealResponse, CommitInitRequest,
    CommitInitResponse, CommitOperatorSharesRequest, CommitOperatorSharesResponse,
    DrainNodeRequest, DrainNodeResponse, ExcludeNodeRequest, ExcludeNodeResponse,
    GetStartKeysRequest, GetStartKeysResponse, GiveRoleRequest, GiveRoleResponse, InitPlan,
    PrepareInitRequest, PrepareInitResponse, PrepareOperatorSharesRequest,
    PrepareOperatorSharesResponse, RaiseFeatureLevelRequest, RaiseFeatureLevelResponse,
    RecoverRequest, RecoverResponse, RemoveNodeRequest, RemoveNodeResponse, RotateDomainKeyRequest,
    RotateDomainKeyResponse, RotateRootRequest, RotateRootResponse, SealRequest, SealResponse,
    StatusRequest, StatusResponse, UnsealRequest, UnsealResponse,
};
use conclave_proto::v1::{
    AdmitClientsRequest, AdmitClientsResponse, OperatorSharesPlan, ProveShareRequest,
    ProveShareResponse, SetNodeLocationRequest, SetNodeLocationResponse, SetPlacementRequest,
    SetPlacementResponse,
};
use conclave_seal::start_code::{Method, StartKeys, decrypt_request};
use prost::Message;
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

use super::procedure_call::{Gate, ProcedureCall, Quorum, respond_when_saved, run_to_completion};
use super::route_scope::FurtherAccount;
use crate::admin::change_seal::approve_seal;
use crate::admin::client_hold::admit_clients;
use crate::admin::drain_command::set_drained;
use crate::admin::feature_level::raise_feature_level;
use crate::admin::give_role::give_role;
use crate::admin::policy_changes::list_policy_changes;
use crate::admin::prove_share::prove_share;
use crate::admin::root_key::{exclude_node, rotate_root};
use crate::execute::accounts::{count_further_accounts, list_quotas};
use crate::execute::rate_limit::check_rate;
use crate::execute::request::execute_request;
use crate::membership::add::add_nodes;
use crate::membership::init::{commit_init, prepare_init};
use crate::membership::operator_shares::{commit_operator_shares, prepare_operator_shares};
use crate::membership::placement::set_placement;
use crate::membership::recover::recover_with_shares;
use crate::membership::remove::remove_node;
use crate::membership::set_region::set_region;
use crate::node::Node;
use crate::status::{cluster_status, reduce_status};
use crate::unseal::operator::{SubmittedShares, seal_node, unseal_node};

pub(crate) struct ClusterApi(pub(crate) Arc<Node>);

impl ClusterApi {
    /// Accepts a call that any node with a quorum can serve.
    fn accept<T>(&self, request: &Request<T>, gate: Gate) -> Result<ProcedureCall, Status> {
        Ok(ProcedureCall::accept(&self.0, client_caller(request)?, Quorum::Required, gate)?)
    }

    /// Serves a request that is encrypted to the start key of this process. Encrypts the response
    /// and tags an error, so that the caller can tell both from the answers of an impostor.
    async fn serve_encrypted<F: Future<Output = Result<Vec<u8>, RequestError>>>(
        &self,
        method: Method,
        encrypted: &[u8],
        serve: impl FnOnce(Secret, Arc<StartKeys>) -> F,
    ) -> Result<Vec<u8>, RequestError> {
        let start_keys = self.0.start_keys();
        let (request, reply_key) = decrypt_request(method, encrypted, &start_keys.key).map_err(|_| {
            invalid("the request was encrypted to another process, or changed; read the start code again")
        })?;
        match serve(request, start_keys).await {
            Ok(response) => Ok(reply_key.encrypt(&Zeroizing::new(response), &mut SystemEntropy)),
            Err(error) => {
                // Clients take an error without a name for a broken connection.
                let name = error.name.unwrap_or(match error.kind {
                    ErrorKind::PermissionDenied => Exception::AccessDenied.name(),
                    _ => Exception::OutcomeUnknown.name(),
                });
                let message = error.message.replace(char::is_control, " ");
                let message = reply_key.tag_error(name, &message, &mut SystemEntropy);
                Err(RequestError { name: Some(name), message, ..error })
            }
        }
    }

    /// Serves `Unseal` or `Recover`, whose requests contain operator shares. Only a failed attempt
    /// counts towards the caller's rate limit.
    async fn serve_shares(
        &self,
        method: Method,
        caller: Caller,
        encrypted: &[u8],
    ) -> Result<Vec<u8>, RequestError> {
        let node = Arc::clone(&self.0);
        let submit = |text, start_keys| {
            run_to_completion(async move {
                let hosted = node.require_hosted()?;
                check_rate(&node, &node.throttles.unseal, &caller.principal)?;
                let shares = SubmittedShares::new(text, start_keys)?;
                let response = if method == Method::Recover {
                    // The shares authorize the call, so no role is checked for this action.
                    ProcedureCall::accept(&node, caller.clone(), Quorum::NotRequired, Gate::Bypass)?
                        .audited_as(AuditAction::Recover)
                        .run(AdminAction::RotateRoot, |procedure| {
                            Box::pin(async move { recover_with_shares(procedure, &shares).await })
                        })
                        .await?
                        .encode_to_vec()
                } else {
                    unseal_node(&node, &hosted, &caller, &shares).await?.encode_to_vec()
                };
                node.throttles.unseal.put_back(&caller.principal, Instant::now());
                Ok(response)
            })
        };
        self.serve_encrypted(method, encrypted, submit).await
    }
}

/// Identifies the caller, who must be a client. A node's certificate allows only reading the
/// status.
fn client_caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    let meta = CallMeta::of_any_age(request.metadata())?;
    Ok(caller_of(&client_of(request)?, &meta))
}

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl Cluster for ClusterApi {
    async fn prepare_init(
        &self,
        request: Request<PrepareInitRequest>,
    ) -> Result<Response<PrepareInitResponse>, Status> {
        let (caller, node) = (client_caller(&request)?, &self.0);
        let prepare = |plan: Secret, _| async move {
            let plan: InitPlan = decode_plan(&plan)?;
            if plan.principal != caller.principal {
                return Err(precondition(format!(
                    "{} sent this plan, and it came with the certificate of {}: another machine answers in place of this node",
                    plan.principal, caller.principal
                )));
            }
            Ok(prepare_init(node, &caller, &plan).await?.encode_to_vec())
        };
        let encrypted = self
            .serve_encrypted(Method::PrepareInit, &request.get_ref().encrypted, prepare)
            .await?;
        Ok(Response::new(PrepareInitResponse { encrypted }))
    }

    async fn commit_init(
        &self,
        request: Request<CommitInitRequest>,
    ) -> Result<Response<CommitInitResponse>, Status> {
        let (caller, node) = (client_caller(&request)?, Arc::clone(&self.0));
        let commit = |id: Secret, _| {
            run_to_completion(async move {
                commit_init(&node, &caller, id.expose()).await.map(|()| Vec::new())
            })
        };
        let encrypted =
            self.serve_encrypted(Method::CommitInit, &request.get_ref().encrypted, commit).await?;
        Ok(Response::new(CommitInitResponse { encrypted }))
    }

    async fn get_start_keys(
        &self,
        request: Request<GetStartKeysRequest>,
    ) -> Result<Response<GetStartKeysResponse>, Status> {
        client_caller(&request)?;
        let start_keys = self.0.start_keys();
        if start_keys.is_from_join_token {
            return Err(precondition(
                "this node is waiting to join with a join token; to use a start code instead, take `join_token` out of its configuration and start it again",
            ).into());
        }
        Ok(Response::new(GetStartKeysResponse {
            start_key: start_keys.key.public().as_bytes().to_vec(),
            enrolment_key: self.0.enrolment.public().as_bytes().to_vec(),
            encrypted_salt: start_keys.encrypted_salt.clone(),
        }))
    }

    async fn unseal(
        &self,
        request: Request<UnsealRequest>,
    ) -> Result<Response<UnsealResponse>, Status> {
        let caller = client_caller(&request)?;
        let encrypted =
            self.serve_shares(Method::Unseal, caller, &request.get_ref().encrypted).await?;
        Ok(Response::new(UnsealResponse { encrypted }))
    }

    async fn seal(&self, request: Request<SealRequest>) -> Result<Response<SealResponse>, Status> {
        let caller = client_caller(&request)?;
        let (node, hosted) = (Arc::clone(&self.0), self.0.require_hosted()?);
        run_to_completion(async move { seal_node(&node, &hosted, &caller).await }).await?;
        Ok(Response::new(SealResponse {}))
    }

    async fn change_seal(
        &self,
        request: Request<ChangeSealRequest>,
    ) -> Result<Response<ChangeSealResponse>, Status> {
        let call = self.accept(&request, Gate::Bypass)?;
        call.run_to_completion(AdminAction::ChangeSeal, |procedure| {
            Box::pin(async move { approve_seal(procedure, request.get_ref()).await })
        })
        .await?;
        Ok(Response::new(ChangeSealResponse {}))
    }

    async fn set_node_location(
        &self,
        request: Request<SetNodeLocationRequest>,
    ) -> Result<Response<SetNodeLocationResponse>, Status> {
        // Operators drain a node before its restart.
        let call = self.accept(&request, Gate::Bypass)?.audited_as(AuditAction::SetNodeLocation);
        let changed = call.run_to_completion(AdminAction::AddNodes, |procedure| {
            Box::pin(set_region(procedure, request.into_inner()))
        });
        Ok(respond_when_saved(&self.0, changed.await?).await)
    }

    async fn set_placement(
        &self,
        request: Request<SetPlacementRequest>,
    ) -> Result<Response<SetPlacementResponse>, Status> {
        let call = self.accept(&request, Gate::Bypass)?.audited_as(AuditAction::SetPlacement);
        let changed = call.run_to_completion(AdminAction::AddNodes, |procedure| {
            Box::pin(set_placement(procedure, request.into_inner()))
        });
        Ok(respond_when_saved(&self.0, changed.await?).await)
    }

    async fn prove_share(
        &self,
        request: Request<ProveShareRequest>,
    ) -> Result<Response<ProveShareResponse>, Status> {
        let call = self.accept(&request, Gate::Enter)?;
        let proving = call.run(AdminAction::ProveShare, |procedure| {
            Box::pin(prove_share(procedure, request.into_inner()))
        });
        let (proved, revision) = proving.await?;
        Ok(call.respond(proved, revision))
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let mut status = cluster_status(&self.0, request.get_ref().local_only).await;
        match request.extensions().get::<FurtherAccount>() {
            Some(FurtherAccount(account)) => {
                status = reduce_status(status, account);
                status.quotas = list_quotas(&self.0, Some(&account.id));
            }
            None => {
                let count = self.0.hosted().map(|hosted| count_further_accounts(&hosted));
                status.further_accounts = count.unwrap_or_default();
                status.quotas = list_quotas(&self.0, None);
                status.quotas.retain(|it| it.account_name.is_empty() || it.is_nearly_used);
            }
        }
        Ok(Response::new(status))
    }

    async fn add_nodes(
        &self,
        request: Request<AddNodesRequest>,
    ) -> Result<Response<AddNodesResponse>, Status> {
        let call = self.accept(&request, Gate::Enter)?;
        call.run_to_completion(AdminAction::AddNodes, |procedure| {
            Box::pin(async move { add_nodes(procedure, request.get_ref()).await })
        })
        .await?;
        let nodes = cluster_status(&self.0, false).await.nodes;
        Ok(respond_when_saved(&self.0, AddNodesResponse { nodes }).await)
    }

    async fn remove_node(
        &self,
        request: Request<RemoveNodeRequest>,
    ) -> Result<Response<RemoveNodeResponse>, Status> {
        let call = self.accept(&request, Gate::Enter)?;
        let removal = call.run_to_completion(AdminAction::RemoveNode, |procedure| {
            Box::pin(async move { remove_node(procedure, request.get_ref()).await })
        });
        let revoked_serials = removal.await?;
        Ok(respond_when_saved(&self.0, RemoveNodeResponse { revoked_serials }).await)
    }

    async fn rotate_root(
        &self,
        request: Request<RotateRootRequest>,
    ) -> Result<Response<RotateRootResponse>, Status> {
        let call = self.accept(&request, Gate::Enter)?;
        let rotated = call.run_to_completion(AdminAction::RotateRoot, |procedure| {
            Box::pin(rotate_root(procedure))
        });
        Ok(respond_when_saved(&self.0, rotated.await?).await)
    }

    async fn prepare_operator_shares(
        &self,
        request: Request<PrepareOperatorSharesRequest>,
    ) -> Result<Response<PrepareOperatorSharesResponse>, Status> {
        let (caller, node) = (client_caller(&request)?, &self.0);
        let prepare = |plan: Secret, _| async move {
            let call =
                ProcedureCall::accept(node, caller.clone(), Quorum::NotRequired, Gate::Enter)?;
            check_rate(node, &node.throttles.unseal, &caller.principal)?;
            let plan: OperatorSharesPlan = decode_plan(&plan)?;
            let prepared = call
                .run(AdminAction::DealOperatorShares, |procedure| {
                    Box::pin(async move { prepare_operator_shares(procedure, &plan).await })
                })
                .await?;
            node.throttles.unseal.put_back(&caller.principal, Instant::now());
            Ok(prepared.encode_to_vec())
        };
        let (method, request) = (Method::PrepareOperatorShares, request.get_ref());
        let encrypted = self.serve_encrypted(method, &request.encrypted, prepare).await?;
        Ok(Response::new(PrepareOperatorSharesResponse { encrypted }))
    }

    async fn commit_operator_shares(
        &self,
        request: Request<CommitOperatorSharesRequest>,
    ) -> Result<Response<CommitOperatorSharesResponse>, Status> {
        let (caller, node) = (client_caller(&request)?, Arc::clone(&self.0));
        let commit = |id: Secret, _| {
            run_to_completion(async move {
                // Inside the task, so that a drain waits for the new shares even after a disconnect.
                let call = ProcedureCall::accept(&node, caller, Quorum::NotRequired, Gate::Enter)?;
                let dealt = call.run(AdminAction::DealOperatorShares, |procedure| {
                    Box::pin(async move { commit_operator_shares(procedure, id.expose()).await })
                });
                Ok(dealt.await?.encode_to_vec())
            })
        };
        let (method, request) = (Method::CommitOperatorShares, request.get_ref());
        let encrypted = self.serve_encrypted(method, &request.encrypted, commit).await?;
        Ok(respond_when_saved(&self.0, CommitOperatorSharesResponse { encrypted }).await)
    }

    async fn recover(
        &self,
        request: Request<RecoverRequest>,
    ) -> Result<Response<RecoverResponse>, Status> {
        let caller = client_caller(&request)?;
        let encrypted =
            self.serve_shares(Method::Recover, caller, &request.get_ref().encrypted).await?;
        Ok(Response::new(RecoverResponse { encrypted }))
    }

    async fn admit_clients(
        &self,
        request: Request<AdmitClientsRequest>,
    ) -> Result<Response<AdmitClientsResponse>, Status> {
        let call = self.accept(&request, Gate::Bypass)?.audited_as(AuditAction::AdmitClients);
        let admitted =
            call.run(AdminAction::UndrainNode, |procedure| Box::pin(admit_clients(procedure)));
        Ok(respond_when_saved(&self.0, admitted.await?).await)
    }

    async fn exclude_node(
        &self,
        request: Request<ExcludeNodeRequest>,
    ) -> Result<Response<ExcludeNodeResponse>, Status> {
        let call = self.accept(&request, Gate::Enter)?;
        let name = request.into_inner().name;
        call.run(AdminAction::ExcludeNode, |procedure| {
            Box::pin(async move { exclude_node(procedure, &name).await })
        })
        .await?;
        Ok(respond_when_saved(&self.0, ExcludeNodeResponse {}).await)
    }

    async fn raise_feature_level(
        &self,
        request: Request<RaiseFeatureLevelRequest>,
    ) -> Result<Response<RaiseFeatureLevelResponse>, Status> {
        let call = self.accept(&request, Gate::Enter)?;
        let action = AdminAction::RaiseFeatureLevel;
        let RaiseFeatureLevelRequest { level, dry_run } = *request.get_ref();
        if dry_run {
            let changes =
                call.run(action, move |procedure| Box::pin(list_policy_changes(procedure, level)));
            return Ok(Response::new(changes.await?));
        }
        call.run(action, move |procedure| Box::pin(raise_feature_level(procedure, level))).await?;
        Ok(respond_when_saved(&self.0, RaiseFeatureLevelResponse::default()).await)
    }

    async fn drain_node(
        &self,
        request: Request<DrainNodeRequest>,
    ) -> Result<Response<DrainNodeResponse>, Status> {
        // A drained node must accept an undrain.
        let call = self.accept(&request, Gate::Bypass)?;
        let DrainNodeRequest { name, drained } = request.into_inner();
        let action = if drained { AdminAction::DrainNode } else { AdminAction::UndrainNode };
        call.run_to_completion(action, move |procedure| {
            Box::pin(async move { set_drained(procedure, &name, drained).await })
        })
        .await?;
        let spare_voters = cluster_status(&self.0, false).await.spare_voters;
        Ok(Response::new(DrainNodeResponse { spare_voters }))
    }

    async fn give_role(
        &self,
        request: Request<GiveRoleRequest>,
    ) -> Result<Response<GiveRoleResponse>, Status> {
        let meta = CallMeta::parse(request.metadata())?;
        let caller = caller_of(&client_of(&request)?, &meta);
        let executed = give_role(&self.0, &caller, request.into_inner()).await?;
        let mut response = Response::new(GiveRoleResponse {});
        put_outcome(
            response.metadata_mut(),
            &executed.domain,
            executed.revision,
            executed.is_unsaved,
        );
        Ok(response)
    }

    async fn rotate_domain_key(
        &self,
        request: Request<RotateDomainKeyRequest>,
    ) -> Result<Response<RotateDomainKeyResponse>, Status> {
        let meta = CallMeta::parse(request.metadata())?;
        let connection = client_of(&request)?;
        let request = from_message(request.into_inner())?;
        let executed =
            execute_request(&self.0, &caller_of(&connection, &meta), meta.age, request).await?;
        let mut response = Response::new(into_message(executed.response)?);
        put_outcome(
            response.metadata_mut(),
            &executed.domain,
            executed.revision,
            executed.is_unsaved,
        );
        Ok(response)
    }
}

fn decode_plan<T: Message + Default>(plan: &Secret) -> Result<T, RequestError> {
    T::decode(plan.expose()).map_err(|error| invalid(format!("the plan cannot be read: {error}")))
}
