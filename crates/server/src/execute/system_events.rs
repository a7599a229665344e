//! Audit entries for a node's own actions: unsealing, opening, sealing, init and releases of shares
//! (a node gives its share of the root key to another member).
//!
//! Each entry is committed through Raft, optionally with writes. *Guards* make the commit fail if a
//! record has changed since the caller read the record.
//!
//! A sealed node has no key to encrypt an entry, and cannot commit. The entries of a sealed node
//! wait in memory until the node opens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_audit::entry::truncate_strings;
use conclave_audit::parameters::{CALLER_ACCOUNT, SHARES};
use conclave_crypto::SystemEntropy;
use conclave_kms::{Caller, Scope};
use conclave_proto::audit::{EncryptedEntry, Entry, Outcome, Pair};
use conclave_replica::Arrival;
use conclave_seal::Keyring;
use conclave_store::{Kind, RecordId, Revision, TxnBody, Write};
use tracing::warn;

use crate::execute::accounts::find_further_account;
use crate::execute::commit::{COMMIT_TIMEOUT, NextStep, Sender, commit_decision};
use crate::hosted::records::Guards;
use crate::hosted::{DEFERRED_EVENTS_MAX, HostedDomain};

/// The pause after a failed commit of a deferred entry.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a caller waits for a commit before the entry is deferred.
const DEFER_AFTER: Duration = Duration::from_secs(1);

/// The contents of an audit entry, without the time.
#[derive(Clone, Debug, Default)]
pub(crate) struct SystemEvent {
    /// `None` if the node acted by itself.
    pub(crate) caller: Option<Caller>,
    pub(crate) action: &'static str,
    pub(crate) resources: Vec<String>,
    /// The audit entry sorts the parameters by name.
    pub(crate) parameters: Vec<(&'static str, String)>,
    /// The reason for a refusal. Empty on success.
    pub(crate) refused: String,
}

/// The parameter `shares`: the numbers of the operator shares that a caller has used, if any.
pub(crate) fn shares_parameter(shares: &BTreeSet<u8>) -> Option<(&'static str, String)> {
    let numbers: Vec<String> = shares.iter().map(ToString::to_string).collect();
    (!numbers.is_empty()).then(|| (SHARES, numbers.join(",")))
}

impl SystemEvent {
    /// An event caused by `caller`.
    pub(crate) fn by(caller: &Caller, action: &'static str, resources: Vec<String>) -> Self {
        Self { caller: Some(caller.clone()), action, resources, ..Self::default() }
    }

    /// The encrypted audit entry.
    ///
    /// # Errors
    /// If this node is sealed.
    pub(super) fn encrypt(
        &self,
        hosted: &HostedDomain,
        now_ms: u64,
    ) -> Result<EncryptedEntry, RequestError> {
        encrypt_entry(hosted, &self.entry_with_account(hosted, now_ms)?)
    }

    /// Like [`Self::entry`], with the account of a further account's caller.
    fn entry_with_account(
        &self,
        hosted: &HostedDomain,
        now_ms: u64,
    ) -> Result<Entry, RequestError> {
        let mut entry = self.entry(&hosted.name, &hosted.region, now_ms);
        if let Some(caller) = &self.caller
            && let Some(account) = find_further_account(hosted, caller)?
            && let Err(at) =
                entry.parameters.binary_search_by(|it| it.name.as_str().cmp(CALLER_ACCOUNT))
        {
            let pair = Pair { name: CALLER_ACCOUNT.to_owned(), value: account.id.clone() };
            entry.parameters.insert(at, pair);
        }
        Ok(entry)
    }

    fn encrypt_with(
        &self,
        keyring: &Keyring,
        hosted: &HostedDomain,
        now_ms: u64,
    ) -> EncryptedEntry {
        let entry = self.entry(&hosted.name, &hosted.region, now_ms);
        keyring.encrypt_entry(&entry, &mut SystemEntropy)
    }

