//! Tracks what one log says about the copies of a key in other domains.

use std::collections::BTreeSet;

use conclave_proto::audit::Entry;

use super::fields::{Moment, items};
use crate::parameters::{MATERIAL_SENT, parameter};

/// A copy of a key in another domain, as this log knows the copy.
#[derive(Debug)]
pub(super) struct KnownCopy {
    pub(super) domain: String,
    /// The permanent id. `None` if only a third domain has named the copy.
    pub(super) domain_id: Option<String>,
    /// All regions that our operators have approved for the domain while the copy existed.
    pub(super) regions: BTreeSet<String>,
    pub(super) since: Moment,
    /// The last sending of material, or else the first entry about the copy.
    pub(super) last_sent: Moment,
    pub(super) unlisted: Option<Moment>,
    pub(super) link_removed: Option<Moment>,
}

/// The replication of one key.
#[derive(Debug, Default)]
pub(super) struct Replication {
    pub(super) known_copies: Vec<KnownCopy>,
    /// The names of the rules that travel with the key.
    pub(super) rule_names: BTreeSet<String>,
    pub(super) is_replica: bool,
    /// Whether the key first came over a link.
    pub(super) is_received: bool,
}

impl Replication {
    /// Takes an entry about an exchange with `domain`, whose link has the regions `approved`.
    pub(super) fn add_contact(
        &mut self,
        domain: &str,
        approved: Option<&BTreeSet<String>>,
        entry: &Entry,
        at: Moment,
    ) {
        let id = parameter(entry, "PermanentId");
        let copy = self.find_or_add(domain, id, at);
        copy.regions.extend(approved.into_iter().flatten().cloned());
        copy.regions.extend(items(entry, "Regions"));
        if let Some(id) = id {
            // Only an active link yields the id.
            copy.domain_id = Some(id.to_owned());
            copy.link_removed = None;
        }
        if parameter(entry, MATERIAL_SENT).is_some() {
            copy.last_sent = at;
        }
    }

    /// Takes the shared state from an entry of the domain `own`, if the entry has the state.
    pub(super) fn set_state<'a>(
        &mut self,
        own: &str,
        approved: impl Fn(&str) -> Option<&'a BTreeSet<String>>,
        entry: &Entry,
        at: Moment,
    ) {
        let Some(primary) = parameter(entry, "Primary") else { return };
        self.is_replica = primary != own || parameter(entry, "Detached").is_some();
        self.rule_names.extend(items(entry, "Pins"));
        let listed = items(entry, "Copies");
        for domain in listed.iter().filter(|domain| *domain != own) {
            let copy = self.find_or_add(domain, None, at);
            copy.unlisted = None;
            if copy.regions.is_empty() {
                copy.regions.extend(approved(domain).into_iter().flatten().cloned());
            }
        }
        for copy in self.known_copies.iter_mut().filter(|it| !listed.contains(&it.domain)) {
            copy.unlisted.get_or_insert(at);
        }
    }

    pub(super) fn remove_link(&mut self, domain: &str, at: Moment) {
        for copy in self.known_copies.iter_mut().filter(|it| it.domain == domain) {
            copy.link_removed.get_or_insert(at);
        }
    }

    /// A new domain with the name of a lost domain gets its own item.
    fn find_or_add(&mut self, domain: &str, id: Option<&str>, at: Moment) -> &mut KnownCopy {
        let found = self.known_copies.iter().rposition(|it| it.is_of(domain, id));
        let position = found.unwrap_or(self.known_copies.len());
        if found.is_none() {
            self.known_copies.push(KnownCopy {
                domain: domain.to_owned(),
                domain_id: None,
                regions: BTreeSet::new(),
                since: at,
                last_sent: at,
                unlisted: None,
                link_removed: None,
            });
        }
        &mut self.known_copies[position]
    }
}

impl KnownCopy {
    /// An unknown id matches every id.
    pub(super) fn is_of(&self, domain: &str, id: Option<&str>) -> bool {
        self.domain == domain && self.domain_id.as_deref().zip(id).is_none_or(|(a, b)| a == b)
    }
}
