//! `conclave server --check`: finds mistakes in a configuration before a restart does.

use std::net::SocketAddr;
use std::path::Path;

use conclave_hsm::PinSource;
use conclave_transport::{Certificates, TlsLoadError};

use crate::config::{Config, ConfigError};
use crate::node::join_token::JoinTokenFile;
use crate::node::start_error::StartError;

/// Checks a configuration and the files that the configuration names. Returns the node's name.
///
/// The check is safe beside a running node: no port is bound, the data directory stays closed, and
/// no login is tried, because a wrong PIN could lock the HSM.
///
/// # Errors
/// The first problem.
pub fn check_config(path: &Path) -> Result<String, StartError> {
    let config = Config::load(path)?;
    let name = load_certificates(&config)?.active().material.identity().name().to_owned();
    check_ports(&config)?;
    if let Some(hsm) = &config.seal.pkcs11 {
        if !hsm.module.is_file() {
            let (key, value) = ("seal.pkcs11.module", hsm.module.display().to_string());
            let expected =
                "is not a file; install the vendor's PKCS#11 library, or correct the path";
            return Err(ConfigError::Value { key, value, expected }.into());
        }
        // Variables and credentials exist only inside the service.
        if matches!(hsm.pin, PinSource::File(_)) {
            hsm.pin.read()?;
        }
    }
    // A member needs no join token any more, and a pipe can be read only once.
    if let Some(token) = config.join_token.as_deref().filter(|path| path.is_file()) {
        JoinTokenFile::read(token, &name)?;
    }
    Ok(name)
}

/// Loads the TLS files, and checks that the certificate covers the advertised API address.
pub(crate) fn load_certificates(config: &Config) -> Result<Certificates, StartError> {
    let certificates = Certificates::load(&config.tls).map_err(|error| match error {
        TlsLoadError::Material(error) => StartError::Material(error),
        TlsLoadError::Config(error) => StartError::Tls(error),
    })?;
    let advertised = &config.api.advertise;
    let host = advertised.rsplit_once(':').map_or("", |(host, _)| host);
    if !certificates.active().material.is_for_host(host.trim_matches(['[', ']'])) {
        return Err(StartError::AdvertisedHost { advertised: advertised.clone() });
    }
    Ok(certificates)
}

fn check_ports(config: &Config) -> Result<(), ConfigError> {
    let mut taken = vec![config.api.listen];
    for (key, address) in [
        ("peer.listen", Some(config.peer.listen)),
        ("sigv4.listen", config.sigv4),
        ("probe.listen", config.probe.map(|probe| probe.listen)),
    ] {
        let Some(address) = address else { continue };
        if taken.iter().any(|other| overlap(address, *other)) {
            let expected = "is taken by another listener of this node; choose another port";
            return Err(ConfigError::Value { key, value: address.to_string(), expected });
        }
        taken.push(address);
    }
    Ok(())
}

fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let has_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
    a == b || (a.port() == b.port() && a.is_ipv4() == b.is_ipv4() && has_wildcard)
}
