//! Connection quotas, enforced before the first byte is read.
//!
//! Handshaking and authenticated connections have separate quotas, in total and per source. So a
//! host without a certificate can neither fill the listener nor block other handshakes. A
//! connection above a quota is closed immediately, so the client tries the next node instead of
//! waiting.
//!
//! The listener calls `try_acquire` for each TCP connection, with the client's address: behind a
//! load balancer, after the PROXY header. The connection's task calls
//! `accept` after the TLS handshake, and `mark_proven` if the peer sends a valid *proof*: evidence
//! that the peer is an unsealed node, which a stolen TLS key cannot give. A third quota limits the
//! connections per name. There, a new connection evicts the oldest unproven connection. Clients
//! without a certificate share the empty name, until they authenticate in another way. A fourth
//! quota limits the connections of all further accounts together.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::connection::QuotaGroup;

/// Concurrent handshakes in total.
const HANDSHAKES_MAX: usize = 1_024;
/// Concurrent handshakes per source: enough for a busy host, and far below [`HANDSHAKES_MAX`].
const HANDSHAKES_PER_SOURCE_MAX: usize = 128;

/// The limits on the authenticated connections of a listener.
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    /// The limit in total.
    pub connections: usize,
    /// The limit per IPv4 address or IPv6 /64.
    pub per_source: usize,
}

impl Quota {
    /// The limit for one client name, and for all further accounts. One client and all strangers
    /// together leave room for others.
    pub(crate) fn per_client(self) -> usize {
        self.connections / 4 * 3
    }

    /// The limit for all clients that have not authenticated yet.
    pub(crate) fn strangers(self) -> usize {
        self.connections.div_ceil(8)
    }
}

/// Counts the connections of a listener, and issues permits.
pub(crate) struct Permits {
    pub(crate) quota: Quota,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    all: Count,
    /// Contains only sources with a connection.
    by_source: HashMap<IpAddr, Count>,
    /// Authenticated connections, by the name in the certificate.
    by_name: HashMap<String, NameCount>,
    /// The number of the newest permit. The numbers order the connections by age.
    last_number: u64,
}

#[derive(Default)]
struct NameCount {
    /// Connections with an accepted proof.
    proven: usize,
    /// The other connections, oldest first. Cancelling a token evicts the connection.
    unproven: BTreeMap<u64, CancellationToken>,
    group: Option<QuotaGroup>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    handshaking: usize,
    accepted: usize,
}

/// A connection's share of the quotas, released on drop.
pub(crate) struct ConnectionPermit {
    permits: Arc<Permits>,
    source: IpAddr,
    /// The name in the certificate. `None` during the handshake.
    name: Option<String>,
    group: Option<QuotaGroup>,
    number: u64,
    /// Cancelled when a newer connection of the same name takes over.
    evicted: CancellationToken,
}

impl Permits {
    pub(crate) fn new(quota: Quota) -> Arc<Self> {
        Arc::new(Self { quota, counts: Mutex::default() })
    }

    /// Returns a permit for a handshake, unless a quota is exhausted.
    pub(crate) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let source = source(address);
        let mut counts = self.counts();
        let of_source = counts.by_source.get(&source).copied().unwrap_or_default();
        let fits = counts.all.handshaking < HANDSHAKES_MAX
            && counts.all.accepted < self.quota.connections
            && of_source.handshaking < HANDSHAKES_PER_SOURCE_MAX
            && of_source.accepted < self.quota.per_source;
        if !fits {
            return None;
        }
        counts.all.handshaking += 1;
        counts.by_source.entry(source).or_default().handshaking += 1;
        counts.last_number += 1;
        let (number, evicted) = (counts.last_number, CancellationToken::new());
        Some(ConnectionPermit {
            permits: Arc::clone(self),
            source,
            name: None,
            group: None,
            number,
            evicted,
        })
    }

    /// The number of authenticated connections.
    pub(crate) fn accepted(&self) -> usize {
        self.counts().all.accepted
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }
}

impl ConnectionPermit {
    /// Upgrades the permit after the handshake. Returns false if a quota is exhausted by now.
    ///
    /// If `name` already has `per_name` connections, the oldest unproven connection is evicted: an
    /// attacker with the TLS key must not lock out the real node.
    pub(crate) fn accept(&mut self, name: &str, per_name: usize) -> bool {
        let mut counts = self.permits.counts();
        let quota = self.permits.quota;
        let of_source = counts.by_source.get(&self.source).copied().unwrap_or_default();
        if counts.all.accepted >= quota.connections || of_source.accepted >= quota.per_source {
            return false;
        }
        if !counts.add_to_name(name, per_name, self) {
            return false;
        }
        for count in counts.total_and_source(self.source) {
            count.handshaking -= 1;
            count.accepted += 1;
        }
        drop(counts);
        self.name = Some(name.to_owned());
        true
    }

