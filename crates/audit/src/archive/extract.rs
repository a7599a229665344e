//! Computes the extract of a file: counts of all entries, and the entries that change something.
//!
//! `audit verify` computes the extracts of old files again, so these rules are part of the format.
//! A later version may keep more entries, but must not demand them of an older summary.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use conclave_proto::audit::{
    AccessCheck, ArchiveExtract, ArchiveTally, ArchivedEntry, Entry, Outcome, Pair,
};
use prost::Message;

use super::request_queue::{Request, RequestQueue};
use super::{ArchiveDefect, HOUR_MS};
use crate::action::{AuditAction, Class};
use crate::export::DecryptedEntry;
use crate::parameters::{ACCOUNT, ALERT, CALLER_ACCOUNT};
use crate::repeats::{REQUESTS_MAX, RepeatDetector, WINDOW_MS};
use crate::subject::session_role;

/// A fold over consecutive files. It outlives a file, because a retry can follow in the next one.
#[derive(Default)]
pub struct Extractor {
    /// Only makes the fingerprints.
    detector: RepeatDetector,
    /// The requests of this file and of the minutes before it.
    requests: RequestQueue,
    /// The position of the tally of each request of this file. These are the last `requests`.
    request_tallies: Vec<usize>,
    /// The fold has got all entries from this index up to `next`.
    first: u64,
    next: u64,
    extract: ArchiveExtract,
    /// The position of each tally, by its encoded pattern.
    positions: HashMap<Vec<u8>, usize>,
    /// The region in each node's last entry, since the file began or custody changed.
    regions: HashMap<String, String>,
}

impl Extractor {
    /// Whether the fold has ended a file just before the entry `index`.
    pub fn is_at(&self, index: u64) -> bool {
        self.next == index && self.extract.tallies.is_empty()
    }

    /// Takes an entry from before the first file, which counts only as the cause of a repeat.
    pub fn remember(&mut self, earlier: &DecryptedEntry) {
        self.add_request(earlier, None);
    }

    /// Takes the next entry. A verifier passes the `claimed` extract, whose writer may have known
    /// more actions, or fewer.
    pub fn push(&mut self, next: &DecryptedEntry, claimed: Option<&ArchiveExtract>) {
        let DecryptedEntry { index, data, entry, .. } = next;
        let begins_file = self.extract.tallies.is_empty();
        let tally = self.count(entry);
        self.add_request(next, Some(tally));
        if begins_file {
            self.forget_old_requests(data.time_ms);
            self.extract.first_ms = data.time_ms;
            self.extract.repeats_from =
                self.requests.iter().next().map_or(*index, |oldest| oldest.index);
        }
        self.extract.last_ms = data.time_ms;

        let action = AuditAction::of(entry);
        // The residency report learns from every entry where its node was.
        let shows_node = self.regions.get(&entry.node) != Some(&entry.region);
        if action.is_some_and(|action| may_change_holders(action) && is_kept(action, entry)) {
            self.regions.clear();
        } else if shows_node {
            self.regions.insert(entry.node.clone(), entry.region.clone());
        }
        let is_claimed =
            claimed.map(|it| it.entries.binary_search_by_key(index, |it| it.index).is_ok());
        if shows_node
            || action.is_some_and(|action| is_kept(action, entry))
            || is_claimed.unwrap_or(action.is_none())
        {
            self.extract.entries.push(to_archived(next.clone()));
        }
    }

    /// Ends a file.
    pub fn finish(&mut self) -> ArchiveExtract {
        let mut extract = std::mem::take(&mut self.extract);
        self.positions = HashMap::new();
        self.regions.clear();
        // A new detector makes the result independent of the entries before `repeats_from`.
        let mut detector = RepeatDetector::default();
        let is_known = |request: &Request| request.index >= extract.repeats_from;
        let retries = self.requests.iter().filter(|it| is_known(it) && !it.fingerprint.is_first);
        let retried: HashSet<u64> = retries.map(|it| it.fingerprint.digest).collect();
        let tallies = std::mem::take(&mut self.request_tallies);
        let earlier = self.requests.len() - tallies.len();
        for (position, request) in self.requests.iter().enumerate() {
            let is_repeat = is_known(&request)
                && retried.contains(&request.fingerprint.digest)
                && detector.push(request.fingerprint);
            if position >= earlier {
                extract.tallies[tallies[position - earlier]].repeats += u64::from(is_repeat);
            }
        }
        extract.awaits_attempt = detector.awaits_attempt(extract.last_ms);
        extract
    }

