//! Probes each connected key store, ends the processes of the others, and reports the findings.
//!
//! Readiness never depends on a store: a node that lacks an object refuses only the keys that need it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kms::key_stores::{DeviceError, KeyStore, ObjectFacts, StoreName, StoreObject};
use conclave_proto::v1::{KeyStoreObjectProblem, KeyStoreProblemKind};
use conclave_store::{BlobDigest, Kind, View};
use tokio::task::{AbortHandle, JoinSet};
use tracing::warn;

use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::key_store_table::{Probe, ProbeSubject, ProbedDevice};
use crate::node::domain_host::DomainHost;

/// The subject of the finding while the records cannot be read.
const JOB: &str = "key stores";
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// A probe also starts a device again that no request asks for.
const PROBE_INTERVAL_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// Keeps the status small.
const PROBLEMS_MAX: usize = 32;
const PROBLEMS_IN_FINDING_MAX: usize = 3;

const FINDINGS: [FindingKind; 4] = [
    FindingKind::KeyStoreFailing,
    FindingKind::KeyStoreObjectUnusable,
    FindingKind::KeyStoreObjectWeak,
    FindingKind::KeyStoreEntangled,
];

pub(super) async fn watch_key_stores(DomainHost { node, hosted }: DomainHost) {
    let mut watch = Watch::default();
    loop {
        let failure = watch.follow_records(&hosted).err();
        node.findings.set(FindingKind::JobFailing, JOB, failure);
        watch.start_probes(&hosted);
        report(&node.findings, &hosted, &watch.connected);
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

#[derive(Default)]
struct Watch {
    /// Of the records from which `connected` comes. `None` while the node is sealed.
    digests: Option<Vec<Option<BlobDigest>>>,
    connected: Vec<Arc<KeyStore>>,
    /// Each store has its own task, so one that hangs delays no other.
    probes: JoinSet<()>,
    running: BTreeMap<StoreName, AbortHandle>,
    last_stop: Option<Instant>,
}

impl Watch {
    fn follow_records(&mut self, hosted: &HostedDomain) -> Result<(), String> {
        let digests = hosted.is_open().then(|| {
            let view = hosted.replica.view();
            view.list(Kind::KeyStore, None, usize::MAX).iter().map(|id| view.digest(id)).collect()
        });
        // A request that was decided before a disconnection can start its device again.
        let is_stop_due = self.last_stop.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL);
        if digests.is_some() && digests == self.digests && !is_stop_due {
            return Ok(());
        }
        let records = match digests {
            Some(_) => hosted.key_store_records().map_err(|error| error.message)?,
            None => Vec::new(),
        };
        let stores = records.into_iter().map(|(store, _)| store);
        self.connected = stores.filter(|store| store.is_connected).map(Arc::new).collect();
        self.digests = digests;
        let is_connected = |name: &StoreName| self.connected.iter().any(|it| it.name == *name);
        for (_, probe) in self.running.iter().filter(|(name, _)| !is_connected(name)) {
            probe.abort();
        }
        hosted.key_stores.stop_except(is_connected);
        self.last_stop = Some(Instant::now());
        Ok(())
    }

    fn start_probes(&mut self, hosted: &Arc<HostedDomain>) {
        while self.probes.try_join_next().is_some() {}
        self.running.retain(|_, probe| !probe.is_finished());
        for store in &self.connected {
            let is_due = hosted.key_stores.with_probe(store, |last| last.is_none_or(is_outdated));
            if is_due && !self.running.contains_key(&store.name) {
                let task = self.probes.spawn(probe(Arc::clone(hosted), Arc::clone(store)));
                self.running.insert(store.name.clone(), task);
            }
        }
    }
}

fn is_outdated(probe: &Probe) -> bool {
    let interval = match probe.outcome {
        Ok(_) => PROBE_INTERVAL,
        Err(_) => PROBE_INTERVAL_AFTER_FAILURE,
    };
    probe.ended.elapsed() >= interval
}

async fn probe(hosted: Arc<HostedDomain>, store: Arc<KeyStore>) {
    let outcome = probe_device(&hosted, &store).await.map_err(|error| error.to_string());
    let probe = Probe { subject: ProbeSubject::of(&store), ended: Instant::now(), outcome };
    hosted.key_stores.set_probe(store.name.clone(), probe);
}

async fn probe_device(
    hosted: &HostedDomain,
    store: &KeyStore,
) -> Result<ProbedDevice, DeviceError> {
    let device = hosted.device_of(store)?;
    let labels: Vec<_> = store.objects.iter().map(|used| used.object.label.clone()).collect();
    let examined = device.probe(&store.login, &labels).await?;
    let pairs = store.objects.iter().zip(examined.objects);
    let mut problems: Vec<_> =
        pairs.filter_map(|(used, found)| judge(&used.object, found)).collect();
    problems.sort_by_key(|problem| problem.kind() == KeyStoreProblemKind::Weak);
    problems.truncate(PROBLEMS_MAX);
    // The other domain may give this node's principal no status, and still serve its keys.
    let domains = device.needed_domains().await.unwrap_or_default();
    Ok(ProbedDevice { description: examined.device, problems, domains })
}

fn judge(
    object: &StoreObject,
    found: Result<ObjectFacts, DeviceError>,
) -> Option<KeyStoreObjectProblem> {
    let (kind, detail) = match found {
        Ok(facts) if facts.fingerprint != object.fingerprint => {
            let found = hex::encode(facts.fingerprint);
            let expected = hex::encode(object.fingerprint);
            (KeyStoreProblemKind::Differs, format!("has the fingerprint {found}, not {expected}"))
        }
        Ok(facts) if facts.weaknesses.is_empty() => return None,
        Ok(facts) => (KeyStoreProblemKind::Weak, format!("is {}", facts.weaknesses.join(" and "))),
        Err(DeviceError::Missing) => (KeyStoreProblemKind::Missing, "is missing".to_owned()),
        Err(error) => (KeyStoreProblemKind::Unusable, format!("cannot be used: {error}")),
    };
    Some(KeyStoreObjectProblem { label: object.label.to_string(), kind: kind.into(), detail })
}

/// A store keeps its findings while a probe of its changed record is running.
fn report(findings: &Findings, hosted: &HostedDomain, connected: &[Arc<KeyStore>]) {
    for kind in FINDINGS {
        let known = findings.subjects(kind);
        for gone in known.iter().filter(|it| connected.iter().all(|s| s.name.as_str() != *it)) {
            findings.clear(kind, gone);
        }
        for store in connected {
            let name = store.name.as_str();
            let found = hosted.key_stores.with_probe(store, |probe| {
                probe.map(|probe| find_problem(kind, hosted, &probe.outcome))
            });
            let Some(problem) = found else { continue };
            if let Some(detail) = problem.as_ref().filter(|_| !known.contains(name)) {
                warn!(store = name, finding = kind.code(), detail, "see `conclave doctor`");
            }
            findings.set(kind, name, problem);
        }
    }
}

fn find_problem(
    kind: FindingKind,
    hosted: &HostedDomain,
    outcome: &Result<ProbedDevice, String>,
) -> Option<String> {
    match (kind, outcome) {
        (FindingKind::KeyStoreFailing, Err(cause)) => Some(cause.clone()),
        (FindingKind::KeyStoreObjectUnusable, Ok(device)) => list_problems(device, false),
        (FindingKind::KeyStoreObjectWeak, Ok(device)) => list_problems(device, true),
        (FindingKind::KeyStoreEntangled, Ok(device)) => {
            let (other, needed) = device.domains.split_first().filter(|(_, it)| !it.is_empty())?;
            let newest = hosted.operator_key().or_omit().map(|key| key.identity.domain());
            let own = [Some(hosted.domain_id()), Some(hosted.known_id()), newest];
            needed.iter().any(|id| own.contains(&Some(*id))).then(|| {
                format!("the domain {other}, which is this store, needs this domain for its seals or its own stores")
            })
        }
        _ => None,
    }
}

fn list_problems(device: &ProbedDevice, weak: bool) -> Option<String> {
    let is_listed = |it: &&KeyStoreObjectProblem| (it.kind() == KeyStoreProblemKind::Weak) == weak;
    let problems: Vec<_> = device.problems.iter().filter(is_listed).collect();
    let shown = problems.iter().take(PROBLEMS_IN_FINDING_MAX);
    let mut texts: Vec<_> = shown.map(|it| format!("{} {}", it.label, it.detail)).collect();
    if problems.len() > PROBLEMS_IN_FINDING_MAX {
        texts.push("`conclave status --output json` lists further objects".to_owned());
    }
    (!texts.is_empty()).then(|| texts.join("; "))
}
