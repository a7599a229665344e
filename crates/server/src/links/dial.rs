//! Opens one connection to a linked domain: TLS, both proofs, and the first greeting.
//!
//! An error is a reason for operators. The reason becomes a finding, which every client can read.

use std::io;
use std::time::{Duration, Instant};

use conclave_client::{ConnectError, Endpoint, ProofStream, connect_for_proof};
use conclave_kms::links::LinkPeer;
use conclave_pki::domain::{LINK_ALPN, UnverifiedProof, link_message, proof_message};
use conclave_pki::{TlsMaterial, api_client_config};
use conclave_proto::link::links_client::LinksClient;
use conclave_proto::link::{GreetRequest, Greeting, Sender};
use conclave_transport::{IsolatableStream, lazy_channel, wait_while_isolated};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::AsyncWriteExt;
use tonic::{Response, Status};

use super::MESSAGE_BYTES_MAX;
use super::steps::{check_identity, hear_greeting, link_caller, own_greeting};
use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::link_table::{ConnectionTerms, LinkConnection};

/// Longer than a commit in the other domain. HTTP/2 pings notice a dead node earlier.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The characters that a reason keeps of a text from the other side.
const FOREIGN_CHARS_MAX: usize = 240;

/// Why no connection was opened.
pub(super) struct DialError {
    pub(super) kind: DialFailure,
    /// For operators.
    pub(super) reason: String,
}

/// The kinds of failure, the most telling first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DialFailure {
    /// The node claims another domain id than the link has.
    OtherId,
    Other,
    /// No node has answered.
    Silent,
}

impl From<String> for DialError {
    fn from(reason: String) -> Self {
        Self { kind: DialFailure::Other, reason }
    }
}

