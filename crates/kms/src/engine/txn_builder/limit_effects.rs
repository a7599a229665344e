//! What limits and alerts add to a transaction.

use std::collections::BTreeMap;

use conclave_audit::alerts::alert_parameter;
use conclave_proto::audit::Pair;
use conclave_store::{CountedUse, CounterId};

/// Empty for a request that no limit and no alert matches. A refusal has only alerts.
#[derive(Default)]
pub(crate) struct LimitEffects {
    /// The number that each counter must still be below.
    pub(crate) guards: BTreeMap<CounterId, u32>,
    pub(crate) counted: Vec<CountedUse>,
    /// The 12 digits of the account of each statement that raises an alert, by its name in the entry.
    pub(crate) alerts: BTreeMap<String, String>,
}

impl LimitEffects {
    pub(super) fn parameter(&self) -> Option<Pair> {
        alert_parameter(self.alerts.keys().map(String::as_str))
    }
}
