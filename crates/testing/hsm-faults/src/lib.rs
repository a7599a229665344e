//! Test tools: SoftHSM tokens in temporary directories ([`softhsm`]), and a PKCS#11 proxy in front
//! of SoftHSM that injects faults into single calls ([`control`]).
//! [`swtpm`] runs software TPMs behind tpm2-pkcs11, and [`nss`] makes tokens of NSS.
//!
//! The proxy is this crate, built as a shared library ([`module_path`]). A process that loads the
//! proxy needs two environment variables: [`CONTROL_VARIABLE`] and `SOFTHSM2_CONF`.

use std::path::PathBuf;

pub mod control;
pub mod nss;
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
    // Cargo writes each build of a package to `build/PACKAGE/HASH/out`, and tells no test where
    // the library of a dependency is. It has just brought the right build up to date.
    let packages = test.ancestors().nth(4).expect("the test binary is in Cargo's build directory");
    let builds = packages.join(env!("CARGO_PKG_NAME"));
    let entries = std::fs::read_dir(&builds).into_iter().flatten().flatten();
    let modules = entries.map(|build| build.path().join("out/libconclave_hsm_faults.so"));
    let built = modules.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path)));
    let Some((_, newest)) = built.max() else {
        panic!("{} has no module; depend on conclave-hsm-faults", builds.display())
    };
    newest
}
