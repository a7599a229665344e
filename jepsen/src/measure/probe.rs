//! The clients of the measurements, which encrypt and record their times.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use conclave_client::Client;
use conclave_proto::v1::{CreateKeyRequest, EncryptRequest};
use tokio::task::JoinSet;

use crate::cluster::{ADMIN, Cluster, Seal, Setup};
use crate::system::block_on;

/// The key of the probes.
pub(crate) const KEY: &str = "alias/probe";

/// Starts a cluster with default settings and the key of the probes.
pub(super) fn start_cluster(conclave: &Path, logs: &Path, nodes: usize) -> Result<Cluster> {
    let logs = &logs.join(format!("{nodes}-nodes"));
    start_with_key(Setup { nodes, ..default_setup(conclave, logs) })
}

/// Three nodes with HSMs and the default settings of a node.
pub(crate) fn default_setup<'a>(conclave: &'a Path, logs: &'a Path) -> Setup<'a> {
    Setup {
        conclave,
        logs,
        domain: "test",
        ca_from: None,
        nodes: 3,
        placement: None,
        disk_gib: 1,
        ipv6: false,
        dns: None,
        seal: Seal::Hsm,
        has_key_stores: false,
        fake_clocks: false,
        snapshot_entries: 20_000,
    }
}

/// Starts a cluster, and creates the key of the probes.
pub(crate) fn start_with_key(setup: Setup) -> Result<Cluster> {
    let cluster = Cluster::start(setup)?;
    let request = CreateKeyRequest { alias: KEY.to_owned(), ..Default::default() };
    block_on(cluster.client(ADMIN)?.create_key(request))?;
    Ok(cluster)
}

/// The request of the probes: 1 KiB for their key.
pub(crate) fn encrypt_request() -> EncryptRequest {
    EncryptRequest { key_id: KEY.to_owned(), plaintext: vec![0; 1024], ..Default::default() }
}

/// One call.
pub(crate) struct Sample {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    pub(crate) is_ok: bool,
}

impl Sample {
    pub(crate) async fn take(client: Client) -> Self {
        let request = encrypt_request();
        let began = Instant::now();
        let is_ok = client.encrypt(request).await.is_ok();
        Self { began, ended: Instant::now(), is_ok }
    }

    pub(crate) fn ms(&self) -> u128 {
        (self.ended - self.began).as_millis()
    }
}

/// Clients that call again and again in the background.
pub(crate) struct Probes {
    is_stopping: Arc<AtomicBool>,
    tasks: JoinSet<Vec<Sample>>,
}

impl Probes {
    /// Each client pauses for 1 to 20 ms between its calls, so that the clients do not move in step.
    pub(crate) fn start(clients: impl IntoIterator<Item = Client>) -> Self {
        Self::start_with(clients, true)
    }

    /// Without `pauses`, each client calls again as soon as it has its answer.
    pub(crate) fn start_with(clients: impl IntoIterator<Item = Client>, pauses: bool) -> Self {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (seed, client) in (0..).zip(clients) {
            let (is_stopping, mut rng) = (is_stopping.clone(), fastrand::Rng::with_seed(seed));
            tasks.spawn(async move {
                let mut samples = Vec::new();
                while !is_stopping.load(Relaxed) {
                    samples.push(Sample::take(client.clone()).await);
                    if pauses {
                        tokio::time::sleep(Duration::from_millis(rng.u64(1..=20))).await;
                    }
                }
                samples
            });
        }
        Self { is_stopping, tasks }
    }

    pub(crate) fn stop(self) -> Vec<Sample> {
        self.is_stopping.store(true, Relaxed);
        block_on(self.tasks.join_all()).into_iter().flatten().collect()
    }

    /// Stops the clients, and demands that every call has succeeded.
    pub(crate) fn finish(self) -> Result<Vec<Sample>> {
        let samples = self.stop();
        let failed = samples.iter().filter(|sample| !sample.is_ok).count();
        ensure!(failed == 0 && !samples.is_empty(), "{failed} of {} calls failed", samples.len());
        Ok(samples)
    }
}

/// The percentile by the nearest-rank method. Without values, the result exceeds every limit.
pub(crate) fn percentile(values: impl IntoIterator<Item = u128>, percent: usize) -> u128 {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_unstable();
    let rank = (values.len() * percent).div_ceil(100);
    rank.checked_sub(1).map_or(u128::MAX, |index| values[index])
}

pub(crate) fn percentile_ms(samples: &[Sample], percent: usize) -> f64 {
    percentile(samples.iter().map(|it| (it.ended - it.began).as_micros()), percent) as f64 / 1e3
}

/// A Markdown table whose rows are checked against limits.
pub(crate) struct Table {
    missed: usize,
}

impl Table {
    /// `columns` are separated by ` | `.
    pub(crate) fn new(columns: &str) -> Self {
        println!("| {columns} | limits |\n{}|", "|---".repeat(columns.split('|').count() + 1));
        Self { missed: 0 }
    }

    pub(crate) fn row(&mut self, cells: &str, is_within_limits: bool) {
        println!("| {cells} | {} |", if is_within_limits { "met" } else { "**missed**" });
        self.missed += usize::from(!is_within_limits);
    }

    pub(crate) fn finish(self) -> Result<()> {
        ensure!(self.missed == 0, "{} rows missed their limits", self.missed);
        Ok(())
    }
}
