//! Finds a working connection for a link, among all endpoints of the other domain.

use std::sync::Arc;
use std::time::Duration;

use conclave_client::Endpoint;
use conclave_kms::links::LinkInfo;
use conclave_neighbour::Neighbour;
use conclave_pki::TlsMaterial;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::dial::{DialError, DialFailure, dial};
use super::steps::own_id;
use crate::config::link_tls::LinkTls;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::link_table::{ConnectionTerms, LinkConnection};

/// The head start of an endpoint over the next endpoint, so a silent node delays only briefly.
const HEAD_START: Duration = Duration::from_millis(500);

/// The result of [`connect`].
pub(super) struct Connected {
    pub(super) connection: Arc<LinkConnection>,
    /// Whether the connection has just exchanged its first greetings.
    pub(super) is_new: bool,
}

/// Reads the TLS files of the link `name`. `None`: the link uses the node's own certificate.
pub(super) async fn load_tls(node: &Node, name: &str) -> Result<Option<LinkTls>, String> {
    let (dir, name) = (node.config.links_dir.clone(), name.to_owned());
    let files = Neighbour::at("the link's TLS files in", &dir.join(&name));
    files.call(move || LinkTls::load(&dir, &name)).await.map_err(|error| error.to_string())?
}

/// Returns the link's connection, or opens a new connection.
pub(super) async fn connect(
    node: &Node,
    hosted: &HostedDomain,
    link: &LinkInfo,
    tls: Option<&LinkTls>,
) -> Result<Connected, DialError> {
    let approved_id = link.approved_id.filter(|_| !link.is_removed);
    let own = node.certificates.active();
    let identity = own.material.identity();
    let is_renewed = tls.is_none() && identity.is_from_issuing_ca();
    let terms = ConnectionTerms {
        own_id: own_id(hosted).map_err(|error| error.message)?,
        approved_id: approved_id.ok_or_else(|| link.reason.clone())?,
        tls_digest: tls.map(|tls| tls.digest),
        renewed_sha256: is_renewed.then(|| *identity.tbs_sha256()),
    };
    let slot = node.links.slot(&link.name);
    let _dialing = slot.dialing.lock().await;
    if let Some(connection) = slot.connection().filter(|it| it.terms == terms) {
        return Ok(Connected { connection, is_new: false });
    }
    slot.set_connection(None);
    let material = tls.map_or(&own.material, |tls| &tls.material);
    let connection = Arc::new(dial_any(node, hosted, link, terms, material).await?);
    slot.set_connection(Some(Arc::clone(&connection)));
    Ok(Connected { connection, is_new: true })
}

/// Tries the endpoints in order, and takes the first connection that works.
async fn dial_any(
    node: &Node,
    hosted: &HostedDomain,
    link: &LinkInfo,
    terms: ConnectionTerms,
    tls: &TlsMaterial,
) -> Result<LinkConnection, DialError> {
    let attempt = |(index, url): (usize, String)| async move {
        let dialled = match url.parse::<Endpoint>() {
            Ok(endpoint) => dial(node, hosted, (&link.name, terms), tls, endpoint).await,
            Err(error) => Err(error.to_string().into()),
        };
        dialled.map_err(|error| (index, url, error))
    };
    let mut waiting = link.endpoints.clone().into_iter().enumerate();
    let (mut attempts, mut failures) = (FuturesUnordered::new(), Vec::new());
    loop {
        attempts.extend(waiting.next().map(attempt));
        match tokio::time::timeout(HEAD_START, attempts.next()).await {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(failure))) => failures.push(failure),
            Ok(None) => return Err(describe_failures(failures)),
            Err(_) => {}
        }
    }
}

/// Names each distinct reason once, with its first endpoint. A node that has answered comes first,
/// because a dead node beside it is not the cause.
fn describe_failures(mut failures: Vec<(usize, String, DialError)>) -> DialError {
    failures.sort_by_key(|(index, _, error)| (error.kind, *index));
    failures.dedup_by(|later, first| later.2.reason == first.2.reason);
    let kind = failures.first().map_or(DialFailure::Other, |(_, _, error)| error.kind);
    let lines: Vec<_> =
        failures.iter().map(|(_, url, error)| format!("{url}: {}", error.reason)).collect();
    DialError { kind, reason: lines.join(". ") }
}
