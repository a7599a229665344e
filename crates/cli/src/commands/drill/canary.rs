//! The canary: a light load through every node, which measures a drill as clients see it.
//!
//! Each node has a *worker* with a key of its own. In each round, a worker encrypts at its node,
//! decrypts at the next node, writes a tag, and reads the tags back at the next node. The clients
//! fail over like the clients of any application. Each write stays for [`TAG_SLOTS`] rounds, so the
//! reads after a failover find a write that the failover has lost.
//!
//! With a load balancer, each worker has a connection to the balancer instead. The probes of the
//! targets always go to the nodes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_analysis::drill::{Call, CanaryLog};
use conclave_client::{Client, ClientError, Endpoint, Reply};
use conclave_kms::canary::{ALIAS_PREFIX, DESCRIPTION};
use conclave_proto::{Exception, v1};
use futures::future::join_all;

use super::routes::Route;
use crate::app::App;
use crate::error::CliError;

/// A call that takes longer, retries included, has failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between rounds, and between probes.
const PACE: Duration = Duration::from_millis(50);
/// The number of tags that a worker writes in turn.
const TAG_SLOTS: u64 = 32;

pub(super) struct Canary {
    workers: Vec<Worker>,
    pub(super) log: RefCell<CanaryLog>,
    is_stopped: Cell<bool>,
}

struct Worker {
    node: String,
    /// Begins at the worker's node.
    direct: Client,
    /// Carries the load: `direct`, or a client of the load balancer.
    client: Client,
    key_id: String,
}

impl Canary {
    /// Connects a worker to each node, and creates the missing keys. Later drills reuse the keys.
    pub(super) async fn prepare(
        app: &App,
        routes: &[Route],
        balancer: Option<&Endpoint>,
    ) -> Result<Self, CliError> {
        let control = app.client_without_request_id()?;
        let mut endpoints: Vec<_> = routes.iter().map(|route| route.endpoint.clone()).collect();
        let mut workers = Vec::new();
        for (number, route) in (1..).zip(routes) {
            let direct = quiet_client(app, endpoints.clone())?;
            let client = match balancer {
                Some(balancer) => quiet_client(app, vec![balancer.clone()])?,
                None => direct.clone(),
            };
            let key_id = find_or_create_key(&control, canary_alias(number)).await?;
            workers.push(Worker { node: route.node.clone(), direct, client, key_id });
            endpoints.rotate_left(1);
        }
        let canary = Self { workers, log: RefCell::default(), is_stopped: Cell::new(false) };
        canary.warm_up().await?;
        Ok(canary)
    }

    /// Uses each key twice. The first pass opens the connections, and stays out of the baseline.
    async fn warm_up(&self) -> Result<(), CliError> {
        for _ in 0..2 {
            self.log.borrow_mut().calls.clear();
            join_all(self.pairs().map(|(worker, next)| {
                self.encrypt_and_decrypt(&worker.key_id, b"warm-up", &worker.client, next)
            }))
            .await;
            if let Some(error) = self.log.borrow_mut().first_error.take() {
                return Err(CliError::NotDone(format!(
                    "the canary fails, so no drill began: {error}"
                )));
            }
        }
        Ok(())
    }

    /// Each worker, with the client of the next worker.
    fn pairs(&self) -> impl Iterator<Item = (&Worker, &Client)> {
        self.workers.iter().zip(self.workers.iter().cycle().skip(1).map(|next| &next.client))
    }

    /// A client that begins at the node, for each node.
    pub(super) fn clients(&self) -> impl Iterator<Item = (&String, &Client)> {
        self.workers.iter().map(|worker| (&worker.node, &worker.direct))
    }

    /// Runs the workers and probes the targets until [`Self::stop`], and then removes the tags.
    pub(super) async fn run(&self, drill_id: &str, targets: &[String]) {
        let workers = self.pairs().map(|(worker, next)| self.run_worker(drill_id, worker, next));
        let probed = self.workers.iter().filter(|worker| targets.contains(&worker.node));
        tokio::join!(join_all(workers), join_all(probed.map(|worker| self.probe(worker))));
    }

    pub(super) fn stop(&self) {
        self.is_stopped.set(true);
    }

    async fn run_worker(
        &self,
        drill_id: &str,
        Worker { client, key_id, .. }: &Worker,
        next: &Client,
    ) {
        let mut writes = TagWrites::default();
        let mut round = 0;
        while !self.is_stopped.get() {
            let value = format!("{drill_id}-{round}");
            self.encrypt_and_decrypt(key_id, value.as_bytes(), client, next).await;
            let tag = v1::Tag { tag_key: tag_key(round), tag_value: value };
            let write = v1::TagResourceRequest { key_id: key_id.clone(), tags: vec![tag.clone()] };
            let is_acknowledged = self.measure(client.tag_resource(write)).await.is_some();
            writes.record(tag, is_acknowledged);
            self.log.borrow_mut().acknowledged_writes += u64::from(is_acknowledged);
            let read = v1::ListResourceTagsRequest { key_id: key_id.clone(), ..Default::default() };
            if let Some(found) = self.measure(next.list_resource_tags(read)).await {
                self.log.borrow_mut().lost_writes += writes.take_lost(&found.tags);
            }
            round += 1;
            tokio::time::sleep(PACE).await;
        }
        // After a failure, the next drill overwrites the tags.
        let tag_keys = (0..TAG_SLOTS).map(tag_key).collect();
        let _ = client
            .untag_resource(v1::UntagResourceRequest { key_id: key_id.clone(), tag_keys })
            .await;
    }

