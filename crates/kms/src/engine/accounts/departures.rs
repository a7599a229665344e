//! Remembers who has removed the people of a further account, for the second person of a successor.

use std::collections::BTreeSet;

use conclave_proto::{Feature, record};

use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::records::PrincipalRecord;

/// Repetitions do not count, so only the end of many people's marks pushes a departure out.
const DEPARTED_PEOPLE_MAX: usize = 24;
/// The different callers who are remembered for one person and action.
const CALLERS_MAX: usize = 2;

impl TxnBuilder<'_> {
    /// Notes that the present request takes something away from `person`, if they have a mark.
    pub(crate) fn record_departure(&mut self, person: &PrincipalRecord) -> Result<(), DecideError> {
        let Some(id) = person.account.further().filter(|_| person.marked) else { return Ok(()) };
        if !self.reads.has(Feature::TokenKinds)? {
            return Ok(());
        }
        let Some(mut account) = self.reads.account(id)?.as_deref().cloned() else { return Ok(()) };
        let new = record::Departure {
            person: person.name.clone(),
            action: self.entry.action.clone(),
            caller: self.caller.principal.clone(),
            time_ms: self.now_ms,
        };
        add_departure(&mut account.departures, new);
        self.put_account(&account)
    }
}

fn add_departure(departures: &mut Vec<record::Departure>, new: record::Departure) {
    let is_alike = |old: &record::Departure| old.person == new.person && old.action == new.action;
    departures.retain(|old| !is_alike(old) || old.caller != new.caller);
    let alike: Vec<_> =
        (0..departures.len()).filter(|position| is_alike(&departures[*position])).collect();
    if alike.len() >= CALLERS_MAX {
        departures.remove(alike[0]);
    }
    departures.push(new);
    while departures.iter().map(|it| &it.person).collect::<BTreeSet<_>>().len()
        > DEPARTED_PEOPLE_MAX
    {
        departures.remove(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_about_one_person_push_no_other_departure_out() {
        let departure = |person: String, caller: String| record::Departure {
            person,
            caller,
            ..Default::default()
        };
        let mut departures = vec![departure("ben".to_owned(), "ada".to_owned())];
        for number in 0..1_000 {
            add_departure(&mut departures, departure("ada".to_owned(), number.to_string()));
        }
        assert_eq!((departures[0].person.as_str(), departures.len()), ("ben", 1 + CALLERS_MAX));
        for number in 0..1_000 {
            add_departure(&mut departures, departure(number.to_string(), "ada".to_owned()));
        }
        assert_eq!(departures.len(), DEPARTED_PEOPLE_MAX);
    }
}