    /// The plaintext audit entry.
    pub(crate) fn entry(&self, node: &str, region: &str, now_ms: u64) -> Entry {
        let caller = self.caller.clone().unwrap_or_else(|| Caller::node(node));
        let pair = |(name, value): &(&str, String)| Pair {
            name: (*name).to_owned(),
            value: value.clone(),
        };
        let mut parameters: Vec<Pair> = self.parameters.iter().map(pair).collect();
        parameters.extend(caller.proxy_parameter());
        parameters.sort_by(|a, b| a.name.cmp(&b.name));
        let outcome = if self.refused.is_empty() { Outcome::Success } else { Outcome::Refused };
        let mut entry = Entry {
            resources: self.resources.clone(),
            parameters,
            outcome: outcome.into(),
            reason: self.refused.clone(),
            ..caller.new_audit_entry(self.action, (node, region), now_ms)
        };
        truncate_strings(&mut entry);
        entry
    }
}

fn encrypt_entry(hosted: &HostedDomain, entry: &Entry) -> Result<EncryptedEntry, RequestError> {
    hosted.with_keyring(|keyring| match keyring {
        Some(keyring) => Ok(keyring.encrypt_entry(entry, &mut SystemEntropy)),
        None => Err(unavailable("this node is sealed")),
    })
}

/// Audits the denial of a domain's route to a further account, in turn with the caller's requests.
/// A caller never changes its account, so the entry needs no guard.
pub(crate) async fn record_denial(
    hosted: &HostedDomain,
    caller: &Caller,
    action: &'static str,
    error: &RequestError,
) -> Result<(), RequestError> {
    let event = SystemEvent {
        refused: error.audit_reason(),
        ..SystemEvent::by(caller, action, Vec::new())
    };
    let txn = |now_ms| {
        let entry = Entry {
            outcome: Outcome::Denied.into(),
            decided_by: vec![Scope::DOMAIN_REASON.to_owned()],
            ..event.entry_with_account(hosted, now_ms)?
        };
        Ok(NextStep::Commit(TxnBody::new(now_ms, encrypt_entry(hosted, &entry)?), ()))
    };
    let sender = Sender {
        holder: hosted.accounts.holder_of(caller),
        is_costly: false,
        arrival: Arrival::Alone,
    };
    commit_decision(hosted, Some(sender), Instant::now() + COMMIT_TIMEOUT, txn).await.map(drop)
}

/// Commits an audit entry together with `writes`.
///
/// `guards` is called again after each conflict, and may abort. For writes of encrypted records,
/// the guards must include the record of the domain keys, as the encrypting keyring read it.
/// Otherwise a node with a stale keyring could write a record under a retired domain key.
pub(crate) async fn commit_event(
    hosted: &HostedDomain,
    event: &SystemEvent,
    writes: &[Write],
    guards: impl FnMut() -> Result<Guards, RequestError>,
) -> Result<Revision, RequestError> {
    commit_entry(hosted, |now_ms| event.encrypt(hosted, now_ms), writes, guards).await
}

async fn commit_entry(
    hosted: &HostedDomain,
    encrypt: impl Fn(u64) -> Result<EncryptedEntry, RequestError>,
    writes: &[Write],
    mut guards: impl FnMut() -> Result<Guards, RequestError>,
) -> Result<Revision, RequestError> {
    let txn = |now_ms| {
        let guards = guards()?;
        debug_assert!(
            guards.contains_key(&RecordId::singleton(Kind::DomainKeys))
                || writes.iter().all(|it| it.record.kind().is_public() || it.blob().is_none()),
            "a stale keyring's records could come back under a retired domain key"
        );
        let body = TxnBody::new(now_ms, encrypt(now_ms)?);
        Ok(NextStep::Commit(TxnBody { guards, writes: writes.to_vec(), ..body }, ()))
    };
    Ok(commit_decision(hosted, None, Instant::now() + COMMIT_TIMEOUT, txn).await?.revision)
}

/// Commits `writes` under fixed guards, without a retry. After a conflict, the caller either starts
/// over or leaves the work to the faster node.
pub(crate) async fn commit_event_without_retry(
    hosted: &HostedDomain,
    event: &SystemEvent,
    writes: &[Write],
    guards: Guards,
) -> Result<Revision, RequestError> {
    let mut guards = Some(guards);
    let once = || guards.take().ok_or_else(|| unavailable("a record changed in between; retry"));
    commit_event(hosted, event, writes, once).await
}

/// Commits an audit entry without guards or writes.
pub(crate) async fn record_event(
    hosted: &HostedDomain,
    event: &SystemEvent,
) -> Result<Revision, RequestError> {
    commit_event(hosted, event, &[], || Ok(BTreeMap::new())).await
}

/// Commits an audit entry during opening, before `keyring` is installed.
pub(crate) async fn record_event_with(
    hosted: &HostedDomain,
    keyring: &Keyring,
    event: &SystemEvent,
) -> Result<Revision, RequestError> {
    let encrypt = |now_ms| Ok(event.encrypt_with(keyring, hosted, now_ms));
    commit_entry(hosted, encrypt, &[], || Ok(BTreeMap::new())).await
}

/// Audits an action that needs no quorum, such as unsealing. If the entry cannot be committed
/// quickly, a background task commits the entry once this node is open and has a quorum.
pub(crate) async fn record_or_defer_event(hosted: &Arc<HostedDomain>, event: SystemEvent) {
    if hosted.is_open()
        && matches!(
            tokio::time::timeout(DEFER_AFTER, record_event(hosted, &event)).await,
            Ok(Ok(_))
        )
    {
        return;
    }
    defer_event(hosted, event);
}

/// Whether an entry that callers can repeat at will, such as a refusal, may be deferred. Half of
/// the queue is reserved for the other entries.
pub(crate) fn has_spare_room(hosted: &HostedDomain) -> bool {
    hosted.deferred_events.available_permits() > DEFERRED_EVENTS_MAX / 2
}

/// Commits an audit entry in the background, once this node is open and has a quorum.
pub(crate) fn defer_event(hosted: &Arc<HostedDomain>, mut event: SystemEvent) {
    let has_room = event.refused.is_empty() || has_spare_room(hosted);
    let permit = Arc::clone(&hosted.deferred_events).try_acquire_owned();
    let Some(permit) = permit.ok().filter(|_| has_room) else {
        let SystemEvent { action, refused, caller, .. } = &event;
        let certificate_serial = caller.as_ref().map(|caller| &caller.certificate_serial);
        warn!(
            action,
            certificate_serial,
            refused,
            "audit entry dropped: too many entries are waiting for an open node with a quorum. This line is the only record"
        );
        return;
    };
    event.parameters.push(("happenedMs", hosted.replica.own_clock_ms().to_string()));
    let hosted = Arc::downgrade(hosted);
    tokio::spawn(async move {
        while let Some(mut opened) = hosted.upgrade().map(|hosted| hosted.watch_open()) {
            // Wait without a strong reference, because the node may abandon the domain.
            let _ = opened.wait_for(|is_open| *is_open).await;
            let Some(hosted) = hosted.upgrade() else { break };
            if record_event(&hosted, &event).await.is_ok() {
                break;
            }
            drop(hosted);
            tokio::time::sleep(RETRY_AFTER).await;
        }
        drop(permit);
    });
}
