//! What the results of all calls have in common.

use serde::Serialize;
use serde_json::json;

use crate::web::response::CallResult;

/// A type that a call may return.
#[cfg(not(test))]
pub(super) trait CallOutput: Serialize + 'static {}
#[cfg(not(test))]
impl<T: Serialize + 'static> CallOutput for T {}

/// In tests, a result also needs a TypeScript type, so no call can return untyped JSON.
#[cfg(test)]
pub(super) trait CallOutput: Serialize + ts_rs::TS + 'static {}
#[cfg(test)]
impl<T: Serialize + ts_rs::TS + 'static> CallOutput for T {}

/// One page of a listing.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Page<Item> {
    pub(super) items: Vec<Item>,
    /// The marker of the next page. Null on the last page.
    pub(super) next: Option<String>,
}

pub(super) fn to_json<T: CallOutput>(result: CallResult<T>) -> CallResult {
    result.map(|output| json!(output))
}
