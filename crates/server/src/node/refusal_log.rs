//! The refusals of credentials, until a loop audits them.
//!
//! The holder of a refused credential can call at will, so the table has a limit, and repetitions
//! only count.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use conclave_kms::{Caller, Refusal};
use conclave_transport::QuotaGroup;
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

/// The refused credentials of one [`Class`] at a time. Further refusals are only counted.
const REFUSED_MAX: usize = 64;
/// The same for a class of a further account.
const REFUSED_OF_ACCOUNT_MAX: usize = 16;
/// The least time between two summaries for the same credential.
pub(crate) const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);

/// One refused call.
#[derive(Clone)]
pub(crate) struct RefusedCall {
    pub(crate) caller: Caller,
    pub(crate) reason: Refusal,
    /// `api`, `peer` or `sigv4`.
    pub(crate) listener: &'static str,
    /// Whether the caller has proved to have the credential's secret.
    pub(crate) is_key_proved: bool,
    pub(crate) group: Option<QuotaGroup>,
}

/// The refusals of one credential since its last audit entry.
#[derive(Clone)]
pub(crate) struct Refusals {
    pub(crate) last: RefusedCall,
    pub(crate) count: u64,
    due: Instant,
    /// Whether a request has had an audit entry of its own, since the credential was last quiet.
    has_request_entry: bool,
}

#[derive(Default)]
pub(crate) struct RefusalLog {
    refused: Mutex<HashMap<Credential, Refusals>>,
    /// The refusals that have found the table full, and have no audit entry yet.
    pub(crate) unlisted: AtomicU64,
}

#[derive(PartialEq, Eq, Hash)]
enum Credential {
    /// The hash of the signed part.
    Certificate([u8; 32]),
    /// The sessions under one trusted subject count together, since a holder can have any number.
    Name(String),
}

/// Each class has its own room in the table, so that its refusals cannot hide those of another.
#[derive(PartialEq, Eq)]
struct Class {
    further_account: Option<QuotaGroup>,
    is_node: bool,
    /// Anybody can collect copies of certificates, and show them once they have expired.
    is_key_proved: bool,
}

impl RefusedCall {
    /// The call of a client whose certificate or signature is genuine.
    pub(crate) fn by(caller: Caller, reason: Refusal, group: Option<QuotaGroup>) -> Self {
        let listener = if caller.certificate.is_some() { "api" } else { "sigv4" };
        Self { caller, reason, listener, is_key_proved: true, group }
    }

    fn class(&self) -> Class {
        Class {
            further_account: self.group.filter(|group| group.is_capped()),
            is_node: self.caller.principal.starts_with("node/"),
            is_key_proved: self.is_key_proved,
        }
    }
}

impl RefusalLog {
    /// Counts the refusal of a call that has no audit entry of its own.
    pub(crate) fn count(&self, call: RefusedCall, now: Instant) {
        self.update(call, now, |refusals| refusals.count += 1);
    }

    /// Counts the refusal of a request, unless it is the first for its credential. Returns whether
    /// it is the first: the caller must then commit the request's own audit entry.
    #[must_use]
    pub(crate) fn count_unless_first(&self, call: RefusedCall, now: Instant) -> bool {
        let mut is_first = false;
        self.update(call, now, |refusals| {
            is_first = !std::mem::replace(&mut refusals.has_request_entry, true);
            if !is_first {
                refusals.count += 1;
            } else if refusals.count == 0 {
                refusals.due = now + REFUSAL_INTERVAL;
            }
        });
        is_first
    }

    /// The refusals that need an audit entry by `now`. Forgets the credentials that have been quiet.
    pub(crate) fn due(&self, now: Instant) -> Vec<Refusals> {
        let mut refused = self.refused();
        refused.retain(|_, it| it.count > 0 || it.due > now);
        refused.values().filter(|it| it.due <= now).cloned().collect()
    }

    pub(crate) fn mark_audited(&self, audited: &Refusals, now: Instant) {
        if let Some(known) = self.refused().get_mut(&Credential::of(&audited.last.caller)) {
            known.count = known.count.saturating_sub(audited.count);
            known.due = now + REFUSAL_INTERVAL;
        }
    }

