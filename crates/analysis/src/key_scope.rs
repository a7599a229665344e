//! The keys that a name stands for in a question about the past.
//!
//! The log has a request under its key, and not under the alias that the caller has used. An alias
//! can move, as in each rotation of a transit key for signatures. So an alias stands for every key
//! that it has named.

use conclave_audit::accounts::caller_account;
use conclave_audit::action::AuditAction;
use conclave_audit::aliases::AliasHistory;
use conclave_kms::AliasName;
use conclave_proto::{audit::Entry, v1::ListAuditRequest};

use crate::text::{key_id, utc};

/// A note names so many former keys.
const KEYS_SHOWN_MAX: usize = 5;

/// The keys of a question.
#[derive(Debug, Default)]
pub struct KeyScope {
    /// ARNs, the present key first. A key that the caller may not read can be a bare id.
    pub keys: Vec<String>,
    /// The ARNs of the present key's aliases. The request of an unknown principal has only an alias.
    pub aliases: Vec<String>,
    /// A sentence if an alias has named other keys.
    pub note: Option<String>,
}

impl KeyScope {
    /// The scope of a single key.
    pub fn of_key(key: String, aliases: Vec<String>) -> Self {
        Self { keys: vec![key], aliases, note: None }
    }

    /// The searches for the entries that give `alias` to a key, or take it away.
    pub fn searches(alias: &str) -> [ListAuditRequest; 2] {
        let successes = ListAuditRequest { outcome: "success".to_owned(), ..Default::default() };
        // These two ways to get an alias have it only in a parameter.
        let action = match AliasName::service_in(alias_name(alias)) {
            Some(_) => AuditAction::CreateKey,
            None => AuditAction::MigrateAlias,
        };
        [
            ListAuditRequest { resource: alias.to_owned(), ..successes.clone() },
            ListAuditRequest { action: action.name().to_owned(), ..successes },
        ]
    }

    /// Adds the other keys of `alias`, a name or an ARN. `entries` are the results of
    /// [`Self::searches`], in the order of the log, and all of the alias's account.
    pub fn add_former_keys(&mut self, alias: &str, entries: &[Entry]) {
        let mut resources = entries.iter().flat_map(|entry| &entry.resources);
        let Some((prefix, _)) = resources.find_map(|arn| arn.split_once(":key/")) else { return };
        let name = alias_name(alias);
        let arn = format!("{prefix}:{name}");
        if alias != name && alias != arn {
            return; // The alias of another domain.
        }
        // The entries of a further account's own callers have its id.
        let account = entries.iter().filter_map(caller_account).find(|id| prefix.ends_with(id));
        let mut history = AliasHistory::default();
        for entry in entries {
            history.add(entry);
        }
        let mut tenures = Vec::from_iter(self.keys.first().map(|it| format!("{} now", key_id(it))));
        // The searches find no destruction, so the last key of the log may have lost the alias.
        let last = history.key_of(account, name).map(|id| (id, "earlier".to_owned()));
        let former = history.former_keys_of(account, name).into_iter().rev();
        let former = former.map(|it| (it.key_id, format!("before {}", utc(it.until_ms))));
        let known = tenures.len();
        for (id, time) in last.into_iter().chain(former) {
            if self.keys[..known].iter().all(|key| key_id(key) != id) {
                self.keys.push(format!("{prefix}:key/{id}"));
                tenures.push(format!("{id} {time}"));
            }
        }
        if tenures.len() == known {
            return;
        }
        if !self.aliases.contains(&arn) {
            self.aliases.push(arn);
        }
        if tenures.len() > KEYS_SHOWN_MAX {
            let more = tenures.split_off(KEYS_SHOWN_MAX).len();
            tenures.push(format!("and {more} more"));
        }
        self.note = Some(format!(
            "The answer covers the whole history of each key that {name} has named: {}. For a single key, pass its id.",
            tenures.join(", ")
        ));
    }

    /// Limits a search to the scope.
    pub fn limit(&self, request: &mut ListAuditRequest) {
        let mut names = self.keys.iter().chain(&self.aliases).cloned();
        request.resource = names.next().unwrap_or_default();
        request.more_resources = names.collect();
    }

    /// Whether the key with this ARN belongs to the scope.
    pub fn includes(&self, arn: &str) -> bool {
        self.keys.iter().any(|key| key_id(key).eq_ignore_ascii_case(key_id(arn)))
    }
}

/// `alias/NAME`, also from an ARN.
fn alias_name(alias: &str) -> &str {
    alias.rsplit(':').next().unwrap_or(alias)
}
