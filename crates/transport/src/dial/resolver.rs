//! Finds the addresses of a host name, outside the time limit of any connection.
//!
//! The system's resolver waits 5 s for each silent name server, on every lookup. So a lookup runs to
//! its end on a thread of its own, whoever still waits for it, and the resolver keeps the outcome.
//! Callers wait for the first lookup of a name. Later callers start a new lookup, and take the *kept
//! addresses*, or the last error, unless the name server answers promptly. A failed lookup leaves
//! the kept addresses in place, which is safe because TLS authenticates the other side.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::name_state::{FailingName, Lookup, LookupError, NameState, PROMPT_LOOKUP};

/// Connections within this time share a lookup, so a retry loop does not flood the name server.
const REUSE_PERIOD: Duration = Duration::from_secs(1);
/// Beyond this number of names, the name that was used longest ago is forgotten.
const NAMES_MAX: usize = 1_024;

type LookupFn = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
type Entry = watch::Sender<NameState>;

/// Looks up names, and keeps their last good addresses. Clones share the addresses.
#[derive(Clone)]
pub struct Resolver {
    names: Arc<Names>,
    /// The names whose first lookup has delayed a user of this handle. Only [`Self::scope`] records.
    delays: Option<Arc<Mutex<Vec<String>>>>,
}

struct Names {
    look_up: Arc<LookupFn>,
    entries: Mutex<BTreeMap<String, Entry>>,
    /// Learns the outcome of every lookup here.
    parent: Option<Arc<Names>>,
}

impl Resolver {
    /// The resolver of this process, which asks the operating system.
    pub fn system() -> Self {
        // Blocking: each lookup runs on a thread of its own.
        static SYSTEM: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        SYSTEM.clone()
    }

    /// A resolver that calls `look_up`, which may block. The ports in the result are 0.
    pub fn new(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        let names = Names { look_up: Arc::new(look_up), entries: Mutex::default(), parent: None };
        Self { names: Arc::new(names), delays: None }
    }

    /// A resolver that knows as little as a new process. Its lookups also update this resolver.
    pub fn without_kept_addresses(&self) -> Self {
        let names = Names {
            look_up: Arc::clone(&self.names.look_up),
            entries: Mutex::default(),
            parent: Some(Arc::clone(&self.names)),
        };
        Self { names: Arc::new(names), delays: None }
    }

    /// The addresses of `host`, at least one, with port 0. `host` may be an IP address.
    ///
    /// # Errors
    /// If no lookup of the name has ever succeeded.
    pub async fn resolve(&self, host: &str) -> Result<Vec<SocketAddr>, LookupError> {
        if let Ok(address) = host.parse() {
            return Ok(vec![SocketAddr::new(address, 0)]);
        }
        let entry = self.names.entry(host);
        entry.send_modify(|state| state.used_at = Some(Instant::now()));
        self.names.start_lookup(host, &entry, REUSE_PERIOD);
        let wait = entry.borrow().wait_max(Instant::now());
        if !wait_for_lookup(&entry, wait.min(PROMPT_LOOKUP)).await && wait > PROMPT_LOOKUP {
            if let Some(delays) = &self.delays {
                lock(delays).push(host.to_owned());
            }
            wait_for_lookup(&entry, wait - PROMPT_LOOKUP).await;
        }
        entry.borrow().addresses(host)
    }

    /// Starts a lookup in the background, unless the last outcome is younger than `age_max`.
    pub fn refresh(&self, host: &str, age_max: Duration) {
        if host.parse::<IpAddr>().is_err() {
            self.names.start_lookup(host, &self.names.entry(host), age_max);
        }
    }

    /// Drops the kept addresses and the last error of `host`.
    pub fn forget(&self, host: &str) {
        lock(&self.names.entries).remove(host);
    }

    /// The names whose last lookup has failed.
    pub fn failing_names(&self) -> Vec<FailingName> {
        let entries = lock(&self.names.entries);
        entries.iter().filter_map(|(host, entry)| entry.borrow().failure(host)).collect()
    }