    /// Ends a file, and compares its extract with the `claimed` one.
    pub fn verify(&mut self, claimed: &ArchiveExtract) -> Result<(), ArchiveDefect> {
        self.extract.repeats_from = claimed.repeats_from;
        let mut own = self.finish();
        // Without the files before, nobody can tell which entries are repeats.
        if claimed.repeats_from < self.first {
            own.awaits_attempt = claimed.awaits_attempt;
            for (own, claimed) in own.tallies.iter_mut().zip(&claimed.tallies) {
                own.repeats = claimed.repeats;
            }
        }
        (own == *claimed).then_some(()).ok_or(ArchiveDefect::FalseSummary)
    }

    /// Returns the position of the entry's tally.
    fn count(&mut self, entry: &Entry) -> usize {
        let pattern = to_pattern(entry);
        let tallies = &mut self.extract.tallies;
        let position = *self.positions.entry(pattern.encode_to_vec()).or_insert(tallies.len());
        if position == tallies.len() {
            tallies.push(ArchiveTally::default());
        }
        let tally = &mut tallies[position];
        tally.entries += 1;
        let pattern = tally.pattern.get_or_insert(pattern);
        pattern.time_ms = pattern.time_ms.max(entry.time_ms);
        position
    }

    fn add_request(&mut self, next: &DecryptedEntry, tally: Option<usize>) {
        let index = next.index;
        if index != self.next {
            self.requests = RequestQueue::default();
            self.request_tallies.clear();
            self.first = index;
        }
        self.next = index.saturating_add(1);
        if let Some(fingerprint) = self.detector.fingerprint(&next.entry) {
            self.requests.push(Request { index, time_ms: next.data.time_ms, fingerprint });
            self.request_tallies.extend(tally);
        }
    }

    fn forget_old_requests(&mut self, now_ms: u64) {
        let since_ms = now_ms.saturating_sub(WINDOW_MS);
        let old = self.requests.iter().take_while(|it| it.time_ms < since_ms).count();
        let surplus = self.requests.len().saturating_sub(REQUESTS_MAX);
        let earlier = self.requests.len() - self.request_tallies.len();
        for _ in 0..old.max(surplus).min(earlier) {
            self.requests.pop();
        }
    }
}

/// An entry as a summary has it.
pub fn to_archived(
    DecryptedEntry { index, data, entry, hash, .. }: DecryptedEntry,
) -> ArchivedEntry {
    ArchivedEntry {
        index,
        time_ms: data.time_ms,
        log_index: data.log_index,
        position: data.position,
        entry: Some(entry),
        hash: hash.to_vec(),
    }
}

/// The first address of the /24 or the /48 around `host:port`: the usual size of a site.
pub fn network(address: &str) -> Option<IpAddr> {
    Some(match address.parse::<SocketAddr>().ok()?.ip().to_canonical() {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() >> 8 << 8).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 80 << 80).into(),
    })
}

/// Whether a summary has the whole entry.
fn is_kept(action: AuditAction, entry: &Entry) -> bool {
    match action {
        _ if entry.approval.is_some() => true,
        AuditAction::AssumeRoleWithWebIdentity | AuditAction::VerifyMfa => false,
        AuditAction::ShipAudit => entry.outcome() != Outcome::Success,
        _ => !matches!(action.class(), Class::Reads | Class::UsesKey | Class::Decrypts),
    }
}

/// False for the frequent changes, none of which concerns a machine.
fn may_change_holders(action: AuditAction) -> bool {
    action != AuditAction::SaveKeys
        && !matches!(action.class(), Class::ChangesRights | Class::ChangesKey | Class::MovesKey)
}

/// The fields that sums and the conditions of a search read, except the request id. The time is
/// the start of the day.
fn to_pattern(entry: &Entry) -> Entry {
    const DAY_MS: u64 = 24 * HOUR_MS;
    let is_read = |pair: &&Pair| [CALLER_ACCOUNT, ACCOUNT, ALERT].contains(&pair.name.as_str());
    let resource_of = |check: &AccessCheck| AccessCheck {
        resource: check.resource.clone(),
        ..AccessCheck::default()
    };
    let name_of = |role: &Pair| Pair { name: role.name.clone(), value: String::new() };
    let site = network(&entry.source_address).map(|first| SocketAddr::new(first, 0).to_string());
    Entry {
        time_ms: entry.time_ms / DAY_MS * DAY_MS,
        principal: entry.principal.clone(),
        access_key_id: entry.access_key_id.clone(),
        source_address: site.unwrap_or_default(),
        action: entry.action.clone(),
        resources: entry.resources.clone(),
        parameters: entry.parameters.iter().filter(is_read).cloned().collect(),
        outcome: entry.outcome,
        decided_by: entry.decided_by.clone(),
        roles: Vec::from_iter(session_role(entry).map(str::to_owned)),
        checks: entry.checks.iter().map(resource_of).collect(),
        temporary_roles: entry.temporary_roles.iter().map(name_of).collect(),
        ..Entry::default()
    }
}