    async fn encrypt_and_decrypt(&self, key_id: &str, text: &[u8], here: &Client, there: &Client) {
        let (key_id, plaintext) = (key_id.to_owned(), text.to_vec());
        let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        let Some(encrypted) = self.measure(here.encrypt(request)).await else { return };
        let ciphertext_blob = encrypted.ciphertext_blob;
        let request = v1::DecryptRequest { ciphertext_blob, ..Default::default() };
        if self.measure(there.decrypt(request)).await.is_some_and(|it| it.plaintext != text) {
            self.log.borrow_mut().first_error.get_or_insert("a wrong plaintext".to_owned());
        }
    }

    async fn measure<T>(
        &self,
        call: impl Future<Output = Result<Reply<T>, ClientError>>,
    ) -> Option<T> {
        let began = Instant::now();
        let result = call.await;
        let mut log = self.log.borrow_mut();
        log.calls.push(Call { began, ended: Instant::now(), succeeded: result.is_ok() });
        if let Err(error) = &result {
            log.first_error.get_or_insert_with(|| error.to_string());
        }
        result.ok().map(|reply| reply.value)
    }

    /// Calls only the worker's node. A success also brings the worker back to that node.
    async fn probe(&self, worker: &Worker) {
        let pinned = worker.direct.at_first().with_timeout(PROBE_TIMEOUT);
        while !self.is_stopped.get() {
            let began = Instant::now();
            let request =
                v1::GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() };
            let succeeded = pinned.generate_random(request).await.is_ok();
            let probe = Call { began, ended: Instant::now(), succeeded };
            self.log.borrow_mut().probes.entry(worker.node.clone()).or_default().push(probe);
            tokio::time::sleep(PACE).await;
        }
    }
}

/// Requires an answer of a node through the load balancer.
pub(super) async fn check_balancer(app: &App, balancer: &Endpoint) -> Result<(), CliError> {
    let client = quiet_client(app, vec![balancer.clone()])?.only_open();
    let client = client.with_timeout(app.client_options().timeout).with_probe_timeout(CALL_TIMEOUT);
    match client.status(v1::StatusRequest { local_only: true }).await {
        Ok(_) => Ok(()),
        Err(error) => Err(CliError::NotDone(format!(
            "no node answers through the load balancer, so no drill began: {error}"
        ))),
    }
}

/// Failed attempts are expected, and need no warning.
fn quiet_client(app: &App, endpoints: Vec<Endpoint>) -> Result<Client, CliError> {
    Ok(app.client_for(endpoints)?.on_retryable_failure(|_| {}).with_timeout(CALL_TIMEOUT))
}

/// The alias of the key of worker `number`, from 1.
pub(super) fn canary_alias(number: usize) -> String {
    format!("{ALIAS_PREFIX}{number}")
}

async fn find_or_create_key(client: &Client, alias: String) -> Result<String, CliError> {
    let request = v1::DescribeKeyRequest { key_id: alias.clone(), ..Default::default() };
    let metadata = match client.describe_key(request).await {
        Err(error) if error.name() == Exception::NotFound.name() => {
            let description = DESCRIPTION.to_owned();
            let request = v1::CreateKeyRequest { alias, description, ..Default::default() };
            client.create_key(request).await?.value.key_metadata
        }
        described => described?.value.key_metadata,
    };
    Ok(metadata.ok_or(CliError::Protocol("no key metadata"))?.key_id)
}

fn tag_key(round: u64) -> String {
    format!("conclave-drill-{}", round % TAG_SLOTS)
}

/// The tags that a worker expects to read.
#[derive(Default)]
struct TagWrites {
    /// The last acknowledged value of each tag.
    acknowledged: BTreeMap<String, String>,
    /// The values of failed calls, which may still take effect.
    uncertain: BTreeSet<String>,
}

impl TagWrites {
    fn record(&mut self, tag: v1::Tag, is_acknowledged: bool) {
        if is_acknowledged {
            self.acknowledged.insert(tag.tag_key, tag.tag_value);
        } else {
            self.uncertain.insert(tag.tag_value);
        }
    }

    /// Counts and forgets the acknowledged writes that are missing from `found`.
    fn take_lost(&mut self, found: &[v1::Tag]) -> u64 {
        let before = self.acknowledged.len();
        self.acknowledged.retain(|key, value| {
            let tag = found.iter().find(|tag| tag.tag_key == *key);
            tag.is_some_and(|it| it.tag_value == *value || self.uncertain.contains(&it.tag_value))
        });
        (before - self.acknowledged.len()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_outdated_tag_counts_once_as_a_lost_write() {
        let tag = |round| v1::Tag { tag_key: tag_key(round), tag_value: round.to_string() };
        let mut writes = TagWrites::default();
        for round in [0, 1, 2, 3, TAG_SLOTS] {
            writes.record(tag(round), true);
        }
        writes.record(tag(TAG_SLOTS + 1), false);
        let found = [tag(0), tag(TAG_SLOTS + 1), tag(3)];
        assert_eq!(writes.take_lost(&found), 2, "slot 0 is outdated, and slot 2 is missing");
        assert_eq!(writes.take_lost(&found), 0);
    }
}
