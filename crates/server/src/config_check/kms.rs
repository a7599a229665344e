//! Tries the KMS keys of the seal. Unlike a wrong PIN, a refused call locks nothing.

use conclave_remote_kms::RemoteKms;

use crate::config::{Config, Warnings};

/// Only warns, because the service may have other variables, files and network rules.
pub(super) fn check_kms_keys(config: &Config, node: &str, warnings: &mut Warnings) {
    for (section, settings) in config.seal.kms_keys() {
        if let Err(reason) = test(&RemoteKms::new(settings.clone(), node)) {
            warnings.add(section, format!("does not work for this command: {reason}"));
        }
    }
}

/// Runs on a thread of its own, because the caller may be inside a runtime.
fn test(kms: &RemoteKms) -> Result<(), String> {
    let run = || -> Result<(), String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let tested = runtime.block_on(kms.test());
        // A read of a file may still hang.
        runtime.shutdown_background();
        tested.map_err(|error| error.to_string())
    };
    std::thread::scope(|scope| scope.spawn(run).join()).map_err(|_| "the test has panicked")?
}
