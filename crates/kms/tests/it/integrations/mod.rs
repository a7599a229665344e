//! What the protocols of other software need from the core.

mod managed_keys;
mod transit;
mod transit_versions;
mod xks;

use conclave_store::feature_level;

use crate::common::{CallResult, Service};
use crate::import_helpers::refusal_text;

fn at_level(level: u32) -> Service {
    let mut service = Service::new();
    service.store.write(vec![feature_level::raise_to(level)]);
    service
}

#[track_caller]
fn assert_refused(result: CallResult, part: &str) {
    let text = refusal_text(&result.reply.unwrap_err());
    assert!(text.contains(part), "{text}");
}