    fn update(&self, call: RefusedCall, now: Instant, change: impl FnOnce(&mut Refusals)) {
        let credential = Credential::of(&call.caller);
        let mut refused = self.refused();
        if let Some(known) = refused.get_mut(&credential) {
            known.last = call;
            change(known);
        } else if has_room(&refused, &call) {
            let RefusedCall { caller, reason, listener, .. } = &call;
            let Caller { principal, certificate_serial, source_address, .. } = caller;
            warn!(principal, certificate_serial, listener, remote = source_address, %reason, "refused a credential");
            let new = Refusals { last: call, count: 0, due: now, has_request_entry: false };
            change(refused.entry(credential).or_insert(new));
        } else {
            self.unlisted.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn refused(&self) -> MutexGuard<'_, HashMap<Credential, Refusals>> {
        self.refused.lock()
    }
}

fn has_room(refused: &HashMap<Credential, Refusals>, call: &RefusedCall) -> bool {
    let class = call.class();
    let listed = refused.values().filter(|known| known.last.class() == class).count();
    listed < if class.further_account.is_some() { REFUSED_OF_ACCOUNT_MAX } else { REFUSED_MAX }
}

impl Credential {
    fn of(caller: &Caller) -> Self {
        match (&caller.certificate, &caller.session) {
            (Some(certificate), _) => Self::Certificate(*certificate.tbs_sha256()),
            (None, Some(session)) => Self::Name(session.quota_name()),
            (None, None) => Self::Name(caller.principal.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use conclave_kms::certificates::CertificateRefusal;

    use super::*;

    fn call(name: &str) -> RefusedCall {
        let caller = Caller { principal: name.to_owned(), ..Caller::node(name) };
        RefusedCall::by(caller, CertificateRefusal::TokenUsed.into(), None)
    }

    /// The counts in the summaries that are due.
    fn audit(log: &RefusalLog, now: Instant) -> Vec<u64> {
        let due = log.due(now);
        due.iter().for_each(|refusals| log.mark_audited(refusals, now));
        due.iter().map(|refusals| refusals.count).collect()
    }

    #[test]
    fn the_first_request_has_an_entry_and_the_others_one_summary_a_minute() {
        let log = RefusalLog::default();
        let began = Instant::now();
        let minute = |number: u32| began + number * REFUSAL_INTERVAL;
        let firsts = |now| (0..100).filter(|_| log.count_unless_first(call("a"), now)).count();
        assert_eq!(firsts(minute(0)), 1);
        assert_eq!(audit(&log, minute(0)), [0; 0]);
        assert_eq!(audit(&log, minute(1)), [99]);
        assert_eq!(firsts(minute(1)), 0);
        assert_eq!(audit(&log, minute(2)), [100]);
        assert_eq!(audit(&log, minute(3)), [0; 0]);
        assert_eq!(firsts(minute(3)), 1, "after a quiet minute");
    }

    #[test]
    fn a_call_without_a_request_is_audited_at_once_and_hides_no_request() {
        let log = RefusalLog::default();
        let now = Instant::now();
        log.count(call("a"), now);
        assert!(log.count_unless_first(call("a"), now));
        assert_eq!(audit(&log, now), [1]);
        log.count(call("a"), now);
        assert_eq!(audit(&log, now), [0; 0]);
    }

    #[test]
    fn many_credentials_get_a_bounded_number_of_entries() {
        let log = RefusalLog::default();
        let is_first =
            |number: &usize| log.count_unless_first(call(&number.to_string()), Instant::now());
        assert_eq!((0..REFUSED_MAX + 10).filter(is_first).count(), REFUSED_MAX);
        assert_eq!(log.unlisted.load(Ordering::Relaxed), 10);
    }

    #[test]
    fn clients_nodes_and_copied_certificates_do_not_hide_each_other() {
        let (log, now) = (RefusalLog::default(), Instant::now());
        for (name, is_key_proved) in
            [("copy", false), ("node/copy", false), ("app", true), ("node/n", true)]
        {
            for number in 0..=REFUSED_MAX {
                log.count(RefusedCall { is_key_proved, ..call(&format!("{name}{number}")) }, now);
            }
            assert_eq!(audit(&log, now).len(), REFUSED_MAX, "{name}");
        }
        assert_eq!(log.unlisted.load(Ordering::Relaxed), 4);
    }

    #[test]
    fn a_further_account_cannot_fill_the_table() {
        let log = RefusalLog::default();
        let is_first = |name: &str, group| {
            log.count_unless_first(RefusedCall { group: Some(group), ..call(name) }, Instant::now())
        };
        let listed = (0..100).filter(|it| is_first(&it.to_string(), QuotaGroup::Account(1)));
        assert_eq!(listed.count(), REFUSED_OF_ACCOUNT_MAX);
        assert!(is_first("a", QuotaGroup::Account(2)) && is_first("b", QuotaGroup::FirstAccount));
    }
}
