//! The scope of each route that does not go through the table of operations.
//!
//! The listeners ask here before they call a handler. A route without a row is closed to further
//! accounts, and a test requires a row for each gRPC method. A sealed node cannot read the accounts,
//! so it treats all certificates alike.

use std::sync::Arc;

use conclave_api::caller::CallMeta;
use conclave_api::error::{ErrorKind, RequestError};
use conclave_audit::action::AuditAction;
use conclave_kms::{Caller, Scope};
use conclave_proto::Exception;
use conclave_proto::record::Account;
use http::request::Parts;
use tonic::metadata::MetadataMap;

use crate::execute::accounts::{find_further_account, has_further_accounts};
use crate::execute::rate_limit::check_rate;
use crate::execute::restriction::take_ration;
use crate::execute::system_events::record_denial;
use crate::node::Node;

/// Who may call a route.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RouteScope {
    /// Every account gets the same answer.
    Common,
    /// The handler limits the answer or the effect to the caller's account.
    Account,
    /// Only the first account. A denial is audited if the route has an action.
    Domain(Option<AuditAction>),
}

/// The account of a caller outside the first account, in the extensions of a request.
#[derive(Clone)]
pub(super) struct FurtherAccount(pub(super) Arc<Account>);

/// Refuses a further account's call of a route of the domain, and otherwise adds
/// [`FurtherAccount`] to the call. `quota_name` pays for a denial.
pub(super) async fn check_scope(
    node: &Node,
    head: &mut Parts,
    quota_name: &str,
    identify: impl FnOnce(&CallMeta) -> Caller,
) -> Result<(), RequestError> {
    let scope = find_scope(head.uri.path()).unwrap_or(RouteScope::Domain(None));
    let hosted = node.hosted().filter(|it| scope != RouteScope::Common && has_further_accounts(it));
    let Some(hosted) = hosted else { return Ok(()) };
    let meta = CallMeta::of_any_age(&MetadataMap::from_headers(head.headers.clone()));
    let caller = identify(&meta.unwrap_or_else(|_| CallMeta::unknown()));
    let account = match find_further_account(&hosted, &caller) {
        Ok(Some(account)) => account,
        // The caller may be of any account. The status of another node still has this one's findings.
        Err(error) if hosted.is_open() => return Err(error),
        Ok(None) | Err(_) => return Ok(()),
    };
    let RouteScope::Domain(action) = scope else {
        head.extensions.insert(FurtherAccount(account));
        return Ok(());
    };
    let name = Exception::AccessDenied.name();
    let denial = RequestError::named(ErrorKind::PermissionDenied, name, Scope::DOMAIN_ONLY);
    if let Some(action) = action {
        check_rate(node, &node.throttles.requests, quota_name)?;
        let hosted = node.require_quorum()?;
        take_ration(&hosted, &node.request_counters, &caller)?;
        record_denial(&hosted, &caller, action.name(), &denial).await?;
    }
    Err(denial)
}

fn find_scope(path: &str) -> Option<RouteScope> {
    use AuditAction as A;
    let audited = |action| RouteScope::Domain(Some(action));
    Some(match path.strip_prefix("/conclave.v1.").unwrap_or(path) {
        "/healthz" | "/health" | "/readyz" | "/ready" => RouteScope::Common,
        "/grpc.health.v1.Health/Check" | "/grpc.health.v1.Health/Watch" => RouteScope::Common,

        "Cluster/Status" | "Audit/Head" | "Audit/List" => RouteScope::Account,
        // The operators approve a role for one principal, and the role acts in its account.
        "Cluster/GiveRole" => RouteScope::Account,

        // The counters show the use of all accounts.
        "/metrics" => RouteScope::Domain(None),
        "Cluster/GetStartKeys" | "Standby/ListFences" => RouteScope::Domain(None),
        "/conclave.link.v1.Links/Greet"
        | "/conclave.link.v1.Links/SyncKey"
        | "/conclave.link.v1.Links/CheckKey" => RouteScope::Domain(None),

        "Cluster/PrepareInit" | "Cluster/CommitInit" => audited(A::Init),
        "Cluster/Unseal" => audited(A::Unseal),
        "Cluster/Seal" => audited(A::SealNode),
        "Cluster/ChangeSeal" => audited(A::ChangeSeal),
        "Cluster/ProveShare" => audited(A::ProveShare),
        "Cluster/AddNodes" => audited(A::AddNodes),
        "Cluster/RemoveNode" => audited(A::RemoveNode),
        "Cluster/RotateRoot" => audited(A::RotateRoot),
        "Cluster/PrepareOperatorShares" | "Cluster/CommitOperatorShares" => {
            audited(A::DealOperatorShares)
        }
        "Cluster/Recover" => audited(A::Recover),
        "Cluster/AdmitClients" => audited(A::AdmitClients),
        "Cluster/ExcludeNode" => audited(A::ExcludeNode),
        "Cluster/SetNodeLocation" => audited(A::SetNodeLocation),
        "Cluster/SetPlacement" => audited(A::SetPlacement),
        "Cluster/DrainNode" => audited(A::DrainNode),
        "Cluster/RaiseFeatureLevel" => audited(A::RaiseFeatureLevel),
        "Cluster/RotateDomainKey" => audited(A::RotateDomainKey),
        "Audit/Export" => audited(A::ExportAudit),
        "Audit/Archive" => audited(A::ArchiveAudit),
        "Backup/Create" | "Backup/ReadSegment" | "Backup/Record" | "Backup/ImportKeys" => {
            audited(A::CreateBackup)
        }
        "Drills/StartDrill"
        | "Drills/StartRestoreDrill"
        | "Drills/AbortDrill"
        | "Drills/FinishDrill"
        | "Drills/ListDrills" => audited(A::RunDrill),
        "Standby/Resume" => audited(A::ResumeStandby),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// Each request of these services is a decision, which checks the scope of its action.
    const DECIDED_SERVICES: [&str; 3] = ["Kms", "Aws", "Sts"];

    #[test]
    fn every_method_of_the_clients_listeners_has_a_scope() {
        let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto");
        let mut paths = Vec::new();
        for package in ["conclave.v1", "conclave.link.v1"] {
            for file in fs::read_dir(protos.join(package.replace('.', "/"))).unwrap() {
                let text = fs::read_to_string(file.unwrap().path()).unwrap();
                let mut service = "";
                for line in text.lines() {
                    match line.trim_start().split([' ', '(']).collect::<Vec<_>>()[..] {
                        ["service", name, ..] => service = name,
                        ["rpc", method, ..] if !DECIDED_SERVICES.contains(&service) => {
                            paths.push(format!("/{package}.{service}/{method}"));
                        }
                        _ => {}
                    }
                }
            }
        }
        assert!(paths.len() >= 39, "{paths:?}");
        paths.retain(|path| find_scope(path).is_none());
        assert_eq!(paths, [""; 0], "these methods need a row");
    }
}
