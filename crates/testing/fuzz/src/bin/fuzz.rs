//! Runs libFuzzer on the target named by `CONCLAVE_FUZZ_TARGET`. Started by `scripts/fuzz`.
#![no_main]

use std::sync::LazyLock;

use conclave_fuzz::{TARGETS, Target, check};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("CONCLAVE_FUZZ_TARGET").unwrap_or_default();
    let found = TARGETS.iter().find(|target| target.name == name);
    found.expect("CONCLAVE_FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    check(&TARGET, input);
});
