//! The side of the callee: admits a connection by the caller's proof, and answers its calls.
//!
//! The proof comes before the first HTTP byte. So a stranger with a valid certificate gets no
//! message parsed, and causes neither an audit entry nor a line in the log.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use conclave_api::error::{RequestError, invalid, permission_denied, unavailable};
use conclave_kms::links::{LinkPeer, LinkRefusal, check_response, sync_response};
use conclave_kms::{Caller, Refusal, Request, Response};
use conclave_pki::RegionName;
use conclave_pki::domain::{EXPORTER_LABEL, UnverifiedProof, link_message};
use conclave_proto::link::{
    CheckKeyRequest, CheckKeyResponse, GreetRequest, GreetResponse, Sender, SyncKeyRequest,
    SyncKeyResponse,
};
use conclave_seal::DomainId;
use conclave_transport::Connection;
use prost::Message;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::steps::{
    check_identity, check_usable, commit_step, find_link, hear_greeting, link_caller, own_greeting,
    own_id, refused,
};
use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::hosted::HostedDomain;
use crate::node::Node;

/// The result of the caller's proof. The calls of a refused caller get the reason.
pub(crate) type Admission = Result<Arc<ProvenCaller>, RequestError>;

/// An open node of a linked domain, at the other end of an incoming connection.
pub(crate) struct ProvenCaller {
    peer: LinkPeer,
    sender: Sender,
    /// The newest id in the proof that we have sent on this connection.
    own_id: DomainId,
}

/// Reads and checks the caller's proof: a length of two bytes, and a [`Sender`].
pub(crate) async fn admit_caller(
    node: &Node,
    stream: &mut TlsStream<TcpStream>,
) -> io::Result<Admission> {
    let TlsStream::Server(server) = &*stream else { return Err(io::Error::other("no listener")) };
    let exporter = server.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, None);
    let exporter = exporter.map_err(io::Error::other)?;
    let open = node.require_hosted().and_then(|hosted| Ok((own_id(&hosted)?, hosted)));
    let mut frame = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut frame).await?;
    Ok(open.and_then(|(own_id, hosted)| {
        let sender = Sender::decode(&frame[..]).map_err(|_| malformed())?;
        let peer = authenticate(&hosted, &sender, &exporter)?;
        Ok(Arc::new(ProvenCaller { peer, sender, own_id }))
    }))
}

fn authenticate(
    hosted: &HostedDomain,
    sender: &Sender,
    exporter: &[u8; 32],
) -> Result<LinkPeer, RequestError> {
    let name = sender.name.parse::<RegionName>().map_err(|_| malformed())?.to_string();
    let proof = UnverifiedProof::parse(&sender.proof).map_err(|_| malformed())?;
    let peer = LinkPeer { name, ids: proof.claimed_ids(), recovery_ms: sender.recovery_ms };
    // First, so that a stranger cannot make us verify a long chain of its own keys.
    check_identity(hosted, &peer)?;
    let verified = proof.verify(&link_message(exporter, hosted.domain_id()));
    verified.map_err(|error| permission_denied(error.to_string()))?;
    Ok(peer)
}

fn malformed() -> RequestError {
    refused(LinkRefusal::Malformed { part: "proof" })
}

impl ProvenCaller {
    /// Whether the connection may stay open.
    pub(crate) fn is_current(&self, node: &Node) -> bool {
        node.hosted().is_some_and(|hosted| self.check_current(&hosted).is_ok())
    }

    pub(crate) async fn greet(
        &self,
        node: &Node,
        connection: &Connection,
        request: GreetRequest,
    ) -> Result<GreetResponse, RequestError> {
        let (hosted, _request_guard) = (node.require_quorum()?, node.gate.enter()?);
        // An old greeting would undo a newer one in the other domain.
        read_barrier(&hosted, Instant::now() + COMMIT_TIMEOUT).await?;
        self.check_request(&hosted, request.sender.as_ref())?;
        let greeting = request.greeting.ok_or_else(|| invalid("the request lacks a greeting"))?;
        hear_greeting(node, &hosted, &self.caller(connection), &self.peer, &greeting).await?;
        Ok(GreetResponse { greeting: Some(own_greeting(&hosted, &self.peer.name)?) })
    }

    pub(crate) async fn sync_key(
        &self,
        node: &Node,
        connection: &Connection,
        mut request: SyncKeyRequest,
    ) -> Result<SyncKeyResponse, RequestError> {
        let sender = request.sender.take();
        let parse = |peer| Request::receive_key(peer, request);
        self.commit(node, connection, sender, parse).await.map(sync_response)
    }

    pub(crate) async fn check_key(
        &self,
        node: &Node,
        connection: &Connection,
        mut request: CheckKeyRequest,
    ) -> Result<CheckKeyResponse, RequestError> {
        let sender = request.sender.take();
        let parse = |peer| Request::check_key(peer, request);
        self.commit(node, connection, sender, parse).await.map(check_response)
    }

    /// Parses and commits a message about a key, if keys may pass the link.
    async fn commit(
        &self,
        node: &Node,
        connection: &Connection,
        sender: Option<Sender>,
        parse: impl FnOnce(LinkPeer) -> Result<Request, Refusal>,
    ) -> Result<Result<Response, Refusal>, RequestError> {
        let (hosted, _request_guard) = (node.require_quorum()?, node.gate.enter()?);
        self.check_request(&hosted, sender.as_ref())?;
        check_usable(&find_link(&hosted, &self.peer.name)?, &self.peer)?;
        match parse(self.peer.clone()) {
            Ok(step) => commit_step(node, &hosted, &self.caller(connection), &step).await,
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    fn check_request(
        &self,
        hosted: &HostedDomain,
        sender: Option<&Sender>,
    ) -> Result<(), RequestError> {
        if sender != Some(&self.sender) {
            return Err(permission_denied("the request lacks the proof of its connection"));
        }
        self.check_current(hosted)
    }

    fn check_current(&self, hosted: &HostedDomain) -> Result<(), RequestError> {
        // The caller learns of a new identity key only from the proof of a new connection.
        if own_id(hosted)? != self.own_id {
            return Err(unavailable("this domain has a new domain id; connect again"));
        }
        check_identity(hosted, &self.peer)
    }

    fn caller(&self, connection: &Connection) -> Caller {
        Caller {
            certificate_serial: connection.identity.serial().to_owned(),
            source_address: connection.remote.to_string(),
            proxy_address: connection.remote.proxy,
            ..link_caller(&self.peer.name)
        }
    }
}