    /// A handle for [`Self::repeat_after_slow_lookups`], with the same kept addresses. Give a clone
    /// of the handle to the code that connects.
    pub fn scope(&self) -> Self {
        Self { names: Arc::clone(&self.names), delays: Some(Arc::default()) }
    }

    /// Runs an operation whose time limit includes lookups, as that of an HTTP client does. If the
    /// operation fails after a slow lookup in this [scope](Self::scope), it runs again when the
    /// lookup has ended. Each name causes at most one repetition.
    ///
    /// # Errors
    /// The error of the last run.
    pub async fn repeat_after_slow_lookups<T, E, F>(
        &self,
        operation: impl Fn() -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let delays = self.delays.clone().unwrap_or_default();
        loop {
            let earlier = lock(&delays).len();
            let slow_names = match operation().await {
                Err(_) if lock(&delays).len() > earlier => lock(&delays)[earlier..].to_vec(),
                outcome => return outcome,
            };
            for host in slow_names {
                // The next run reports a failed lookup.
                let _ = self.resolve(&host).await;
            }
        }
    }

    /// Makes `address` the first address of `host`.
    pub(super) fn prefer(&self, host: &str, address: IpAddr) {
        if let Some(entry) = lock(&self.names.entries).get(host) {
            entry.send_modify(|state| state.preferred = Some(address));
        }
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

#[cfg(feature = "reqwest")]
impl reqwest::dns::Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let addresses = Resolver::resolve(&resolver, name.as_str()).await?;
            let addresses: reqwest::dns::Addrs = Box::new(addresses.into_iter());
            Ok(addresses)
        })
    }
}

impl Names {
    fn entry(&self, host: &str) -> Entry {
        let mut entries = lock(&self.entries);
        if entries.len() >= NAMES_MAX && !entries.contains_key(host) {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.borrow().used_at);
            let oldest = oldest.map(|(host, _)| host.clone()).unwrap_or_default();
            entries.remove(&oldest);
        }
        entries.entry(host.to_owned()).or_default().clone()
    }

    fn start_lookup(self: &Arc<Self>, host: &str, entry: &Entry, age_max: Duration) {
        let began = Instant::now();
        let is_started = entry.send_if_modified(|state| {
            let is_needed = state.needs_lookup(age_max, began);
            if is_needed {
                state.running_since = Some(began);
            }
            is_needed
        });
        if !is_started {
            return;
        }
        let run = {
            let names = Arc::clone(self);
            let host = host.to_owned();
            let entry = entry.clone();
            move || names.finish_lookup(&host, &entry, began, (names.look_up)(&host))
        };
        // A runtime waits for its blocking tasks, so a command could not exit at its timeout.
        if let Err(error) = std::thread::Builder::new().name("dns".to_owned()).spawn(run) {
            self.finish_lookup(host, entry, began, Err(error));
        }
    }

    fn finish_lookup(
        &self,
        host: &str,
        entry: &Entry,
        began: Instant,
        result: io::Result<Vec<SocketAddr>>,
    ) {
        let result = match result {
            Ok(addresses) if addresses.is_empty() => Err("the answer is empty".to_owned()),
            result => result.map_err(|error| error.to_string()),
        };
        let lookup = Lookup { result, began, ended: Instant::now() };
        if let Some(parent) = &self.parent {
            parent.entry(host).send_modify(|state| {
                state.used_at = Some(began);
                state.record(lookup.clone());
            });
        }
        entry.send_modify(|state| {
            state.running_since = None;
            state.record(lookup);
        });
    }
}

/// Returns whether the running lookup, if any, has ended within `limit`.
async fn wait_for_lookup(entry: &Entry, limit: Duration) -> bool {
    let mut changes = entry.subscribe();
    let running = changes.borrow().running_since;
    if running.is_none() || limit.is_zero() {
        return running.is_none();
    }
    let ended = async { changes.wait_for(|state| state.running_since != running).await.is_ok() };
    tokio::time::timeout(limit, ended).await.is_ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
