//! Turns a panic into a message that names the task or thread, as the reason for a stop.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `work`. After a panic, the caller must stop using the state that `work` has changed.
pub(crate) fn catch_panic<T>(name: &str, work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| describe_panic(name, panic))
}

pub(crate) fn describe_panic(name: &str, panic: Box<dyn Any + Send>) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("{name} panicked: {}", text.unwrap_or("no message"))
}
