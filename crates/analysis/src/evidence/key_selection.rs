//! Selects the keys whose policies and grants a report needs, so that the others take no memory.

use std::collections::BTreeMap;

use super::html::ROWS_MAX;
use crate::access::{Key, Keys};
use crate::unused::gives_rights;

/// The first keys by name, whose rights the report shows, and all that matter for unused rights.
#[derive(Default)]
pub struct KeySelection {
    /// By name.
    first: BTreeMap<String, Key>,
    /// By ARN.
    others: BTreeMap<String, Key>,
}

impl KeySelection {
    /// `name` is that in the inventory.
    pub fn add(&mut self, name: &str, key: Key) {
        // An alias that moves during the listing can name two keys.
        if let Some(namesake) = self.first.insert(name.to_owned(), key) {
            self.others.insert(namesake.metadata.arn.clone(), namesake);
        }
        if self.first.len() > ROWS_MAX
            && let Some((_, last)) = self.first.pop_last()
            && gives_rights(&last)
        {
            self.others.insert(last.metadata.arn.clone(), last);
        }
    }

    /// The selected keys.
    pub fn finish(self) -> Keys {
        let mut keys = Keys::default();
        for key in self.others.into_values().chain(self.first.into_values()) {
            keys.insert(key.metadata.arn.clone(), key);
        }
        keys
    }
}
