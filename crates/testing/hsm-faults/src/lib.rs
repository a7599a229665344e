//! Test tools: SoftHSM tokens in temporary directories ([`softhsm`]), and a PKCS#11 proxy in front
//! of SoftHSM that injects faults into single calls ([`control`]).
//! [`swtpm`] runs software TPMs behind tpm2-pkcs11.
//!
//! The proxy is this crate, built as a shared library ([`module_path`]). A process that loads the
//! proxy needs two environment variables: [`CONTROL_VARIABLE`] and `SOFTHSM2_CONF`.

use std::path::PathBuf;

pub mod control;
mod proxy;
pub mod softhsm;
pub mod swtpm;

/// The environment variable that names the control file.
pub const CONTROL_VARIABLE: &str = "CONCLAVE_HSM_FAULTS";

/// The path of the faulty module that Cargo built for the running test.
///
/// # Panics
/// If the module was not built.
pub fn module_path() -> PathBuf {
    let test = std::env::current_exe().expect("the test binary has a path");
    let dir = test.parent().expect("the test binary is in a directory");
    let path = dir.join("libconclave_hsm_faults.so");
    assert!(path.exists(), "{} was not built; depend on conclave-hsm-faults", path.display());
    path
}
