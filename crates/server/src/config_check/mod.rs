//! `conclave server --check`: finds mistakes in a configuration before a restart does.
//!
//! The check follows the steps of a start. A problem is an error if every start would meet the
//! problem. The check runs outside the service, which may have another user, other variables and
//! folders that systemd creates. A problem that depends on these is a warning.

mod addresses;
mod key_file;
mod key_stores;
mod kms;
mod links;
mod member;
mod storage;

use std::path::Path;

use conclave_hsm::PinSource;
use conclave_pki::{ServerCertificate, TlsFiles, TlsMaterial};
use conclave_transport::Certificates;

use crate::config::{Config, ConfigError, Warnings};
use crate::data_dir::{peek_domain, renewed_tls};
use crate::node::start_error::StartError;

pub use key_file::has_share_under_key_file;
pub(crate) use storage::describe_unread_certificates;

/// The result for a configuration without errors.
#[derive(Debug)]
pub struct CheckedConfig {
    /// The node's name, from the certificate.
    pub node: String,
    /// Settings that do something else than they seem to, or that may stop a start or a job.
    pub warnings: Warnings,
}

/// Whether a node could start with the certificate in `tls`, or with one that it has renewed from it.
pub fn has_usable_certificate(tls: &TlsFiles, data_dir: &Path) -> bool {
    renewed_tls::load_certificates(tls, data_dir).is_ok()
}

/// Checks a configuration and the files that the configuration names.
///
/// The check is safe beside a running node: no configured port is bound, nothing is written or
/// locked, and no login is tried, because a wrong PIN could lock the HSM. A KMS key
/// gets one Encrypt and one Decrypt.
///
/// # Errors
/// The first error.
pub fn check_config(path: &Path) -> Result<CheckedConfig, StartError> {
    let config = Config::load(path)?;
    let material = &load_certificates(&config)?.active().material;
    let CheckedConfig { node, mut warnings } = check_start(&config, material)?;
    if let Some(xks) = &config.xks
        && let Some(text) = describe_expiry(&xks.load_certificate()?)
    {
        warnings.add("xks.cert", text);
    }
    storage::check_folders(&config, &node, false, &mut warnings)?;
    storage::check_remote_targets(&config, &mut warnings);
    links::check_link_files(&config, &mut warnings);
    key_file::check_key_file(&config, &node, &mut warnings)?;
    key_stores::check_store_files(&config, &mut warnings);
    kms::check_kms_keys(&config, &node, &mut warnings);
    for (key, file) in [("tls.ca", &config.tls.ca), ("tls.cert", &config.tls.cert)] {
        if let Some(text) = describe_unread_certificates(file) {
            warnings.add(key, text);
        }
    }
    if let Some(text) = material.warning() {
        warnings.add("tls.cert", text);
    }
    Ok(CheckedConfig { node, warnings })
}

/// The steps of [`check_config`] that can stop a start, for a node with the TLS material `own`.
pub(crate) fn check_start(config: &Config, own: &TlsMaterial) -> Result<CheckedConfig, StartError> {
    if !own.is_for_host(advertised_host(config)) {
        return Err(StartError::AdvertisedHost { advertised: config.api.advertise.clone() });
    }
    let mut warnings = config.warnings.clone();
    let (node, region) = (own.identity().name(), own.identity().region().map_or("", AsRef::as_ref));
    addresses::check_listeners(config, &mut warnings)?;
    check_hsm(config)?;
    storage::check_folders(config, node, true, &mut warnings)?;
    member::check_data_dir(config, (node, region), &mut warnings)?;
    Ok(CheckedConfig { node: node.to_owned(), warnings })
}

/// Loads the TLS files, and checks that the certificate covers the advertised API address.
pub(crate) fn load_certificates(config: &Config) -> Result<Certificates, StartError> {
    let certificates = renewed_tls::load_certificates(&config.tls, &config.data_dir)?;
    // A flaw that earlier releases accepted stops only a node that belongs to no domain.
    if config.domain.is_none() && matches!(peek_domain(&config.data_dir), Ok(None)) {
        certificates.active().material.check_flawless()?;
    }
    let advertised = config.api.advertise.clone();
    let certificates = certificates.require_host(advertised_host(config));
    certificates.ok_or(StartError::AdvertisedHost { advertised })
}

/// A warning about a certificate that is due for renewal.
pub(crate) fn describe_expiry(certificate: &ServerCertificate) -> Option<String> {
    let now = time::OffsetDateTime::now_utc().unix_timestamp();
    match certificate.expiry.not_after - now {
        ..0 => Some("the certificate or an intermediate has expired".to_owned()),
        _ if now < certificate.expiry.renew_after => None,
        left => Some(format!("the certificate or an intermediate ends in {} hours", left / 3600)),
    }
}

fn advertised_host(config: &Config) -> &str {
    let host = config.api.advertise.rsplit_once(':').map_or("", |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn check_hsm(config: &Config) -> Result<(), StartError> {
    let Some(hsm) = &config.seal.pkcs11 else { return Ok(()) };
    if !hsm.module.is_file() {
        let (key, value) = ("seal.pkcs11.module", hsm.module.display().to_string());
        let expected = "is not a file; install the vendor's PKCS#11 library, or correct the path";
        return Err(ConfigError::Value { key, value, expected }.into());
    }
    // Variables and credentials exist only inside the service.
    if matches!(hsm.pin, PinSource::File(_)) {
        hsm.pin.read()?;
    }
    Ok(())
}
