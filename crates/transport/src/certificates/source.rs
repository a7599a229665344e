//! The files of a node's certificate, and the choice between the configured and the renewed
//! certificate.
//!
//! The renewed file has a heading, the chain and the key. The heading names the configured
//! certificate from which the renewals began, so another configured certificate ends the use of the
//! file. The family in the serial is not enough for this, because a new CA may reuse a serial.
//!
//! The *previous* file is the renewed file from before the last renewal. It serves if the renewed
//! file does not, for example after a renewal under a fast clock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use conclave_input::time::unix_secs;
use conclave_pki::{
    ConfigError, FileError, Identity, IdentityKind, MaterialError, TlsFiles, TlsMaterial, TlsPem,
    pem_text, read_private,
};

/// A renewed certificate yields to a configured certificate that lasts longer, this many seconds
/// before its end. Longer than the interval of the reload.
const ENDING_SECS: i64 = 3;

/// Why TLS files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsLoadError {
    /// The files are unreadable or invalid.
    #[error(transparent)]
    Material(#[from] MaterialError),
    /// rustls refused the material.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// Why a node can use neither its configured nor its renewed certificate.
#[derive(Debug, thiserror::Error)]
pub enum NodeTlsError {
    /// The configured files are unusable, and no certificate was renewed from them.
    #[error(transparent)]
    Configured(#[from] TlsLoadError),
    /// The renewed certificate is unusable too.
    #[error("{configured}. The renewed certificate is unusable too: {renewed}")]
    Both {
        /// The problem with the configured files.
        configured: Box<TlsLoadError>,
        /// The path of the renewed file, and its problem.
        renewed: String,
    },
}

impl NodeTlsError {
    /// The configured certificate, if its expiry is the cause.
    pub fn expired_certificate(&self) -> Option<&Identity> {
        let configured = match self {
            Self::Configured(error) => error,
            Self::Both { configured, .. } => &**configured,
        };
        match configured {
            TlsLoadError::Material(MaterialError::Expired { identity, .. }) => Some(identity),
            _ => None,
        }
    }
}

/// The paths of a node's TLS files.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) configured: TlsFiles,
    /// Written by the node, and absent before the first renewal.
    pub(super) renewed: Option<PathBuf>,
}

/// The certificate that a [`Source`] has chosen.
pub(super) struct Chosen {
    pub(super) material: TlsMaterial,
    pub(super) configured: Arc<TlsPem>,
    /// Why a renewed file that may belong to the configured certificate is not used.
    pub(super) renewed_problem: Option<String>,
}

impl Source {
    /// Changes with any of the files.
    pub(super) fn digest(&self) -> Result<[u8; 32], String> {
        let mut digest = TlsPem::read(&self.configured).map_err(|it| it.to_string())?.digest();
        let renewed = self.renewed.clone().and_then(|path| {
            TlsPem::read(&TlsFiles { ca: path.clone(), cert: path.clone(), key: path }).ok()
        });
        for (byte, other) in digest.iter_mut().zip(renewed.map_or([0; 32], |it| it.digest())) {
            *byte ^= other;
        }
        Ok(digest)
    }

    /// Reads and checks the files, and prefers a valid successor of the configured certificate.
    pub(super) fn choose(&self, now: SystemTime) -> Result<Chosen, NodeTlsError> {
        let read = TlsPem::read(&self.configured).map_err(MaterialError::from);
        let configured = Arc::new(read.map_err(TlsLoadError::from)?);
        let own = configured.check(&[IdentityKind::Node], now);
        let mut renewed = match &self.renewed {
            Some(path) => read_renewed(path, &configured, now),
            None => Ok(None),
        };
        let mut problem = None;
        if let Some(path) = self.renewed.as_deref().filter(|_| renewed.is_err())
            && let Ok(Some(previous)) = read_renewed(&previous_path(path), &configured, now)
        {
            problem = std::mem::replace(&mut renewed, Ok(Some(previous))).err();
        }
        let (material, renewed_problem) = match (own, renewed) {
            (Ok(own), Ok(Some(renewed)))
                if is_ending(&renewed, now) && own.expiry() > renewed.expiry() =>
            {
                (own, Some("the renewed certificate is about to expire".to_owned()))
            }
            (_, Ok(Some(renewed))) => (renewed, problem),
            (Ok(own), renewed) => (own, renewed.err()),
            (Err(error), Ok(None)) => return Err(TlsLoadError::from(error).into()),
            (Err(error), Err(renewed)) => {
                return Err(NodeTlsError::Both { configured: Box::new(error.into()), renewed });
            }
        };
        Ok(Chosen { material, configured, renewed_problem })
    }
}

/// The place of the previous file.
pub(super) fn previous_path(renewed: &Path) -> PathBuf {
    renewed.with_extension("previous.pem")
}

/// The first line of the file of a certificate that descends from `configured`.
pub(super) fn heading(configured: &Identity) -> String {
    let hash: Vec<_> = configured.tbs_sha256().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("Renewed from the configured certificate with the TBS hash {}\n", hash.concat())
}

/// Checks the contents of a renewed file. `None` if the file descends from another certificate.
pub(super) fn check_renewed(
    contents: &[u8],
    configured: &TlsPem,
    now: SystemTime,
) -> Result<Option<TlsMaterial>, MaterialError> {
    let origin = configured.identity()?;
    if !pem_text(contents).trim_ascii_start().starts_with(heading(&origin).trim_end().as_bytes()) {
        return Ok(None);
    }
    let material = configured.check_other(contents, &[IdentityKind::Node], now)?;
    Ok(origin.lineage().may_precede(material.identity().lineage()).then_some(material))
}

/// Whether `material` comes from the issuing CA, and is at or past its end.
pub(super) fn is_ending(material: &TlsMaterial, now: SystemTime) -> bool {
    material.identity().is_from_issuing_ca()
        && material.expiry().not_after <= unix_secs(now).saturating_add(ENDING_SECS)
}

/// Whether the clock was set back to before the validity of `material`.
pub(super) fn is_premature(material: &TlsMaterial, now: SystemTime) -> bool {
    unix_secs(now) < material.identity().not_before()
}

fn read_renewed(
    path: &Path,
    configured: &TlsPem,
    now: SystemTime,
) -> Result<Option<TlsMaterial>, String> {
    match read_private(path) {
        Err(FileError::Read(error)) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.to_string()),
        // The error of the configured files says everything.
        Ok(_) if configured.identity().is_err() => Ok(None),
        Ok(contents) => check_renewed(&contents, configured, now)
            .map_err(|error| format!("{}: {error}", path.display())),
    }
}
