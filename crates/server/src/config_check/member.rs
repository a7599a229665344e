//! Checks that the data directory, or else the join token, fits the configuration.

use std::io::ErrorKind;

use conclave_seal::{DomainId, SealId, StoredShare};

use crate::config::{Config, Warnings};
use crate::data_dir::error::DataDirError;
use crate::data_dir::peek_domain;
use crate::hosted::region::check_saved;
use crate::hosted::status_texts::NO_DOMAIN_ID;
use crate::node::join_token::JoinTokenFile;
use crate::node::start_error::StartError;

/// A running node deletes files while the check reads the directory, so only a lasting error counts.
const ATTEMPTS: usize = 3;

pub(super) fn check_data_dir(
    config: &Config,
    (node, region): (&str, &str),
    warnings: &mut Warnings,
) -> Result<(), StartError> {
    let mut shares = read_shares(config, node);
    for _ in 1..ATTEMPTS {
        shares = shares.or_else(|_| read_shares(config, node));
    }
    match shares {
        Ok(Some(shares)) => {
            if let Some(newest) = shares.last() {
                check_seal(config, &newest.share.wrap.seal(), warnings);
            }
            let saved = peek_domain(&config.data_dir).ok().flatten();
            let saved = saved.and_then(|dir| dir.regions().ok().flatten());
            if let Err(reason) = check_saved(saved.as_ref(), node, region) {
                warnings.add("tls.cert", format!("would keep the node sealed: {reason}"));
            }
            Ok(())
        }
        Ok(None) => check_join_token(config, node, warnings),
        Err(StartError::DataDir(DataDirError::Io { path, source }))
            if [ErrorKind::PermissionDenied, ErrorKind::NotFound].contains(&source.kind()) =>
        {
            warnings.add(
                "data_dir",
                format!(
                    "was not checked: {}: {source}; repeat the check as the node's user",
                    path.display()
                ),
            );
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Warns if the configuration cannot open a share under `seal`.
fn check_seal(config: &Config, seal: &SealId, warnings: &mut Warnings) {
    if *seal == SealId::Pkcs11 && config.seal.pkcs11.is_none() {
        warnings.add("seal.pkcs11", "is missing, but an HSM encrypts this node's share, so the node would stay sealed; put the section back");
    }
    if *seal == SealId::File && config.seal.file.is_none() {
        warnings.add("seal.file", "is missing, but a key file encrypts this node's share, so the node would stay sealed; add the section, which may be empty");
    }
    // The node may be about to change to the seal `kms`.
    if config.domain.is_none() && config.seal.kms_keys().next().is_some() {
        let text = format!("is missing, so under a KMS the node would stay sealed: {NO_DOMAIN_ID}");
        warnings.add("domain_id", text);
    }
    let Some(key) = seal.kms_key() else { return };
    if !config.seal.kms_keys().any(|(_, settings)| settings.key == *key) {
        warnings.add("seal.kms", format!("the key {key} encrypts this node's share, so the node would stay sealed; name this key in [seal.kms] or [seal.previous_kms]"));
    }
}

/// The shares that a start would use, oldest first. `None` if the node has no domain.
pub(super) fn read_shares(
    config: &Config,
    node: &str,
) -> Result<Option<Vec<StoredShare>>, StartError> {
    let Some(dir) = peek_domain(&config.data_dir)? else { return Ok(None) };
    dir.check_log()?;
    dir.check_owner(node)?;
    let (domain, mut shares) = (DomainId(dir.domain_id), Vec::new());
    for (epoch, bytes) in dir.shares()? {
        let stored = StoredShare::parse(&bytes)?;
        stored.plan.check(domain, domain).map_err(|_| StartError::ForeignShare { epoch })?;
        shares.push(stored);
    }
    let newest = shares.last().map(|stored| stored.plan.operator.identity.domain());
    if let (Some(expected), Some(found)) = (config.domain, newest) {
        shares.retain(|stored| stored.plan.check(domain, expected).is_ok());
        if shares.is_empty() {
            return Err(StartError::OtherDomain { found, expected });
        }
    }
    Ok(Some(shares))
}

fn check_join_token(
    config: &Config,
    node: &str,
    warnings: &mut Warnings,
) -> Result<(), StartError> {
    let Some(path) = &config.join_token else { return Ok(()) };
    match path.metadata() {
        Ok(found) if found.is_file() || found.is_dir() => drop(JoinTokenFile::read(path, node)?),
        // A pipe can be read only once.
        Ok(_) => {}
        Err(error) => warnings.add("join_token", format!("{}: {error}. This node is no member yet, and starts only if the service provides the file", path.display())),
    }
    Ok(())
}