    /// Moves a stranger's connection to the quota of the client `name`.
    pub(crate) fn rename(&mut self, name: String) {
        let mut counts = self.permits.counts();
        let strangers = counts.by_name.get_mut("");
        if strangers.is_some_and(|strangers| strangers.unproven.remove(&self.number).is_some()) {
            // Clients send no proofs, so an eviction always makes room.
            counts.add_to_name(&name, self.permits.quota.per_client(), self);
            drop(counts);
            self.name = Some(name);
        }
    }

    /// The client's name. `None` until the client has authenticated.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.is_empty())
    }

    /// Counts the connections of this name towards `group`, which may evict one connection.
    pub(crate) fn join(&mut self, group: Option<QuotaGroup>) {
        if std::mem::replace(&mut self.group, group) == group {
            return;
        }
        let mut counts = self.permits.counts();
        if let Some(of_name) = self.name.as_ref().and_then(|name| counts.by_name.get_mut(name)) {
            of_name.group = group;
        }
        if group.is_some_and(QuotaGroup::is_capped) {
            counts.limit_further_accounts(self.permits.quota.per_client());
        }
    }

    /// Protects the connection from eviction.
    pub(crate) fn mark_proven(&self) {
        let mut counts = self.permits.counts();
        let of_name = self.name.as_ref().and_then(|name| counts.by_name.get_mut(name));
        if let Some(of_name) = of_name
            && of_name.unproven.remove(&self.number).is_some()
        {
            of_name.proven += 1;
        }
    }

    /// Completes when the connection is evicted.
    pub(crate) fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.evicted.clone().cancelled_owned()
    }
}

impl Counts {
    /// Returns false if `name` has `max` connections, and all are proven.
    fn add_to_name(&mut self, name: &str, max: usize, permit: &ConnectionPermit) -> bool {
        let of_name = self.by_name.entry(name.to_owned()).or_default();
        if of_name.proven + of_name.unproven.len() >= max {
            let Some((_, oldest)) = of_name.unproven.pop_first() else { return false };
            oldest.cancel();
        }
        of_name.unproven.insert(permit.number, permit.evicted.clone());
        true
    }

    /// If the further accounts have more than `max` connections, evicts the oldest connection of
    /// the largest account's largest client.
    fn limit_further_accounts(&mut self, max: usize) {
        if self.all.accepted <= max {
            return;
        }
        let mut sizes: BTreeMap<QuotaGroup, usize> = BTreeMap::new();
        for of_name in self.by_name.values() {
            if let Some(group) = of_name.group.filter(|group| group.is_capped()) {
                *sizes.entry(group).or_default() += of_name.unproven.len();
            }
        }
        if sizes.values().sum::<usize>() <= max {
            return;
        }
        let largest = sizes.into_iter().max_by_key(|(_, size)| *size).map(|(group, _)| group);
        let names = self.by_name.values_mut().filter(|of_name| of_name.group == largest);
        let greediest = names.max_by_key(|of_name| of_name.unproven.len());
        if let Some((_, oldest)) = greediest.and_then(|of_name| of_name.unproven.pop_first()) {
            oldest.cancel();
        }
    }

    fn total_and_source(&mut self, source: IpAddr) -> [&mut Count; 2] {
        [&mut self.all, self.by_source.entry(source).or_default()]
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.permits.counts();
        for count in counts.total_and_source(self.source) {
            if self.name.is_some() {
                count.accepted -= 1;
            } else {
                count.handshaking -= 1;
            }
        }
        if counts.by_source.get(&self.source) == Some(&Count::default()) {
            counts.by_source.remove(&self.source);
        }
        if let Some(name) = self.name.take()
            && let Entry::Occupied(mut of_name) = counts.by_name.entry(name)
        {
            let named = of_name.get_mut();
            // A connection that is not in `unproven` was either evicted or proven.
            if named.unproven.remove(&self.number).is_none() && !self.evicted.is_cancelled() {
                named.proven -= 1;
            }
            if named.proven == 0 && named.unproven.is_empty() {
                of_name.remove();
            }
        }
    }
}

