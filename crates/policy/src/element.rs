//! Helpers for parsing policy elements. Every helper takes the path of the element for error
//! messages.

use std::collections::BTreeMap;

use crate::error::{Fault, PolicyError, truncated};
use crate::json::Json;
use crate::limits::VALUES_MAX;

/// The values of an element that has a negated form, such as `Action` and `NotAction`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed<T> {
    /// True for the `Not…` form, which selects everything except the values.
    pub except: bool,
    /// The listed values. Never empty.
    pub of: Vec<T>,
}

impl<T> Listed<T> {
    pub(crate) fn covers(&self, is: impl Fn(&T) -> bool) -> bool {
        self.of.iter().any(is) != self.except
    }
}

/// Consumes the members of a JSON object by name, so unknown members are left over at the end.
pub(crate) struct Members {
    at: String,
    left: BTreeMap<String, Json>,
}

impl Members {
    pub(crate) fn of(at: String, json: Json) -> Result<Self, PolicyError> {
        match json {
            Json::Object(left) => Ok(Self { at, left }),
            other => Err(Fault::Type { wanted: "an object", found: other.kind() }.at(named(&at))),
        }
    }

    pub(crate) fn take(&mut self, member: &str) -> Option<Json> {
        self.left.remove(member)
    }

    pub(crate) fn require(&mut self, member: &'static str) -> Result<Json, PolicyError> {
        self.take(member).ok_or_else(|| Fault::Missing { member }.at(named(&self.at)))
    }

    /// Takes exactly one of two members, such as `Action` and `NotAction`. Returns the value, the
    /// member's name, and whether the member is the negated form.
    pub(crate) fn either(
        &mut self,
        one: &'static str,
        negated_name: &'static str,
    ) -> Result<(Json, &'static str, bool), PolicyError> {
        match (self.take(one), self.take(negated_name)) {
            (Some(json), None) => Ok((json, one, false)),
            (None, Some(json)) => Ok((json, negated_name, true)),
            (Some(_), Some(_)) => Err(Fault::Both { one, negated_name }.at(named(&self.at))),
            (None, None) => Err(Fault::Missing { member: one }.at(named(&self.at))),
        }
    }

    /// The path of a member of this object.
    pub(crate) fn at(&self, member: &str) -> String {
        if self.at.is_empty() { member.to_owned() } else { format!("{}.{member}", self.at) }
    }

    /// Fails if a member is left over. `known` lists the allowed members for the error.
    pub(crate) fn end(self, known: &'static str) -> Result<(), PolicyError> {
        match self.left.into_keys().next() {
            None => Ok(()),
            Some(member) => {
                let member = truncated(&member);
                Err(Fault::Unknown { member, known }.at(named(&self.at)))
            }
        }
    }
}

/// The path as shown in errors. The root of the document has an empty path.
fn named(at: &str) -> &str {
    if at.is_empty() { "The policy" } else { at }
}

pub(crate) fn text(at: &str, json: Json) -> Result<String, PolicyError> {
    match json {
        Json::Text(text) => Ok(text),
        other => Err(Fault::Type { wanted: "a string", found: other.kind() }.at(at)),
    }
}

/// Accepts a single value or a list of 1 to `max` values.
pub(crate) fn one_or_many(at: &str, json: Json, max: usize) -> Result<Vec<Json>, PolicyError> {
    match json {
        Json::List(list) if list.is_empty() => Err(Fault::Empty.at(at)),
        Json::List(list) if list.len() > max => Err(Fault::TooMany { max }.at(at)),
        Json::List(list) => Ok(list),
        single => Ok(vec![single]),
    }
}

/// Accepts a non-empty string or a list of non-empty strings.
pub(crate) fn texts(at: &str, json: Json) -> Result<Vec<String>, PolicyError> {
    let mut strings = Vec::new();
    for json in one_or_many(at, json, VALUES_MAX)? {
        let string = text(at, json)?;
        if string.is_empty() {
            return Err(Fault::Empty.at(at));
        }
        strings.push(string);
    }
    Ok(strings)
}
