//! Re-encrypts records under the newest domain key, and retires the older keys.
//!
//! A *domain key* encrypts the replicated records, and is stored wrapped under the root key. A
//! rotation adds a key with the next *epoch* number. The older keys still decrypt the *stale*
//! records, until a transaction (txn) *retires* the keys by deleting them.
//!
//! The leader does the work, a few pages of records at a time. Each record names its domain key, so a
//! new leader starts again and finds fewer records.
//!
//! 1. Count the records under older keys.
//! 2. Re-encrypt these records under the newest key.
//! 3. Count again. When no record is left and the newest key is `RETIRE_AFTER_MS` old, a txn
//!    retires the older keys. The wait is for retries of clients: their idempotency records are
//!    not re-encrypted.
//!
//! The leader also rotates a domain key that a removed node or former operators may know.
//!
//! `conclave_seal::keyring::rotation` explains why no new record uses an older key.
//!
//! Requests have priority: after each step, the leader pauses for several times the duration of the
//! step. A request for a freshly re-encrypted record may conflict once, and then runs again.
//!
//! After a key is retired, each node sweeps its files, so that none contains the key. A node that
//! restarts in between may keep the wrapped key until its next sweep, or until its log has moved on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_seal::keyring::reencryption::{NoStaleRecords, RecordScan, ScanPage, StaleRecord};
use conclave_seal::keyring::rotation::{DomainKeyEpochs, DomainKeyError};
use futures::future::join_all;
use tracing::{debug, error, info};

use crate::admin::domain_key::{domain_key_due, domain_key_resource, rotate_domain_key};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure};

const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after each step, as a multiple of the step's duration.
const PAUSE_FACTOR: u32 = 4;
/// The txns of a step travel together, because most of a commit's time is a wait for the quorum.
const PAGES_PER_STEP: usize = 8;
/// The bounds prevent a busy loop, and a long sleep after a single slow commit.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A step counts pages for this long, because a single page takes far less than [`PAUSE_MIN`].
const COUNTING_STEP: Duration = Duration::from_millis(1);

pub(super) struct Reencryption {
    host: DomainHost,
    phase: ReencryptionPhase,
}

impl Reencryption {
    pub(super) fn new(host: DomainHost) -> Self {
        Self { host, phase: ReencryptionPhase::Idle }
    }
}

impl Job for Reencryption {
    const NAME: &'static str = "re-encryption";
    const RETRY_AFTER: Duration = Duration::from_secs(1);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let began = Instant::now();
        Ok(match step(&self.host.hosted, &mut self.phase).await? {
            NextDelay::Proportional => (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX),
            NextDelay::Idle => IDLE_INTERVAL,
        })
    }
}

enum ReencryptionPhase {
    Idle,
    Counting(RecordScan),
    Reencrypting(RecordScan),
    /// No stale record is left. The older keys are retired after their waiting period.
    Retiring(NoStaleRecords),
}

enum NextDelay {
    Proportional,
    Idle,
}

async fn step(
    hosted: &Arc<HostedDomain>,
    phase: &mut ReencryptionPhase,
) -> Result<NextDelay, RequestError> {
    let epochs = DomainKeyEpochs::read(&hosted.replica.view()).map_err(reencryption_failed)?;
    let Some(epochs) = epochs else { return Ok(NextDelay::Idle) };

    let status = hosted.replica.status();
    let is_open_leader = hosted.is_open() && status.leader == Some(status.raft_id);
    if is_open_leader && domain_key_due(hosted)? {
        match rotate_domain_key(hosted).await {
            Ok(()) => return Ok(NextDelay::Proportional),
            // Rotation fails at `DOMAIN_KEYS_MAX`. Continue, because a retirement frees a slot.
            Err(error) => debug!(reason = error.message, "no new domain key yet"),
        }
    }
    if !is_open_leader || epochs.older.is_empty() {
        *phase = ReencryptionPhase::Idle;
        hosted.reencryption.clear();
        return Ok(NextDelay::Idle);
    }
    if phase.target_epoch() != Some(epochs.current) {
        *phase = ReencryptionPhase::Idle;
        hosted.reencryption.clear();
    }
    match phase {
        ReencryptionPhase::Idle => {
            info!(newest = epochs.current, older = ?epochs.older, "re-encrypting records under the newest domain key");
            *phase = ReencryptionPhase::counting(hosted)?;
            Ok(NextDelay::Proportional)
        }
        ReencryptionPhase::Counting(scan) => {
            let began = Instant::now();
            while !scan.is_finished() && began.elapsed() < COUNTING_STEP {
                let page = read_page(hosted, scan)?;
                scan.advance(&page);
            }
            if scan.is_finished() {
                hosted.reencryption.set(scan.newest(), scan.stale());
                info!(
                    left = scan.stale(),
                    of = scan.scanned(),
                    "counted records under older domain keys"
                );
                *phase = match scan.no_stale_records() {
                    Some(proof) => ReencryptionPhase::Retiring(proof),
                    None => ReencryptionPhase::Reencrypting(start_scan(hosted)?),
                };
            }
            Ok(NextDelay::Proportional)
        }
        ReencryptionPhase::Reencrypting(scan) => {
            *scan = reencrypt_pages(hosted, scan.clone()).await?;
            if scan.is_finished() {
                *phase = ReencryptionPhase::counting(hosted)?;
            }
            Ok(NextDelay::Proportional)
        }
        // The keys that the journal has yet to restore are under an older domain key.
        ReencryptionPhase::Retiring(_) if hosted.awaits_recovery_txn() => Ok(NextDelay::Idle),
        ReencryptionPhase::Retiring(proof) => retire_older_keys(hosted, *proof, &epochs).await,
    }
}

