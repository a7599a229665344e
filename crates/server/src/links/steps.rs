//! The lookups and commits that the caller and the callee share.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_kms::links::{self, LinkInfo, LinkPeer, LinkRefusal};
use conclave_kms::{Caller, Refusal, Request, Response};
use conclave_proto::link::Greeting;
use conclave_seal::DomainId;

use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::execute::decide::look_up;
use crate::execute::request::commit_request;
use crate::hosted::HostedDomain;
use crate::node::Node;

/// The other domain refuses a longer list.
const ENDPOINTS_MAX: usize = 16;

/// The caller in the audit entries of the link `name`.
pub(super) fn link_caller(name: &str) -> Caller {
    Caller { principal: format!("link/{name}"), ..Caller::node(name) }
}

/// Commits a step, and waits until the next lookup sees the step.
pub(super) async fn commit_step(
    node: &Node,
    hosted: &HostedDomain,
    caller: &Caller,
    step: &Request,
) -> Result<Result<Response, Refusal>, RequestError> {
    let counters = &node.request_counters;
    let done = commit_request(hosted, counters, caller, Duration::ZERO, step, None).await?;
    wait_applied(hosted, done.revision.log_index.0, Instant::now() + COMMIT_TIMEOUT).await?;
    Ok(done.reply)
}

pub(super) fn find_link(hosted: &HostedDomain, name: &str) -> Result<LinkInfo, RequestError> {
    let link = look_up(hosted, links::read_links)?.into_iter().find(|link| link.name == name);
    link.ok_or_else(|| LinkRefusal::UnknownLink { name: name.to_owned() }).map_err(refused)
}

/// Our newest domain id.
pub(super) fn own_id(hosted: &HostedDomain) -> Result<DomainId, RequestError> {
    let id = hosted.with_keyring(|keyring| Some(keyring?.identity_key().keys().domain()));
    id.ok_or_else(|| unavailable("this node is sealed"))
}

/// Checks that a link knows the identity of `peer`, whatever the link's state. Commits nothing.
pub(super) fn check_identity(hosted: &HostedDomain, peer: &LinkPeer) -> Result<(), RequestError> {
    Ok(look_up(hosted, |ctx| links::check_peer_identity(ctx, peer))??)
}

/// Checks that keys may pass between us and `peer`, so that a step that must fail leaves no audit
/// entry. Each step checks again, with guards.
pub(super) fn check_usable(link: &LinkInfo, peer: &LinkPeer) -> Result<(), RequestError> {
    let name = || link.name.clone();
    if !link.is_usable {
        return Err(refused(LinkRefusal::NotActive { name: name(), reason: link.reason.clone() }));
    }
    match link.approved_id.as_ref() == peer.ids.last() {
        true => Ok(()),
        false => Err(refused(LinkRefusal::WrongIdentity { name: name() })),
    }
}

/// Our greeting for the domain `name`.
pub(super) fn own_greeting(hosted: &HostedDomain, name: &str) -> Result<Greeting, RequestError> {
    let greeting = look_up(hosted, |ctx| links::own_greeting(ctx, name))?;
    let roster = hosted.roster()?;
    let voters = roster.voters().iter().take(ENDPOINTS_MAX);
    let endpoints = voters.map(|member| format!("https://{}", member.api)).collect();
    Ok(Greeting { endpoints, recovery_ms: hosted.recovery_ms()?, ..greeting })
}

/// Checks the greeting of `peer`, and commits its news.
pub(super) async fn hear_greeting(
    node: &Node,
    hosted: &HostedDomain,
    caller: &Caller,
    peer: &LinkPeer,
    greeting: &Greeting,
) -> Result<(), RequestError> {
    if let Some(update) = look_up(hosted, |ctx| links::receive_greeting(ctx, peer, greeting))?? {
        commit_step(node, hosted, caller, &update).await??;
    }
    Ok(())
}

pub(super) fn refused(refusal: LinkRefusal) -> RequestError {
    Refusal::from(refusal).into()
}
