//! An *action* is a call that changes something. `table.rs` lists them all.

use serde::de::DeserializeOwned;

use super::call::Call;
use super::output::CallOutput;
use crate::{command::Command, web::response::CallResult};

/// The part of an id that a person types to confirm.
const TYPED_ID_CHARS: usize = 8;

/// The parameters of an action, without the field `confirm`.
pub(super) trait Action: DeserializeOwned + Send + 'static {
    /// The result for the page. `()` becomes null.
    type Output: CallOutput;

    /// The commands with the same effect. The page asks while a person types, so any field may be
    /// empty.
    fn commands(&self) -> Vec<Command>;

    /// For a dangerous action, the text that the person must type: a verb and its subject.
    fn phrase(&self) -> Option<String> {
        None
    }

    /// Whether these parameters need a certificate, although the row admits sessions.
    fn needs_certificate(&self) -> bool {
        false
    }

    /// Runs after the guards of the console. The nodes decide about the person's rights.
    fn perform(self, call: Call) -> impl Future<Output = CallResult<Self::Output>> + Send;
}

/// The beginning of a long id, for a phrase.
pub(super) fn short_id(id: &str) -> &str {
    id.get(..TYPED_ID_CHARS).unwrap_or(id)
}