impl ReencryptionPhase {
    fn counting(hosted: &HostedDomain) -> Result<Self, RequestError> {
        start_scan(hosted).map(Self::Counting)
    }

    fn target_epoch(&self) -> Option<u32> {
        match self {
            Self::Idle => None,
            Self::Counting(scan) | Self::Reencrypting(scan) => Some(scan.newest()),
            Self::Retiring(proof) => Some(proof.epoch_min()),
        }
    }
}

fn start_scan(hosted: &HostedDomain) -> Result<RecordScan, RequestError> {
    let scan = RecordScan::new(&hosted.replica.view()).map_err(reencryption_failed)?;
    scan.ok_or_else(|| unavailable("no domain keys here"))
}

/// Reads the next page, and releases the view before any cryptography.
fn read_page(hosted: &HostedDomain, scan: &RecordScan) -> Result<ScanPage, RequestError> {
    scan.read_page(&hosted.replica.view()).map_err(reencryption_failed)
}

/// Returns the scan after the next pages, unless all of them fail. A page fails if a request changes
/// one of its records, and the next count then finds the others again.
async fn reencrypt_pages(
    hosted: &Arc<HostedDomain>,
    mut scan: RecordScan,
) -> Result<RecordScan, RequestError> {
    let mut pages = Vec::new();
    while pages.len() < PAGES_PER_STEP && !scan.is_finished() {
        let page = read_page(hosted, &scan)?;
        scan.advance(&page);
        pages.push(page.stale);
    }
    pages.retain(|stale| !stale.is_empty());
    let commits: Vec<_> = pages.iter().map(|stale| reencrypt_records(hosted, stale)).collect();
    let any_committed = join_all(commits).await.into_iter().reduce(Result::or);
    any_committed.unwrap_or(Ok(())).map(|()| scan)
}

/// Re-encrypts records in a single txn. A concurrent change of any record aborts the whole txn.
async fn reencrypt_records(
    hosted: &Arc<HostedDomain>,
    stale: &[StaleRecord],
) -> Result<(), RequestError> {
    let encrypted = hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed"))?;
        let writes =
            keyring.reencrypt_records(stale, &mut SystemEntropy).map_err(reencryption_failed)?;
        Ok::<_, RequestError>((writes, keyring.domain_keys_guard(), keyring.domain_key_epoch()))
    })?;
    let (writes, keys_guard, epoch) = encrypted;
    let guards = stale.iter().map(|record| (record.id, record.guard)).chain([keys_guard]).collect();
    let event = SystemEvent {
        action: AuditAction::ReEncryptRecords.name(),
        resources: vec![domain_key_resource(epoch)],
        parameters: vec![("count", stale.len().to_string())],
        ..SystemEvent::default()
    };
    commit_event_without_retry(hosted, &event, &writes, guards).await?;
    hosted.reencryption.subtract(stale.len());
    Ok(())
}

async fn retire_older_keys(
    hosted: &Arc<HostedDomain>,
    proof: NoStaleRecords,
    epochs: &DomainKeyEpochs,
) -> Result<NextDelay, RequestError> {
    let Some(now_ms) = hosted.replica.now_ms() else { return Ok(NextDelay::Idle) };
    let change = hosted.with_keyring(|keyring| {
        let view = hosted.replica.view();
        keyring.map(|keyring| keyring.retire_domain_keys(&view, now_ms, proof))
    });
    let change = match change {
        // The node is sealed, the wait is not over, or the keyring is outdated: try later.
        None | Some(Err(DomainKeyError::TooSoon { .. } | DomainKeyError::Stale)) => {
            return Ok(NextDelay::Idle);
        }
        Some(change) => change.map_err(reencryption_failed)?,
    };
    let gone = |epoch: &&u32| !change.epochs.older.contains(epoch);
    let event = SystemEvent {
        action: AuditAction::RetireDomainKey.name(),
        resources: epochs
            .older
            .iter()
            .filter(gone)
            .map(|&epoch| domain_key_resource(epoch))
            .collect(),
        ..SystemEvent::default()
    };
    commit_event_without_retry(hosted, &event, &change.writes, change.guards).await?;
    Ok(NextDelay::Idle)
}

fn reencryption_failed(error: impl std::fmt::Display) -> RequestError {
    error!(%error, "cannot re-encrypt records");
    internal("cannot re-encrypt records; see the log")
}

/// Cleans the disk of this node after a key is retired.
pub(super) struct RetiredKeyCleanup {
    hosted: Arc<HostedDomain>,
    /// The epochs that this node's files may contain.
    on_disk: BTreeSet<u32>,
}

impl RetiredKeyCleanup {
    pub(super) fn new(hosted: Arc<HostedDomain>) -> Self {
        Self { hosted, on_disk: BTreeSet::new() }
    }
}

impl Job for RetiredKeyCleanup {
    const NAME: &'static str = "retired keys";
    const RETRY_AFTER: Duration = Duration::from_secs(30);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let epochs = DomainKeyEpochs::read(&self.hosted.replica.view());
        let Some(epochs) = epochs.map_err(reencryption_failed)? else { return Ok(IDLE_INTERVAL) };
        let in_use = BTreeSet::from_iter(epochs.older.into_iter().chain([epochs.current]));
        self.on_disk.extend(&in_use);
        let retired: Vec<u32> = self.on_disk.difference(&in_use).copied().collect();
        if !retired.is_empty() && self.hosted.is_open() {
            info!(?retired, "domain keys retired: the wrapped keys are deleted from the state");
            let swept = self.hosted.replica.sweep_files().await;
            swept
                .map_err(|error| unavailable(format!("cannot sweep this node's files: {error}")))?;
            info!("the retired domain keys are in neither snapshot nor log of this node");
            self.on_disk = in_use;
        }
        Ok(IDLE_INTERVAL)
    }
}
