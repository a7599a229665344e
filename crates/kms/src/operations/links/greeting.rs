//! The greetings that linked domains exchange. Only a greeting with news is committed.

use conclave_proto::link::Greeting;
use conclave_proto::record;

use super::common::{describe_link, put_link};
use crate::engine::context::RequestContext;
use crate::engine::request::{Request, RequestKind};
use crate::model::replication::{Link, LinkPeer, LinkState, borders_of};
use crate::operations::prelude::*;
use crate::operations::replication::start_pass;

#[derive(Debug)]
struct UpdateLink {
    peer: LinkPeer,
    greeting: Greeting,
}

/// Our greeting for the domain `name`. The server adds the endpoints and the recovery time.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn own_greeting(ctx: &mut RequestContext<'_>, name: &str) -> Result<Greeting, DecideError> {
    let mut txn = TxnBuilder::new(ctx);
    let link = txn.reads.link(name)?;
    Ok(Greeting {
        name: txn.domain.name.clone(),
        account: txn.domain.account.clone(),
        regions: txn.reads.allowed_regions()?.into_iter().collect(),
        rules: borders_of(txn.reads.residency()?.iter()),
        active: link.as_ref().is_some_and(|link| link.state == LinkState::Active),
        changed_ms: link.map_or(0, |link| link.stored.changed_ms),
        ..Default::default()
    })
}

/// Checks that the authenticated `peer` is the domain behind one of our links, in any state.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn check_peer_identity(
    ctx: &mut RequestContext<'_>,
    peer: &LinkPeer,
) -> Result<Result<(), Refusal>, DecideError> {
    let mut txn = TxnBuilder::new(ctx);
    let checked = match txn.reads.link(&peer.name)? {
        Some(link) => link.check_identity(peer).map(drop),
        None => Err(LinkRefusal::NoLink { own: txn.domain.name.clone(), name: peer.name.clone() }),
    };
    Ok(checked.map_err(Refusal::from))
}

/// Checks the greeting of the authenticated `peer`, and returns the request to commit, if any. After
/// a refusal, the peer must not get our greeting.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn receive_greeting(
    ctx: &mut RequestContext<'_>,
    peer: &LinkPeer,
    greeting: &Greeting,
) -> Result<Result<Option<Request>, Refusal>, DecideError> {
    let update = UpdateLink { peer: peer.clone(), greeting: greeting.clone() };
    let mut txn = TxnBuilder::new(ctx);
    let link = txn.reads.link(&peer.name)?;
    Ok(match update.next_record(txn.domain, link) {
        Ok((old, next)) if old.stored == next => Ok(None),
        Ok(_) => Ok(Some(Request::internal(RequestKind::Linked(Box::new(update))))),
        Err(refusal) => Err(refusal.into()),
    })
}

impl UpdateLink {
    fn next_record(
        &self,
        own: &DomainInfo,
        link: Option<Link>,
    ) -> Result<(Link, record::Link), LinkRefusal> {
        let unknown =
            || LinkRefusal::NoLink { own: own.name.clone(), name: self.peer.name.clone() };
        let link = link.ok_or_else(unknown)?;
        let next = link.after_greeting(own, &self.peer, &self.greeting)?;
        Ok((link, next))
    }
}

impl Operation for UpdateLink {
    fn action(&self) -> Action {
        Action::UpdateLink
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_link(audit, &self.peer.name);
        let id = self.peer.ids.last().map(ToString::to_string);
        audit.put("DomainId", &id.unwrap_or_default());
    }
}

impl ReadOperation for UpdateLink {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let link = txn.reads.link(&self.peer.name)?;
        let (old, mut next) = self.next_record(txn.domain, link)?;
        txn.add_parameter("Regions", self.greeting.regions.join(","));
        txn.add_parameter("OtherSideActive", self.greeting.active.to_string());
        if next.state != old.stored.state {
            next.changed_ms = next.changed_ms.max(txn.now_ms);
            txn.add_parameter("Suspended", next.reason.clone());
        }
        if next == old.stored {
            return Ok(Response::Done);
        }
        put_link(txn, &next);
        // Only new endpoints cannot matter to a key.
        let news = |link: &record::Link| {
            link.peer.clone().map(|peer| record::LinkPeer { endpoints: Vec::new(), ..peer })
        };
        if self.greeting.active && news(&next) != news(&old.stored) {
            start_pass(txn, &self.peer.name);
        }
        Ok(Response::Done)
    }
}
