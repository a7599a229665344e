//! Finds the address at which this machine reaches each node.
//!
//! A failover drill calls every node directly. The advertised API addresses may not work from here,
//! as outside a Kubernetes cluster. A tunnel to the node among the command's endpoints then takes
//! the place of its address.

use std::time::Duration;

use conclave_client::{Client, Endpoint};
use conclave_proto::v1::{NodeStatus, StatusRequest, StatusResponse};
use futures::future::join_all;

use crate::app::App;
use crate::error::CliError;
use crate::output::printable;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A voter, and the address at which the drill calls it.
pub(super) struct Route {
    pub(super) node: String,
    pub(super) endpoint: Endpoint,
}

/// Returns a route to each voter in `status`. `client` has the command's endpoints.
///
/// # Errors
/// If an open voter answers neither at its advertised address nor at one of the endpoints.
pub(super) async fn find_routes(
    app: &App,
    client: &Client,
    status: &StatusResponse,
) -> Result<Vec<Route>, CliError> {
    let voters: Vec<_> = status.nodes.iter().filter(|node| node.is_voter()).collect();
    let advertised = voters.iter().map(|node| node.api.parse());
    let advertised = advertised.collect::<Result<Vec<Endpoint>, _>>()?;
    let problems = voters.iter().zip(&advertised);
    let problems = problems.map(|(node, endpoint)| find_problem(app, status, node, endpoint));
    let problems = join_all(problems).await;
    let tunnels = match problems.iter().any(Option::is_some) {
        true => identify_endpoints(app, client, status).await,
        false => Vec::new(),
    };

    let mut routes = Vec::new();
    let mut missing = String::new();
    for ((node, endpoint), problem) in voters.into_iter().zip(advertised).zip(problems) {
        let node = node.id.clone();
        match (problem, tunnels.iter().find(|tunnel| tunnel.node == node)) {
            (None, _) => routes.push(Route { node, endpoint }),
            (Some(_), Some(tunnel)) => {
                let note = format!("Calling {node} at {} in place of {endpoint}.", tunnel.endpoint);
                app.print_warning(&printable(&note));
                routes.push(Route { node, endpoint: tunnel.endpoint.clone() });
            }
            (Some(problem), None) => {
                missing += "\n- ";
                missing += &printable(&format!("{node}: {problem}"));
            }
        }
    }
    match missing.is_empty() {
        true => Ok(routes),
        false => Err(CliError::NotDone(format!(
            "a drill calls every node directly, and this machine cannot reach these nodes, so no drill began:{missing}\n\
             Run the drill where the advertised addresses work, or add a tunnel to each of these nodes to CONCLAVE_ENDPOINTS or --endpoints, such as one `kubectl port-forward` for each pod"
        ))),
    }
}

/// Why `endpoint` does not lead to `node`. A node that is not open is left to the preflight, which
/// blocks the drill.
async fn find_problem(
    app: &App,
    status: &StatusResponse,
    node: &NodeStatus,
    endpoint: &Endpoint,
) -> Option<String> {
    if !node.is_open() {
        return None;
    }
    let name = async { identify(&asking_client(app, endpoint)?.at_first(), status).await };
    match name.await {
        Ok(name) if name == node.id => None,
        Ok(name) => Some(format!("{endpoint} leads to {name}")),
        Err(error) => Some(error.to_string()),
    }
}

/// The nodes that answer at the endpoints of `client`. These calls are retried, because a tunnel to
/// a restarted node may reconnect only after a failed call.
async fn identify_endpoints(app: &App, client: &Client, status: &StatusResponse) -> Vec<Route> {
    let routes = client.endpoints().map(|endpoint| async move {
        let node = identify(&asking_client(app, endpoint).ok()?, status).await.ok()?;
        Some(Route { node, endpoint: endpoint.clone() })
    });
    join_all(routes).await.into_iter().flatten().collect()
}

/// The name of the node that answers `client`. The node must be in the domain of `status`.
async fn identify(client: &Client, status: &StatusResponse) -> Result<String, CliError> {
    let reply = client.status(StatusRequest { local_only: true }).await?;
    if reply.value.domain_id != status.domain_id {
        let endpoint = reply.endpoint;
        return Err(CliError::NotDone(format!("{endpoint} leads to no node of this domain")));
    }
    let node = reply.value.nodes.into_iter().next().ok_or(CliError::Protocol("no node"))?;
    Ok(node.id)
}

fn asking_client(app: &App, endpoint: &Endpoint) -> Result<Client, CliError> {
    let client = app.client_for(vec![endpoint.clone()])?.on_retryable_failure(|_| {});
    Ok(client.only_open().with_probe_timeout(ANSWER_TIMEOUT))
}
