//! The inputs of `conclave doctor`.

mod calendar;
mod policies;

use std::time::{Duration, Instant};

use conclave_analysis::health::{Baseline, Code, Problem, has_quorum, is_current};
use conclave_client::{Client, ClientError};
use conclave_proto::Exception;
use conclave_proto::v1::{AuditHeadRequest, StatusRequest, StatusResponse};
use tokio::task::JoinSet;

pub use self::calendar::{read_calendar, read_client_records};
pub use self::policies::{PolicyCheck, check_policies};

/// The timeout for the status of an open node. The node itself waits up to 2 s for the other nodes,
/// and up to 2 s for an earlier caller.
const OPEN_NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for a sealed node to answer, even if the search for an open node has used up the timeout.
const SEALED_NODE_TIME_MIN: Duration = Duration::from_secs(2);

/// The delay before the next endpoint is tried. A healthy cluster usually responds sooner.
const NEXT_ENDPOINT_AFTER: Duration = Duration::from_millis(150);

/// Replaces the error text of a node that has proved nothing, and may be an impostor.
const NO_STATUS: &str = "the node answers with an error; see the log on its machine";

/// Every valid certificate may ask for the status, so a denial is about the certificate.
const CERTIFICATE_REFUSED: &str = "the node refuses your client certificate, for example because it is revoked; `conclave key list` shows the reason";

/// The status, and whether the answering node has passed as open. For a client with a domain id,
/// such a node has proved the id. A sealed node is asked only if no open node responds.
pub async fn fetch_status(
    client: &Client,
    local_only: bool,
) -> Result<(StatusResponse, bool), ClientError> {
    let request = StatusRequest { local_only };
    let began = Instant::now();
    if let Some(status) = query_open_nodes(client, request).await {
        return Ok((status, true));
    }
    let explain = |name: &str, _: &str| {
        (name == Exception::AccessDenied.name()).then(|| CERTIFICATE_REFUSED.to_owned())
    };
    let left = client.timeout().saturating_sub(began.elapsed()).max(SEALED_NODE_TIME_MIN);
    let mut reply = client.with_timeout(left.min(client.timeout())).status(request).await;
    if let Err(ClientError::Unreachable { after, .. }) = &mut reply {
        *after = began.elapsed();
    }
    let status = reply.map_err(|error| error.keep_verified(explain, NO_STATUS))?.value;
    // The node may have been too slow for the first attempt, and must not pass for an impostor.
    if is_current(&status)
        && let Some(proven) = query_open_nodes(client, request).await
    {
        return Ok((proven, true));
    }
    Ok((status, false))
}

/// Returns the first response from a node with a quorum, or else the best other response. An
/// isolated node knows nothing about the majority, so its response is the last resort.
pub async fn query_open_nodes(client: &Client, request: StatusRequest) -> Option<StatusResponse> {
    let open = client.only_open().with_probe_timeout(OPEN_NODE_TIMEOUT);
    let endpoints = client.endpoints().take(if request.local_only { 1 } else { usize::MAX });
    let mut requests = JoinSet::new();
    for (position, endpoint) in (0..).zip(endpoints) {
        let node = open.at(endpoint).ok()?;
        requests.spawn(async move {
            tokio::time::sleep(NEXT_ENDPOINT_AFTER * position).await;
            node.status(request).await
        });
    }
    let mut responses = Vec::new();
    while let Some(reply) = requests.join_next().await {
        match reply {
            Ok(Ok(reply)) if is_current(&reply.value) => return Some(reply.value),
            Ok(Ok(reply)) => responses.push(reply.value),
            _ => {}
        }
    }
    responses.into_iter().min_by_key(|status| (!has_quorum(status), !status.initialized))
}

/// Checks that the audit log still begins with all earlier entries. Each write has an entry, so
/// the check also finds lost writes.
pub async fn check_history(
    baseline: &Baseline,
    client: &Client,
    status: &StatusResponse,
) -> Option<Problem> {
    let problem = compare_log(baseline, client, status).await?;
    // A log that continues the earlier one is of the same cluster, even under a new audit key.
    if status.audit_verifier_key != baseline.audit_verifier_key {
        let message =
            "the file is from another cluster, or this cluster was initialized again".to_owned();
        let next = "check the file and the endpoints";
        return Some(Problem::failure(Code::OtherCluster, "", message, next));
    }
    Some(problem)
}

async fn compare_log(
    baseline: &Baseline,
    client: &Client,
    status: &StatusResponse,
) -> Option<Problem> {
    let size = baseline.audit_size;
    let is_shorter = status.nodes.iter().all(|node| node.audit_size < size);
    if !is_shorter {
        match client.head(AuditHeadRequest { at_size: true, size }).await {
            Ok(reply) if hex::encode(&reply.value.hash) == baseline.audit_head => return None,
            Ok(_) => {}
            Err(error) => {
                let message = format!("cannot compare the audit log: {error}");
                let next = "open a majority of the nodes, and repeat the command";
                return Some(Problem::failure(Code::HistoryUnchecked, "", message, next));
            }
        }
    }
    let message =
        format!("the audit log does not begin with the {size} entries from before the change");
    let next = "unless you have restored a backup on purpose, keep all disks and run `conclave audit verify`";
    Some(Problem::failure(Code::HistoryLost, "", message, next))
}
