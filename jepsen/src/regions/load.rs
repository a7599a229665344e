//! Clients that create keys and encrypt, and the check that the created keys still exist.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use conclave_client::Client;
use conclave_proto::v1::{CreateKeyRequest, ListKeysRequest};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;

use super::job::{CLIENTS, Job};
use crate::cluster::{ADMIN, Cluster};
use crate::measure::probe::encrypt_request;
use crate::system::{block_on, retry};

/// One call, with all its retries.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) client: usize,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    /// The acknowledged write, if the call created a key, or the error.
    pub(super) result: Result<Option<Write>, String>,
}

/// An acknowledged CreateKey.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key_id: String,
    pub(super) log_index: u64,
    pub(super) acknowledged: Instant,
}

/// Running clients. Every second call of a client creates a key. A drop abandons the open calls.
pub(super) struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    is_stopping: AtomicBool,
    calls: Mutex<Vec<Call>>,
}

impl Load {
    /// Starts [`CLIENTS`] clients that retry at all nodes. The client `number` sits in the region `region_of(number)`.
    pub(super) fn start(
        job: &Job,
        cluster: &Cluster,
        region_of: impl Fn(usize) -> usize,
    ) -> Result<Self> {
        let clients =
            (0..CLIENTS).map(|number| cluster.client_in(ADMIN, region_of(number), number));
        Ok(Self::start_with(job, clients.collect::<Result<_>>()?))
    }

    pub(super) fn start_with(job: &Job, clients: Vec<Client>) -> Self {
        // The pauses leave the processor to the other scenarios, and keep the clients out of step.
        let pause_ms_max = if job.is_short { 1_000 } else { 200 };
        let (shared, mut tasks) = (Arc::<Shared>::default(), JoinSet::new());
        for (number, client) in clients.into_iter().enumerate() {
            let shared = shared.clone();
            tasks.spawn(async move {
                let mut rng = fastrand::Rng::with_seed(number as u64);
                let mut creates = number % 2 == 0;
                while !shared.is_stopping.load(Relaxed) {
                    let began = Instant::now();
                    let result = call(&client, creates).await.map_err(|it| it.to_string());
                    shared.calls().push(Call {
                        client: number,
                        began,
                        ended: Instant::now(),
                        result,
                    });
                    creates = !creates;
                    tokio::time::sleep(Duration::from_millis(rng.u64(..pause_ms_max))).await;
                }
            });
        }
        Self { shared, tasks }
    }

    /// The finished calls that ended after `time`.
    pub(super) fn calls_after(&self, time: Instant) -> Vec<Call> {
        self.shared.calls().iter().filter(|call| call.ended > time).cloned().collect()
    }

    /// Waits until each selected client has a successful call that began after now.
    pub(super) fn wait_for_service(&self, select: impl Fn(usize) -> bool) -> Result<()> {
        let now = Instant::now();
        retry(|| {
            let calls = self.calls_after(now);
            for client in (0..self.tasks.len()).filter(|client| select(*client)) {
                let mut own = calls.iter().filter(|it| it.client == client && it.began > now);
                if !own.clone().any(|call| call.result.is_ok()) {
                    let error = own.next_back().and_then(|call| call.result.as_ref().err());
                    bail!("client {client} is not served: {}", error.map_or("no answer", |it| it));
                }
            }
            Ok(())
        })
    }

    /// Waits for a write that begins after now.
    pub(super) fn wait_for_write(&self) -> Result<Write> {
        let now = Instant::now();
        retry(|| {
            let mut calls = self.calls_after(now);
            calls.retain(|call| call.began > now);
            writes(&calls).pop().context("no write is acknowledged")
        })
    }

    /// Waits for the open calls, and returns all calls.
    pub(super) fn stop(self) -> Vec<Call> {
        self.shared.is_stopping.store(true, Relaxed);
        block_on(self.tasks.join_all());
        std::mem::take(&mut self.shared.calls())
    }

    /// Abandons the open calls, and returns the finished calls.
    pub(super) fn abandon(mut self) -> Vec<Call> {
        block_on(self.tasks.shutdown());
        std::mem::take(&mut self.shared.calls())
    }
}

impl Shared {
    fn calls(&self) -> MutexGuard<'_, Vec<Call>> {
        self.calls.lock()
    }
}

impl Call {
    pub(super) fn duration(&self) -> Duration {
        self.ended - self.began
    }

    pub(super) fn overlaps(&self, period: &Range<Instant>) -> bool {
        self.ended > period.start && self.began < period.end
    }
}

pub(super) fn writes(calls: &[Call]) -> Vec<Write> {
    calls.iter().filter_map(|call| call.result.clone().ok().flatten()).collect()
}

/// The ids of all keys that `node` lists.
pub(super) fn list_keys(cluster: &Cluster, node: usize) -> Result<HashSet<String>> {
    let client = cluster.client_of(ADMIN, [node])?;
    let (mut keys, mut marker) = (HashSet::new(), Some(String::new()));
    while let Some(from) = marker {
        let page = block_on(client.list_keys(ListKeysRequest {
            limit: Some(1_000),
            marker: from,
            ..Default::default()
        }))?;
        keys.extend(page.value.keys.into_iter().map(|key| key.key_id));
        marker = page.value.next_marker.filter(|_| page.value.truncated);
    }
    Ok(keys)
}

async fn call(client: &Client, creates: bool) -> Result<Option<Write>> {
    if !creates {
        client.encrypt(encrypt_request()).await?;
        return Ok(None);
    }
    let reply = client.create_key(CreateKeyRequest::default()).await?;
    Ok(Some(Write {
        key_id: reply.value.key_metadata.context("the response has no key")?.key_id,
        log_index: reply.revision.context("the response has no revision")?.log_index,
        acknowledged: Instant::now(),
    }))
}