/// Identifies a host by its IPv4 address or its IPv6 /64, because an IPv6 host can choose any
/// address in the /64.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_source_without_a_certificate_leaves_room_for_others() {
        let permits = Permits::new(Quota { connections: 4, per_source: 2 });
        let handshaking: Vec<ConnectionPermit> =
            std::iter::from_fn(|| permits.try_acquire(ip("10.0.0.1"))).take(10_000).collect();
        assert_eq!(handshaking.len(), HANDSHAKES_PER_SOURCE_MAX);
        let mut other = permits.try_acquire(ip("10.0.0.2")).unwrap();
        assert!(other.accept("n1", 1));
        drop(handshaking);
        assert!(permits.try_acquire(ip("10.0.0.1")).is_some());
        assert_eq!(permits.accepted(), 1);
        drop(other);
        let counts = permits.counts();
        assert!(
            counts.by_source.is_empty() && counts.by_name.is_empty(),
            "closed connections leave no entries"
        );
    }

    #[test]
    fn quotas_hold_in_all_and_by_source() {
        let permits = Permits::new(Quota { connections: 3, per_source: 2 });
        let enter = |from: &str| {
            let mut permit = permits.try_acquire(ip(from))?;
            permit.accept("n1", 3).then_some(permit)
        };
        let (a, b) = (enter("2001:db8::1").unwrap(), enter("2001:db8::2").unwrap());
        assert!(enter("2001:db8::3").is_none(), "one /64 is one source");
        let mut late = permits.try_acquire(ip("10.0.0.1")).unwrap();
        let c = enter("10.0.0.2").unwrap();
        assert!(!late.accept("n2", 3), "the quota ran out during the handshake");
        drop((a, late));
        assert!(enter("::ffff:10.0.0.2").is_some());
        drop((b, c));
        assert_eq!(permits.accepted(), 0);
    }

    #[test]
    fn strangers_and_one_client_evict_only_their_own_connections() {
        let quota = Quota { connections: 16, per_source: 16 };
        let permits = Permits::new(quota);
        let enter = |name: Option<&str>| {
            let mut permit = permits.try_acquire(ip("10.0.0.1")).expect("room for a newcomer");
            assert!(permit.accept("", quota.strangers()));
            name.into_iter().for_each(|name| permit.rename(name.to_owned()));
            permit
        };
        let (polite, mut crowd) = (enter(Some("polite")), Vec::new());
        for name in [Some("greedy"), None].repeat(100) {
            crowd.push(enter(name));
            crowd.retain(|permit| !permit.evicted.is_cancelled());
        }
        assert!(!polite.evicted.is_cancelled());
    }

    #[test]
    fn one_name_from_many_addresses_leaves_room_for_others() {
        let permits = Permits::new(Quota { connections: 1_000, per_source: 10 });
        let enter = |address: String, name: &str| {
            let mut permit = permits.try_acquire(ip(&address))?;
            permit.accept(name, 3).then_some(permit)
        };
        // The first connection comes from the real node.
        let real = enter("10.0.1.1".to_owned(), "n1").unwrap();
        real.mark_proven();
        let crowd: Vec<_> = (0..200).map(|host| enter(format!("10.0.0.{host}"), "n1")).collect();
        let stays = |permit: &&ConnectionPermit| !permit.evicted.is_cancelled();
        assert_eq!(crowd.iter().flatten().filter(stays).count(), 2);
        assert!(stays(&&real));
        let late = enter("10.0.1.1".to_owned(), "n1").unwrap();
        assert!(stays(&&late), "the real node gets another connection");
        assert!(enter("10.0.0.1".to_owned(), "n2").is_some());
        drop((real, crowd, late));
        assert!(permits.counts().by_name.is_empty());
    }

    #[test]
    fn an_account_with_many_clients_evicts_only_its_own_connections() {
        let quota = Quota { connections: 16, per_source: 16 };
        let permits = Permits::new(quota);
        let enter = |name: &str, group| {
            let mut permit = permits.try_acquire(ip("10.0.0.1")).expect("room for a newcomer");
            assert!(permit.accept(name, quota.per_client()));
            permit.join(Some(group));
            permit
        };
        let mut polite = vec![enter("search.app", QuotaGroup::Account(2))];
        let mut crowd = Vec::new();
        for number in 0..100 {
            crowd.push(enter(&format!("payments.{number}"), QuotaGroup::Account(1)));
            crowd.retain(|permit| !permit.evicted.is_cancelled());
        }
        polite.push(enter("search.app", QuotaGroup::Account(2)));
        polite.push(enter("operator", QuotaGroup::FirstAccount));
        crowd.retain(|permit| !permit.evicted.is_cancelled());
        assert!(polite.iter().all(|permit| !permit.evicted.is_cancelled()));
        assert_eq!(crowd.len(), quota.per_client() - 2);
        drop((polite, crowd));
        assert!(permits.counts().by_name.is_empty());
    }
}
