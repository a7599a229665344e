//! Helpers for parsing policy elements. Every helper takes the path of the element for error
//! messages.

use std::collections::BTreeMap;

use super::json::Json;
use crate::error::{ElementError, PolicyError, truncated};
use crate::limits::VALUES_MAX;

/// The values of an element that has a negated form, such as `Action` and `NotAction`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selector<T> {
    /// True for the `Not…` form, which selects everything except the values.
    pub negated: bool,
    /// The listed values. Never empty.
    pub values: Vec<T>,
}

impl<T> Selector<T> {
    pub(crate) fn matches(&self, predicate: impl Fn(&T) -> bool) -> bool {
        self.values.iter().any(predicate) != self.negated
    }
}

/// Consumes the members of a JSON object by name, so unknown members are left over at the end.
pub(crate) struct ObjectReader {
    path: String,
    remaining: BTreeMap<String, Json>,
}

impl ObjectReader {
    pub(crate) fn new(path: String, json: Json) -> Result<Self, PolicyError> {
        match json {
            Json::Object(remaining) => Ok(Self { path, remaining }),
            other => Err(ElementError::Type { expected: "an object", found: other.kind() }
                .at(display_path(&path))),
        }
    }

    pub(crate) fn take(&mut self, member: &str) -> Option<Json> {
        self.remaining.remove(member)
    }

    pub(crate) fn require(&mut self, member: &'static str) -> Result<Json, PolicyError> {
        self.take(member)
            .ok_or_else(|| ElementError::Missing { member }.at(display_path(&self.path)))
    }

    /// Takes exactly one of two members, such as `Action` and `NotAction`. Returns the value, the
    /// member's name, and whether the member is the negated form.
    pub(crate) fn take_either(
        &mut self,
        name: &'static str,
        negated_name: &'static str,
    ) -> Result<(Json, &'static str, bool), PolicyError> {
        match (self.take(name), self.take(negated_name)) {
            (Some(json), None) => Ok((json, name, false)),
            (None, Some(json)) => Ok((json, negated_name, true)),
            (Some(_), Some(_)) => {
                Err(ElementError::Both { name, negated_name }.at(display_path(&self.path)))
            }
            (None, None) => {
                Err(ElementError::Missing { member: name }.at(display_path(&self.path)))
            }
        }
    }

    /// The path of a member of this object.
    pub(crate) fn path_of(&self, member: &str) -> String {
        if self.path.is_empty() { member.to_owned() } else { format!("{}.{member}", self.path) }
    }

    /// Fails if a member is left over. `known` lists the allowed members for the error.
    pub(crate) fn finish(self, known: &'static str) -> Result<(), PolicyError> {
        match self.remaining.into_keys().next() {
            None => Ok(()),
            Some(member) => {
                let member = truncated(&member);
                Err(ElementError::Unknown { member, known }.at(display_path(&self.path)))
            }
        }
    }
}

/// The path as shown in errors. The root of the document has an empty path.
fn display_path(path: &str) -> &str {
    if path.is_empty() { "The policy" } else { path }
}

pub(crate) fn parse_string(path: &str, json: Json) -> Result<String, PolicyError> {
    match json {
        Json::Text(text) => Ok(text),
        other => Err(ElementError::Type { expected: "a string", found: other.kind() }.at(path)),
    }
}

/// Accepts a single value or a list of 1 to `max` values.
pub(crate) fn one_or_many(path: &str, json: Json, max: usize) -> Result<Vec<Json>, PolicyError> {
    match json {
        Json::List(list) if list.is_empty() => Err(ElementError::Empty.at(path)),
        Json::List(list) if list.len() > max => Err(ElementError::TooMany { max }.at(path)),
        Json::List(list) => Ok(list),
        single => Ok(vec![single]),
    }
}

/// Accepts a non-empty string or a list of non-empty strings.
pub(crate) fn parse_strings(path: &str, json: Json) -> Result<Vec<String>, PolicyError> {
    let mut strings = Vec::new();
    for json in one_or_many(path, json, VALUES_MAX)? {
        let string = parse_string(path, json)?;
        if string.is_empty() {
            return Err(ElementError::Empty.at(path));
        }
        strings.push(string);
    }
    Ok(strings)
}