impl From<&str> for DialError {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

/// Connects to `endpoint` for the link `name`.
pub(super) async fn dial(
    node: &Node,
    hosted: &HostedDomain,
    (name, terms): (&str, ConnectionTerms),
    tls: &TlsMaterial,
    endpoint: Endpoint,
) -> Result<LinkConnection, DialError> {
    wait_while_isolated().await;
    let config = api_client_config(tls).map_err(|error| error.to_string())?;
    let opened = connect_for_proof(&endpoint, config, LINK_ALPN).await;
    let ProofStream { mut stream, exporter, proof } =
        opened.map_err(|error| explain(&error, name, terms))?;
    let proof = proof.ok_or("this version has no links; upgrade the other domain")?;
    let peer = authenticate(hosted, name, terms, &proof, &exporter)?;

    let message = link_message(&exporter, peer.ids[0]);
    let proof = hosted.with_keyring(|keyring| Some(keyring?.identity_key().sign(&message)));
    let proof = proof.ok_or("this node is sealed")?;
    let recovery_ms = hosted.recovery_ms().map_err(|_| "this node cannot read its members")?;
    let sender = Sender { name: hosted.domain_name(), proof, recovery_ms };
    let encoded = sender.encode_to_vec();
    let len = u16::try_from(encoded.len()).expect("a proof has at most 255 keys of 96 bytes");
    let frame = [&len.to_be_bytes()[..], &encoded].concat();
    stream.write_all(&frame).await.map_err(|error| error.to_string())?;

    // Another connection could end at another node, so the channel gets only this stream.
    let stream = Mutex::new(Some(IsolatableStream::new(stream, false)));
    let take_stream = move || {
        let stream = stream.lock().take();
        std::future::ready(stream.ok_or_else(|| io::Error::other("the connection has ended")))
    };
    let url = endpoint.to_string();
    let channel = lazy_channel(url.trim_start_matches("https://"), take_stream);
    let client = LinksClient::new(channel.map_err(|error| error.to_string())?)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    let opened = Instant::now();
    let mut connection = LinkConnection { client, endpoint, peer, sender, terms, opened };
    let greeting = send_greeting(hosted, &connection).await?;
    connection.peer.recovery_ms = greeting.recovery_ms;
    take_greeting(node, hosted, &connection, &greeting).await?;
    Ok(connection)
}

/// Exchanges greetings on an open connection.
pub(super) async fn greet(
    node: &Node,
    hosted: &HostedDomain,
    connection: &LinkConnection,
) -> Result<(), String> {
    check_identity(hosted, &connection.peer).map_err(|error| error.message)?;
    let greeting = send_greeting(hosted, connection).await?;
    take_greeting(node, hosted, connection, &greeting).await
}

/// Waits for the response to a call.
pub(super) async fn call<T>(
    response: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    conclave_transport::call(CALL_TIMEOUT, response).await.map_err(|error| {
        let cause = if error.is_from_peer { "refused" } else { "the connection has failed" };
        format!("{cause}: {}", foreign_text(&error.message))
    })
}

/// Verifies the callee's whole chain. The result has at least one id.
fn authenticate(
    hosted: &HostedDomain,
    name: &str,
    terms: ConnectionTerms,
    proof: &[u8],
    exporter: &[u8; 32],
) -> Result<LinkPeer, DialError> {
    let proof = UnverifiedProof::parse(proof).map_err(|error| error.to_string())?;
    let (ids, approved) = (proof.claimed_ids(), terms.approved_id);
    if let Some(found) = ids.last().filter(|_| !ids.contains(&approved)) {
        let reason = format!(
            "the node claims the domain id {found}, but the link has {approved}; check the \
             endpoint, ask the operators of {name} for their id, and run `conclave link add {name}`"
        );
        return Err(DialError { kind: DialFailure::OtherId, reason });
    }
    proof.verify(&proof_message(exporter)).map_err(|error| error.to_string())?;
    // The first greeting brings the recovery time.
    let peer = LinkPeer { name: name.to_owned(), ids, recovery_ms: u64::MAX };
    check_identity(hosted, &peer).map_err(|error| error.message)?;
    Ok(peer)
}

async fn send_greeting(
    hosted: &HostedDomain,
    connection: &LinkConnection,
) -> Result<Greeting, String> {
    // An old greeting would undo a newer one in the other domain.
    read_barrier(hosted, Instant::now() + COMMIT_TIMEOUT).await.map_err(|error| error.message)?;
    let greeting = own_greeting(hosted, &connection.peer.name).map_err(|error| error.message)?;
    let request =
        GreetRequest { sender: Some(connection.sender.clone()), greeting: Some(greeting) };
    Ok(call(connection.client.clone().greet(request)).await?.greeting.unwrap_or_default())
}

async fn take_greeting(
    node: &Node,
    hosted: &HostedDomain,
    connection: &LinkConnection,
    greeting: &Greeting,
) -> Result<(), String> {
    let peer = &connection.peer;
    let heard = hear_greeting(node, hosted, &link_caller(&peer.name), peer, greeting).await;
    heard.map_err(|error| foreign_text(&error.message))
}

/// The client's advice on certificates does not fit a link.
fn explain(error: &ConnectError, name: &str, terms: ConnectionTerms) -> DialError {
    let (ConnectError::Tls(cause) | ConnectError::Refused(cause)) = error else {
        return DialError { kind: DialFailure::Silent, reason: error.to_string() };
    };
    let cause = foreign_text(cause.split(';').next().unwrap_or_default());
    let reason = match terms.tls_digest {
        Some(_) => format!(
            "TLS was refused ({cause}); check the host name, and that links/{name}/ has files \
             from the CA of {name}"
        ),
        None => format!(
            "TLS with this node's own certificate was refused ({cause}); put ca.pem, client.pem \
             and client.key from the CA of {name} into links/{name}/ on every node"
        ),
    };
    reason.into()
}

/// Shortens a text from the other side, and makes the text safe for a terminal.
fn foreign_text(text: &str) -> String {
    let shown = |it: char| if it == ' ' || it.is_ascii_graphic() || it == '…' { it } else { '?' };
    text.chars().take(FOREIGN_CHARS_MAX).map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_text_is_short_and_has_no_control_characters() {
        assert_eq!(foreign_text("a\u{1b}[2J\n\u{202e}b"), "a?[2J??b");
        assert_eq!(foreign_text(&"ä".repeat(10_000)).len(), FOREIGN_CHARS_MAX);
    }
}
