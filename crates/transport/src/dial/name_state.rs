//! What a resolver knows about one name, and how long a caller waits for a running lookup.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// A working name server answers within this time. A longer lookup counts as slow.
pub(super) const PROMPT_LOOKUP: Duration = Duration::from_millis(200);
/// Only ends a hanging lookup. By default, glibc gives up on three silent name servers after 30 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// For this long after a slow lookup, nobody waits for the next one.
const SLOW_PERIOD: Duration = Duration::from_secs(60);
/// Limits the connections that one answer can cause.
const ADDRESSES_MAX: usize = 16;

/// A name has no known address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LookupError {
    #[error("DNS gives no address for {host}: {cause}")]
    Failed { host: String, cause: String },
    #[error("the DNS lookup of {host} has not been answered yet")]
    Unanswered { host: String },
}

impl From<LookupError> for io::Error {
    fn from(error: LookupError) -> Self {
        Self::other(error)
    }
}

/// A name whose last lookup has failed.
#[derive(Clone, Debug)]
pub struct FailingName {
    /// The name.
    pub host: String,
    /// The failure of the last lookup.
    pub error: LookupError,
    /// The addresses from the last successful lookup, which connections still use.
    pub kept: Vec<IpAddr>,
    /// When a connection last needed the name.
    pub used_at: Option<Instant>,
}

/// A finished lookup.
#[derive(Clone)]
pub(super) struct Lookup {
    /// The addresses, without ports, or else the cause of the failure.
    pub(super) result: Result<Vec<SocketAddr>, String>,
    pub(super) began: Instant,
    pub(super) ended: Instant,
}

#[derive(Default)]
pub(super) struct NameState {
    /// The addresses from the last successful lookup.
    kept: Vec<SocketAddr>,
    /// The address that took the last connection.
    pub(super) preferred: Option<IpAddr>,
    pub(super) last: Option<Lookup>,
    pub(super) running_since: Option<Instant>,
    pub(super) used_at: Option<Instant>,
}

impl NameState {
    pub(super) fn record(&mut self, lookup: Lookup) {
        if let Ok(addresses) = &lookup.result {
            self.kept = addresses.iter().copied().take(ADDRESSES_MAX).collect();
        }
        self.last = Some(lookup);
    }

    /// Whether to start a lookup, if an outcome is good for `age_max`.
    pub(super) fn needs_lookup(&self, age_max: Duration, now: Instant) -> bool {
        self.running_since.is_none()
            && self.last.as_ref().is_none_or(|last| now >= last.ended + age_max)
    }

    /// How long a caller waits for the running lookup. Only the first lookup is worth a long wait.
    pub(super) fn wait_max(&self, now: Instant) -> Duration {
        let Some(began) = self.running_since else { return Duration::ZERO };
        let was_slow = |last: &Lookup| {
            last.ended > last.began + PROMPT_LOOKUP && now < last.ended + SLOW_PERIOD
        };
        let limit = match &self.last {
            None => LOOKUP_TIMEOUT,
            Some(last) if was_slow(last) => Duration::ZERO,
            Some(_) => PROMPT_LOOKUP,
        };
        (began + limit).saturating_duration_since(now)
    }

    /// The known addresses, the preferred address first. Never empty.
    pub(super) fn addresses(&self, host: &str) -> Result<Vec<SocketAddr>, LookupError> {
        if self.kept.is_empty() {
            let unanswered = || LookupError::Unanswered { host: host.to_owned() };
            return Err(self.last_error(host).unwrap_or_else(unanswered));
        }
        let mut addresses = self.kept.clone();
        addresses.sort_by_key(|address| Some(address.ip()) != self.preferred);
        Ok(addresses)
    }

    pub(super) fn failure(&self, host: &str) -> Option<FailingName> {
        Some(FailingName {
            error: self.last_error(host)?,
            host: host.to_owned(),
            kept: self.kept.iter().map(SocketAddr::ip).collect(),
            used_at: self.used_at,
        })
    }

    fn last_error(&self, host: &str) -> Option<LookupError> {
        let cause = self.last.as_ref()?.result.as_ref().err()?.clone();
        Some(LookupError::Failed { host: host.to_owned(), cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_lookup_of_a_name_is_worth_a_long_wait() {
        let began = Instant::now();
        let ended = began + Duration::from_secs(5);
        let mut state = NameState { running_since: Some(began), ..NameState::default() };
        assert_eq!(state.wait_max(ended), LOOKUP_TIMEOUT - Duration::from_secs(5));

        for result in [Ok(vec!["127.0.0.1:0".parse().unwrap()]), Err("silence".to_owned())] {
            state.record(Lookup { result: result.clone(), began, ended });
            state.running_since = Some(ended);
            assert_eq!(state.wait_max(ended), Duration::ZERO, "the name server is slow");

            let later = ended + SLOW_PERIOD;
            state.running_since = Some(later);
            assert_eq!(state.wait_max(later), PROMPT_LOOKUP, "the name server may be back");

            state.record(Lookup { result, began: later, ended: later });
            assert_eq!(state.wait_max(later), PROMPT_LOOKUP, "a new address counts at once");
            assert_eq!(state.wait_max(later + PROMPT_LOOKUP), Duration::ZERO);
        }
    }
}
