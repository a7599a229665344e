//! What the protocols of other software need from the core.

mod managed_keys;
mod transit;
mod transit_versions;
mod xks;

use crate::common::CallResult;
use crate::import_helpers::refusal_text;

#[track_caller]
fn assert_refused(result: CallResult, part: &str) {
    let text = refusal_text(&result.reply.unwrap_err());
    assert!(text.contains(part), "{text}");
}
