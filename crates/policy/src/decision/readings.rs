//! The further readings of a request, under which a Deny applies too. An Allow has a single reading.

use super::matcher::Matcher;
use crate::context::{AccessRequest, Context, Reading};
use crate::syntax::document::{Statement, StatementEffect};

/// Compares the Deny statements of a single policy with the further readings of a request.
pub(crate) struct Readings<'a> {
    request: &'a AccessRequest<'a>,
    context: &'a Context,
    /// Has a budget of its own, so the readings never change the result of another statement.
    matcher: Matcher<'a>,
}

impl<'a> Readings<'a> {
    pub(crate) fn new(request: &'a AccessRequest<'a>, context: &'a Context) -> Self {
        Self { request, context, matcher: Matcher::new(context) }
    }

    /// The first further reading under which the resource and the conditions of a Deny match.
    pub(crate) fn find(&mut self, statement: &Statement) -> Option<Reading> {
        if statement.effect != StatementEffect::Deny {
            return None;
        }
        let mut readings = Vec::new();
        for (key, value) in self.context.alternatives() {
            if statement.condition_keys().any(|read| read == key) {
                let known = std::iter::once(Reading::default()).chain(readings.clone());
                readings.extend(known.map(|it: Reading| it.with(key.clone(), vec![value.clone()])));
            }
        }
        readings.into_iter().find(|reading| {
            self.matcher.reading = reading.clone();
            self.matcher.applies(statement, self.request.resource)
        })
    }
}
