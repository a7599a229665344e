//! The key stores of this node's configuration, and what the node last found in each.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_key_store::Store;
use conclave_kms::key_stores::{KeyStore, StoreName, StoreObject};
use conclave_proto::v1::{KeyStoreObjectProblem, KeyStoreState, KeyStoreStatus};
use conclave_seal::DomainId;
use parking_lot::Mutex;

use crate::config::Config;

/// How long after a store's failure an answer *unavailable* also closes its connection.
const FAILURE_WINDOW: Duration = Duration::from_secs(1);
/// The pace of the refusals after a burst.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(125);
const REFUSAL_BURST: u32 = 8;

/// The devices, which do nothing until a request or a probe needs them.
pub(crate) struct KeyStoreTable {
    devices: BTreeMap<StoreName, Store>,
    probes: Mutex<BTreeMap<StoreName, Probe>>,
    last_failure: Mutex<Option<Instant>>,
    pub(crate) refusals: RefusalPace,
}

/// Spaces out the refusals that devices cause. Each costs an audit entry and a new TLS connection,
/// so clients that retry at once would take the processor from the keys that work.
#[derive(Default)]
pub(crate) struct RefusalPace {
    /// When a whole burst is allowed again.
    rested: Mutex<Option<Instant>>,
}

impl RefusalPace {
    /// When to send a refusal: at once if there have been few, and at `deadline` at the latest.
    pub(crate) fn take_turn(&self, now: Instant, deadline: Instant) -> Instant {
        let mut rested = self.rested.lock();
        let next = rested.map_or(now, |rested| rested.max(now)) + REFUSAL_INTERVAL;
        let turn = now + (next - now).saturating_sub(REFUSAL_INTERVAL * REFUSAL_BURST);
        if turn > deadline {
            return deadline;
        }
        *rested = Some(next);
        turn
    }
}

/// The result of looking at each object of a store.
pub(crate) struct Probe {
    pub(crate) subject: ProbeSubject,
    pub(crate) ended: Instant,
    /// The error says why the node can use none of its keys.
    pub(crate) outcome: Result<ProbedDevice, String>,
}

/// A device that answers.
pub(crate) struct ProbedDevice {
    pub(crate) description: String,
    pub(crate) problems: Vec<KeyStoreObjectProblem>,
    /// If the device is another Conclave domain: that domain, and then the domains that it needs.
    pub(crate) domains: Vec<DomainId>,
}

/// The part of a store's record for which a probe speaks.
#[derive(PartialEq, Eq)]
pub(crate) struct ProbeSubject {
    pin_set_ms: u64,
    objects: Vec<StoreObject>,
}

impl ProbeSubject {
    pub(crate) fn of(store: &KeyStore) -> Self {
        let objects = store.objects.iter().map(|used| used.object.clone()).collect();
        Self { pin_set_ms: store.login.set_ms, objects }
    }
}

impl KeyStoreTable {
    pub(crate) fn new(config: &Config, node: &str) -> Self {
        let settings = config.key_stores.iter();
        Self {
            devices: settings.map(|it| (it.name.clone(), Store::new(it.clone(), node))).collect(),
            probes: Mutex::default(),
            last_failure: Mutex::default(),
            refusals: RefusalPace::default(),
        }
    }

    pub(crate) fn device(&self, name: &StoreName) -> Option<&Store> {
        self.devices.get(name)
    }

    /// Ends the devices of all stores but those that `keeps`, and forgets their probes.
    pub(crate) fn stop_except(&self, keeps: impl Fn(&StoreName) -> bool) {
        for (_, device) in self.devices.iter().filter(|(name, _)| !keeps(name)) {
            device.stop();
        }
        self.probes.lock().retain(|name, _| keeps(name));
    }

    /// Ends every process that has a PIN.
    pub(crate) fn stop_all(&self) {
        self.stop_except(|_| false);
    }

    pub(crate) fn set_probe(&self, name: StoreName, probe: Probe) {
        self.probes.lock().insert(name, probe);
    }

    /// Has the store probed again at once, because somebody may have mended it.
    pub(crate) fn forget_probe(&self, name: &StoreName) {
        self.probes.lock().remove(name);
    }

    /// Calls `read` with the last probe, unless the store's record has changed since.
    pub(crate) fn with_probe<T>(
        &self,
        store: &KeyStore,
        read: impl FnOnce(Option<&Probe>) -> T,
    ) -> T {
        let subject = ProbeSubject::of(store);
        read(self.probes.lock().get(&store.name).filter(|probe| probe.subject == subject))
    }

    /// Notes that a request was refused because of a device.
    pub(crate) fn note_failure(&self) {
        *self.last_failure.lock() = Some(Instant::now());
    }

    pub(crate) fn has_just_failed(&self) -> bool {
        self.last_failure.lock().is_some_and(|at| at.elapsed() < FAILURE_WINDOW)
    }

    /// The status of the stores in `records`, and then of those that are only configured.
    pub(crate) fn describe(&self, records: &[(KeyStore, u32)]) -> Vec<KeyStoreStatus> {
        let created = records.iter().map(|(store, keys)| KeyStoreStatus {
            name: store.name.to_string(),
            keys: *keys,
            objects: u32::try_from(store.objects.len()).unwrap_or(u32::MAX),
            ..self.with_probe(store, |probe| describe_probe(store, probe))
        });
        let is_created = |name: &StoreName| records.iter().any(|(store, _)| store.name == *name);
        let configured = self.devices.keys().filter(|name| !is_created(name)).map(|name| {
            let state = KeyStoreState::NotCreated.into();
            KeyStoreStatus { name: name.to_string(), state, ..KeyStoreStatus::default() }
        });
        created.chain(configured).collect()
    }
}

fn describe_probe(store: &KeyStore, probe: Option<&Probe>) -> KeyStoreStatus {
    let in_state =
        |state: KeyStoreState| KeyStoreStatus { state: state.into(), ..KeyStoreStatus::default() };
    match probe.map(|probe| &probe.outcome) {
        _ if !store.is_connected => in_state(KeyStoreState::Disconnected),
        None => in_state(KeyStoreState::Unchecked),
        Some(Err(cause)) => {
            KeyStoreStatus { detail: cause.clone(), ..in_state(KeyStoreState::Failing) }
        }
        Some(Ok(device)) => KeyStoreStatus {
            device: device.description.clone(),
            problems: device.problems.clone(),
            domain_id: device.domains.first().map(|id| id.0.to_vec()).unwrap_or_default(),
            ..in_state(KeyStoreState::Ready)
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_waits_but_never_beyond_its_deadline() {
        let pace = RefusalPace::default();
        let began = Instant::now();
        let wait_ms = |after_secs| {
            let now = began + Duration::from_secs(after_secs);
            (pace.take_turn(now, now + Duration::from_millis(300)) - now).as_millis()
        };
        let flood: Vec<_> = (0..1_000).map(|_| wait_ms(0)).collect();
        assert_eq!(flood[..12], [0, 0, 0, 0, 0, 0, 0, 0, 125, 250, 300, 300]);
        assert_eq!(flood.last(), Some(&300));
        assert_eq!(wait_ms(1), 0, "the flood has left a debt");
    }
}
