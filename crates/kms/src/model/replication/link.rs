//! A link to another domain, and the rules for the other domain's greetings.

use conclave_pki::RegionName;
use conclave_pki::domain::DomainId;
use conclave_proto::link::Greeting;
use conclave_proto::record::{self, RuleBorder};

use super::state::{CopyId, KeyCopy};
use crate::model::key_ref::DomainInfo;
use crate::model::refusal::bounds::truncated;
use crate::model::refusal::link::LinkRefusal;
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::residency::{RULES_MAX, Regions, Rule};

/// The limit on the regions and on the endpoints of a link.
const LIST_MAX: usize = 16;
/// The limit on the regions of a rule in a greeting.
const RULE_REGIONS_MAX: usize = 32;
const ENDPOINT_BYTES_MAX: usize = 280;

/// The authenticated other end of a connection between two domains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkPeer {
    /// The name of the other domain.
    pub name: String,
    /// The ids of its whole identity chain, the oldest first. The server has verified each
    /// signature of the chain, and the newest key's signature over this connection.
    pub ids: Vec<DomainId>,
    /// The recovery time of the node at the other end.
    pub recovery_ms: u64,
}

impl LinkPeer {
    /// The entry of the peer's copy with this id.
    pub(crate) fn copy(&self, id: u64) -> Result<KeyCopy, LinkRefusal> {
        let domain = self.name.clone();
        match self.ids.first() {
            Some(first) => Ok(KeyCopy { domain, permanent_id: *first, id: CopyId(id) }),
            None => Err(LinkRefusal::WrongIdentity { name: domain }),
        }
    }
}

/// The state of our side of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    Active,
    Suspended,
    Removed,
}

/// The record of a link, with the state that holds now.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) stored: record::Link,
    pub(crate) state: LinkState,
}

impl Link {
    /// A recovery, a restore or a theft changes `theft_ms`, and so suspends all links in the same
    /// transaction. A restore therefore cannot revive a link that was removed after the backup.
    pub(crate) fn new(stored: record::Link, theft_ms: u64) -> Self {
        let state = match stored.state() {
            record::LinkState::Active if stored.theft_ms == theft_ms => LinkState::Active,
            record::LinkState::Removed => LinkState::Removed,
            _ => LinkState::Suspended,
        };
        Self { stored, state }
    }

    pub(crate) fn name(&self) -> &str {
        &self.stored.name
    }

    pub(crate) fn permanent_id(&self) -> Option<DomainId> {
        self.stored.peer.as_ref()?.permanent_id.as_slice().try_into().ok().map(DomainId)
    }

    /// Whether both sides are active.
    pub(crate) fn is_usable(&self) -> bool {
        self.state == LinkState::Active && self.stored.peer.as_ref().is_some_and(|it| it.active)
    }

    /// Whether the primary must wait for `copy`, which has this link's name.
    pub(crate) fn counts(&self, copy: &KeyCopy) -> bool {
        self.state != LinkState::Removed
            && self.permanent_id().is_none_or(|id| id == copy.permanent_id)
    }

