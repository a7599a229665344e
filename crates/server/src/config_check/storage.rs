//! Checks the folders that a node writes to, and the settings of its remote targets. Sends nothing.

use std::path::Path;
use std::{env, fs};

use conclave_backup::{Location, Repository};
use rustix::fs::Access;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use crate::config::audit::Destination;
use crate::config::{Config, ConfigError, Warnings};

/// Variables of the AWS command line that the S3 client of a node does not read.
const UNREAD_VARIABLES: [&str; 2] = ["AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"];

/// Checks either the folders that a start needs, or those of the jobs, which may hang.
pub(super) fn check_folders(
    config: &Config,
    node: &str,
    stops_start: bool,
    warnings: &mut Warnings,
) -> Result<(), ConfigError> {
    let refused = |key, path: &Path, expected| {
        Err(ConfigError::Value { key, value: path.display().to_string(), expected })
    };
    if config.start_code_file.is_dir() {
        return refused("start_code_file", &config.start_code_file, "is a directory; name a file");
    }
    for (key, folder) in config.folders() {
        if stops_start != ["data_dir", "cache_dir", "start_code_file"].contains(&key) {
            continue;
        }
        let folder = Path::new(".").join(folder).join(if key == "cache_dir" { node } else { "" });
        let folder = folder.components().as_path();
        let Some(existing) = folder.ancestors().find(|path| path.exists()) else { continue };
        if !existing.is_dir() {
            if stops_start {
                return refused(
                    key,
                    existing,
                    "is not a directory; move the file, or choose another path",
                );
            }
            warnings.add(
                key,
                format!(
                    "{} is not a directory, so the job would fail; choose another path",
                    existing.display()
                ),
            );
        } else if let Err(error) = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK)
        {
            let effect =
                if stops_start { "the node would not start" } else { "the job would fail" };
            warnings.add(key, format!("this user cannot write to {}: {error}. Unless the service provides {} for the node's user, {effect}", existing.display(), folder.display()));
        }
    }
    Ok(())
}

pub(super) fn check_remote_targets(config: &Config, warnings: &mut Warnings) {
    if let Some(bucket @ Location::S3 { .. }) = config.backup.as_ref().map(|backup| &backup.to) {
        if let Err(error) = Repository::open(bucket) {
            warnings.add(
                "backup.to",
                format!("with the variables of this command, every backup would fail: {error}"),
            );
        }
        for name in UNREAD_VARIABLES.into_iter().filter(|name| env::var_os(name).is_some()) {
            warnings.add("backup.to", format!("the node does not read the variable {name}"));
        }
    }
    for target in &config.audit.targets {
        let Destination::Syslog(syslog) = &target.destination else { continue };
        let mut problems = vec![read_certificates(&syslog.ca).err()];
        problems.extend(syslog.identity.iter().map(|(cert, key)| check_identity(cert, key).err()));
        for problem in problems.into_iter().flatten() {
            warnings
                .add("audit.syslog", format!("shipping to {} would fail: {problem}", target.name));
        }
        if let Some(text) = describe_unread_certificates(&syslog.ca) {
            warnings.add("audit.syslog", text);
        }
    }
}

/// A warning, if the PEM file has certificates that the parser skips.
pub(crate) fn describe_unread_certificates(path: &Path) -> Option<String> {
    let unread = conclave_pki::count_unread_certificates(read_pem(path).ok()?.as_bytes());
    (unread > 0).then(|| {
        format!(
            "{unread} of the certificates in {} cannot be read, and are not used; {}",
            path.display(),
            conclave_pki::PEM_ADVICE
        )
    })
}

fn check_identity(cert: &Path, key: &Path) -> Result<(), String> {
    conclave_pki::parse_certified_key(read_pem(cert)?.as_bytes(), read_pem(key)?.as_bytes())
        .map(drop)
        .map_err(|error| format!("{} and {}: {error}", cert.display(), key.display()))
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read_pem(path)?;
    let certificates =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.ok().filter(|all| !all.is_empty());
    certificates.ok_or_else(|| format!("{} has no intact PEM certificate", path.display()))
}

fn read_pem(path: &Path) -> Result<zeroize::Zeroizing<String>, String> {
    // Opening a pipe would block.
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(format!("{} is not a regular file", path.display()));
    }
    conclave_input::read_pem(path).map_err(|error| error.to_string())
}
