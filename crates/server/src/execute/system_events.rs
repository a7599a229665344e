//! Audit entries of what a node does itself: unsealing, opening, sealing, init, releases of shares.
//!
//! A sealed node writes nothing into the domain. Its entries wait in memory, and follow when the node is open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_audit::entry::shorten_texts;
use conclave_crypto::SystemEntropy;
use conclave_kms::Caller;
use conclave_proto::audit::{Entry, Outcome, Pair, SealedEntry};
use conclave_seal::Keyring;
use conclave_store::{Kind, RecordId, Revision, TxnBody, Write};
use tracing::warn;

use crate::error::{RequestError, unavailable};
use crate::execute::commit::{COMMIT_TIMEOUT, NextStep, commit_decision};
use crate::hosted::records::Guards;
use crate::hosted::{DEFERRED_EVENTS_MAX, HostedDomain};

/// Before an entry that was not taken is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a caller waits for an entry that may also follow later.
const DEFER_AFTER: Duration = Duration::from_secs(1);

/// What happened, before it is dated and encrypted.
#[derive(Clone, Debug, Default)]
pub(crate) struct SystemEvent {
    /// Whose order it was. None: the node did it by itself.
    pub(crate) caller: Option<Caller>,
    pub(crate) action: &'static str,
    pub(crate) resources: Vec<String>,
    /// Sorted by name when the entry is made.
    pub(crate) parameters: Vec<(&'static str, String)>,
    /// Empty: it succeeded.
    pub(crate) refused: String,
}

impl SystemEvent {
    /// What a caller ordered, or was refused.
    pub(crate) fn by(caller: &Caller, action: &'static str, resources: Vec<String>) -> Self {
        Self { caller: Some(caller.clone()), action, resources, ..Self::default() }
    }

    /// The encrypted audit entry.
    ///
    /// # Errors
    /// If this node is sealed.
    pub(crate) fn encrypt(
        &self,
        hosted: &HostedDomain,
        now_ms: u64,
    ) -> Result<SealedEntry, RequestError> {
        hosted.with_keyring(|keyring| match keyring {
            Some(keyring) => Ok(self.encrypt_with(keyring, hosted, now_ms)),
            None => Err(unavailable("this node is sealed")),
        })
    }

    fn encrypt_with(&self, keyring: &Keyring, hosted: &HostedDomain, now_ms: u64) -> SealedEntry {
        let entry = self.entry(&hosted.name, &hosted.region, now_ms);
        keyring.seal_entry(&entry, &mut SystemEntropy)
    }

    /// The entry itself.
    pub(crate) fn entry(&self, node: &str, region: &str, now_ms: u64) -> Entry {
        let caller = self.caller.clone().unwrap_or_else(|| Caller::node(node));
        let pair = |(name, value): &(&str, String)| Pair {
            name: (*name).to_owned(),
            value: value.clone(),
        };
        let mut parameters: Vec<Pair> = self.parameters.iter().map(pair).collect();
        parameters.sort_by(|a, b| a.name.cmp(&b.name));
        let outcome = if self.refused.is_empty() { Outcome::Success } else { Outcome::Refused };
        let mut entry = Entry {
            resources: self.resources.clone(),
            parameters,
            outcome: outcome.into(),
            reason: self.refused.clone(),
            ..caller.entry(self.action, (node, region), now_ms)
        };
        shorten_texts(&mut entry);
        entry
    }
}

/// Commits an entry, with the writes that go with it, under guards read afresh at each attempt.
///
/// `guards` is asked anew after a conflict, and may refuse. If sealed records are written, they must
/// have the domain keys among them, as the keyring that sealed knew them.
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
    encrypt: impl Fn(u64) -> Result<SealedEntry, RequestError>,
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
    Ok(commit_decision(hosted, Instant::now() + COMMIT_TIMEOUT, txn).await?.revision)
}

/// Commits writes that were worked out from records as these guards have them. If one of those has
/// changed nothing is committed, and the caller works it out anew or leaves it to whoever was first.
pub(crate) async fn commit_event_once(
    hosted: &HostedDomain,
    event: &SystemEvent,
    writes: &[Write],
    guards: Guards,
) -> Result<Revision, RequestError> {
    let mut guards = Some(guards);
    let once = || guards.take().ok_or_else(|| unavailable("a record changed in between; retry"));
    commit_event(hosted, event, writes, once).await
}

/// Commits an entry that rests on nothing.
pub(crate) async fn record_event(
    hosted: &HostedDomain,
    event: &SystemEvent,
) -> Result<Revision, RequestError> {
    commit_event(hosted, event, &[], || Ok(BTreeMap::new())).await
}

/// Commits an entry of a node that is about to open, encrypted with its new keyring.
pub(crate) async fn record_event_with(
    hosted: &HostedDomain,
    keyring: &Keyring,
    event: &SystemEvent,
) -> Result<Revision, RequestError> {
    let encrypt = |now_ms| Ok(event.encrypt_with(keyring, hosted, now_ms));
    commit_entry(hosted, encrypt, &[], || Ok(BTreeMap::new())).await
}

/// Commits an entry of something that needs no quorum, such as an unsealing: at once if a majority takes the entry soon,
/// else as soon as this node is open and a majority does.
pub(crate) async fn record_or_defer_event(hosted: &Arc<HostedDomain>, mut event: SystemEvent) {
    if hosted.is_open()
        && matches!(
            tokio::time::timeout(DEFER_AFTER, record_event(hosted, &event)).await,
            Ok(Ok(_))
        )
    {
        return;
    }
    // Whoever may call can be refused often. That must not keep out what succeeded.
    let has_room = event.refused.is_empty()
        || hosted.deferred_events.available_permits() > DEFERRED_EVENTS_MAX / 2;
    let permit = Arc::clone(&hosted.deferred_events).try_acquire_owned();
    let Some(permit) = permit.ok().filter(|_| has_room) else {
        let SystemEvent { action, refused, caller, .. } = &event;
        let certificate_serial = caller.as_ref().map(|caller| &caller.certificate_serial);
        warn!(
            action,
            certificate_serial, refused, "too many audit entries wait: only this line tells"
        );
        return;
    };
    event.parameters.push(("happenedMs", hosted.replica.own_clock_ms().to_string()));
    let hosted = Arc::downgrade(hosted);
    tokio::spawn(async move {
        while let Some(mut opened) = hosted.upgrade().map(|hosted| hosted.watch_open()) {
            // Without the domain in hand: the node may give it up.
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