    /// The given endpoints, and then the further endpoints from the last greeting.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        let given = &self.stored.endpoints;
        let learned = self.stored.peer.iter().flat_map(|peer| &peer.endpoints);
        given.iter().chain(learned.filter(|it| !given.contains(it))).cloned().collect()
    }

    /// Why the link is not usable, with the next step. Empty for a usable link.
    pub(crate) fn reason(&self, own: &DomainInfo) -> String {
        let (name, own) = (self.name(), &own.name);
        let again = format!("run `conclave link add {name}`");
        match (self.state, self.stored.state()) {
            _ if self.is_usable() => String::new(),
            (LinkState::Active, _) => format!("waiting for `conclave link add {own}` in {name}"),
            (LinkState::Suspended, record::LinkState::Active) => format!(
                "suspended by a recovery or a theft in {own}; replace the operator shares, and {again}"
            ),
            (LinkState::Suspended, _) => format!("suspended: {}; {again}", self.stored.reason),
            (LinkState::Removed, _) => format!("removed; to link the domains again, {again}"),
        }
    }

    pub(crate) fn check_usable(&self, own: &DomainInfo) -> Result<(), LinkRefusal> {
        if self.is_usable() {
            return Ok(());
        }
        Err(LinkRefusal::NotActive { name: self.name().to_owned(), reason: self.reason(own) })
    }

    /// Checks that keys may pass between us and `peer`.
    pub(crate) fn check_peer(&self, own: &DomainInfo, peer: &LinkPeer) -> Result<(), LinkRefusal> {
        self.check_identity(peer)?;
        if !self.is_approved_id(peer.ids.last()) {
            return Err(LinkRefusal::WrongIdentity { name: peer.name.clone() });
        }
        self.check_usable(own)
    }

    /// The record after a greeting. The greeting of a suspended link changes nothing, because an
    /// attacker may have sent it.
    pub(crate) fn after_greeting(
        &self,
        own: &DomainInfo,
        peer: &LinkPeer,
        greeting: &Greeting,
    ) -> Result<record::Link, LinkRefusal> {
        let permanent_id = self.check_identity(peer)?;
        let name = peer.name.clone();
        if greeting.name != name {
            return Err(LinkRefusal::OtherName { name, found: truncated(&greeting.name) });
        }
        if greeting.account != own.account {
            return Err(LinkRefusal::OtherAccount { name, found: truncated(&greeting.account) });
        }
        let regions = parse_link_regions(&greeting.regions)?;
        check_borders(&greeting.rules)?;
        let endpoints = parse_endpoints(&greeting.endpoints)?;

        let mut next = self.stored.clone();
        if self.state == LinkState::Removed {
            return self.check_usable(own).map(|()| next);
        }
        let unapproved = regions.iter().find(|region| !next.regions.contains(region));
        if !self.is_approved_id(peer.ids.last()) {
            next.id_replaced = true;
            next.set_state(record::LinkState::Suspended);
            next.reason = format!("{name} has a newer domain id, which its operators must confirm");
        } else if self.state == LinkState::Suspended {
            return Ok(next);
        } else if let Some(region) = unapproved {
            next.set_state(record::LinkState::Suspended);
            next.reason = format!("{name} allows the region {region}, which was not approved");
        } else {
            next.peer = Some(record::LinkPeer {
                permanent_id: permanent_id.0.to_vec(),
                rules: greeting.rules.clone(),
                endpoints,
                active: greeting.active,
                changed_ms: greeting.changed_ms,
                recovery_ms: peer.recovery_ms,
            });
        }
        Ok(next)
    }

    /// Checks that a key under `rule` may be in the other domain. The other domain needs the same
    /// rule, so that it can neither grow beyond the border nor pass the key on.
    pub(crate) fn check_covered_by(&self, rule: &Rule) -> Result<(), ResidencyRefusal> {
        let (name, domain) = (rule.name().to_owned(), self.name().to_owned());
        let approved: Regions = self.stored.regions.iter().cloned().collect();
        if !rule.covers(&approved) {
            let (rule, regions, outside) = rule.border(&approved);
            return Err(ResidencyRefusal::BeyondBorder { rule, regions, domain, outside });
        }
        let mut rules = self.stored.peer.iter().flat_map(|peer| &peer.rules);
        let is_within = |border: &RuleBorder| {
            border.name == name && border.regions.iter().all(|it| rule.regions.contains(it))
        };
        if rules.any(is_within) {
            return Ok(());
        }
        Err(ResidencyRefusal::RuleMissing { rule: name, domain })
    }

    /// Checks that `peer` is the approved domain, and returns its permanent id.
    pub(crate) fn check_identity(&self, peer: &LinkPeer) -> Result<DomainId, LinkRefusal> {
        let name = peer.name.clone();
        let is_known = |first: &&DomainId| self.permanent_id().is_none_or(|id| id == **first);
        let has_approved_id = peer.ids.iter().any(|id| self.is_approved_id(Some(id)));
        let is_outdated = self.stored.id_replaced && self.is_approved_id(peer.ids.last());
        let first = peer.ids.first().filter(is_known).filter(|_| has_approved_id && !is_outdated);
        let Some(first) = first else { return Err(LinkRefusal::WrongIdentity { name }) };
        if self.stored.peer.as_ref().is_some_and(|it| peer.recovery_ms < it.recovery_ms) {
            return Err(LinkRefusal::OldGroup { name });
        }
        Ok(*first)
    }

    fn is_approved_id(&self, id: Option<&DomainId>) -> bool {
        id.is_some_and(|id| id.0 == *self.stored.approved_id)
    }
}

/// The names and regions of `rules`, for another domain.
pub(crate) fn borders_of<'r>(rules: impl IntoIterator<Item = &'r Rule>) -> Vec<RuleBorder> {
    let border = |rule: &Rule| RuleBorder {
        name: rule.name.clone(),
        regions: rule.regions.iter().cloned().collect(),
    };
    rules.into_iter().map(border).collect()
}

pub(crate) fn parse_domain_name(name: String) -> Result<String, LinkRefusal> {
    match name.parse::<RegionName>() {
        Ok(_) => Ok(name),
        Err(_) => Err(LinkRefusal::Name { what: "domain", given: truncated(&name) }),
    }
}

/// Sorts the regions, and drops repeated regions.
pub(crate) fn parse_link_regions(names: &[String]) -> Result<Vec<String>, LinkRefusal> {
    if !(1..=LIST_MAX).contains(&names.len()) {
        return Err(LinkRefusal::Count { what: "regions", max: LIST_MAX });
    }
    if let Some(name) = names.iter().find(|name| name.parse::<RegionName>().is_err()) {
        return Err(LinkRefusal::Name { what: "region", given: truncated(name) });
    }
    Ok(names.iter().cloned().collect::<Regions>().into_iter().collect())
}

/// Only bounds the texts. The dialer parses the URLs, and reports an unusable endpoint.
pub(crate) fn parse_endpoints(endpoints: &[String]) -> Result<Vec<String>, LinkRefusal> {
    if !(1..=LIST_MAX).contains(&endpoints.len()) {
        return Err(LinkRefusal::Count { what: "endpoints", max: LIST_MAX });
    }
    let is_valid = |text: &&String| {
        (1..=ENDPOINT_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    match endpoints.iter().find(|text| !is_valid(text)) {
        Some(text) => Err(LinkRefusal::Endpoint { given: truncated(text) }),
        None => Ok(endpoints.to_vec()),
    }
}

pub(crate) fn check_borders(borders: &[RuleBorder]) -> Result<(), LinkRefusal> {
    let is_valid = |border: &RuleBorder| {
        let mut names = border.regions.iter().chain([&border.name]);
        (1..=RULE_REGIONS_MAX).contains(&border.regions.len())
            && names.all(|name| name.parse::<RegionName>().is_ok())
    };
    if borders.len() <= RULES_MAX && borders.iter().all(is_valid) {
        return Ok(());
    }
    Err(LinkRefusal::Malformed { part: "list of residency rules" })
}
