//! The source of the token's PIN: a file, an environment variable or a systemd credential.
//!
//! The PIN is read for every new session and wiped after the login, so a corrected file takes
//! effect without a restart.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use conclave_crypto::Secret;
use zeroize::Zeroizing;

/// The maximum length of a PIN, in bytes. The PIN of a cloud HSM is `user:password`.
pub const PIN_LEN_MAX: usize = 255;

/// The environment variable with the directory of a systemd service's credentials.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";

/// The location of the PIN. Never contains the PIN itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinSource {
    /// A file that is not world-accessible. A single trailing line break is ignored.
    File(PathBuf),
    /// An environment variable. Every user with access to `/proc/PID/environ` can read the PIN.
    Env(String),
    /// A credential that systemd passed to the service (`LoadCredential=`, `LoadCredentialEncrypted=`).
    Credential(String),
}

/// The PIN is missing, invalid or stored unsafely.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum PinError {
    #[error("cannot read the PIN from {path}: {reason}; check seal.pkcs11.pin_file or pin_credential, and the file's permissions", path = path.display())]
    Read { path: PathBuf, reason: String },
    #[error("the PIN file {path} is open to every user (mode {mode:03o}); run `chmod 600` on it", path = path.display())]
    WorldAccessible { path: PathBuf, mode: u32 },
    #[error(
        "the environment variable {name} is not set or not text; it should hold the token's PIN (seal.pkcs11.pin_env)"
    )]
    NotInEnvironment { name: String },
    #[error(
        "systemd passed no credentials; add LoadCredential={name}:/path to the unit (seal.pkcs11.pin_credential)"
    )]
    NoCredentials { name: String },
    /// A long file is only read to just beyond the limit, so `found` may be less than the file's
    /// size.
    #[error(
        "the PIN has {found} bytes, but must have 1 to {PIN_LEN_MAX}; check the PIN source in seal.pkcs11"
    )]
    Length { found: usize },
    #[error("the PIN is not UTF-8 text; check that the right file was given")]
    NotText,
}

impl PinSource {
    /// Reads the PIN.
    ///
    /// # Errors
    /// If the source is missing or world-accessible, or contains no valid PIN.
    pub fn read(&self) -> Result<Secret, PinError> {
        match self {
            Self::File(path) => from_file(path),
            Self::Env(name) => {
                let text = std::env::var(name).map(Zeroizing::new);
                let text = text.map_err(|_| PinError::NotInEnvironment { name: name.clone() })?;
                validate(text.as_bytes())
            }
            Self::Credential(name) => match std::env::var_os(CREDENTIALS_DIRECTORY) {
                Some(dir) => from_file(&Path::new(&dir).join(name)),
                None => Err(PinError::NoCredentials { name: name.clone() }),
            },
        }
    }
}

impl std::fmt::Display for PinSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(f, "the file {}", path.display()),
            Self::Env(name) => write!(f, "the environment variable {name}"),
            Self::Credential(name) => write!(f, "the credential {name}"),
        }
    }
}

fn from_file(path: &Path) -> Result<Secret, PinError> {
    let failed =
        |error: std::io::Error| PinError::Read { path: path.to_owned(), reason: error.to_string() };
    let file = File::open(path).map_err(failed)?;
    let mode = file.metadata().map_err(failed)?.mode() & 0o777;
    if mode & 0o007 != 0 {
        return Err(PinError::WorldAccessible { path: path.to_owned(), mode });
    }
    // Reserve room for the longest PIN, a line break and an excess byte, because a growing buffer
    // leaves copies in memory.
    let limit = PIN_LEN_MAX + 3;
    let mut bytes = Zeroizing::new(Vec::with_capacity(limit));
    file.take(limit as u64).read_to_end(&mut bytes).map_err(failed)?;
    let line = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
    validate(line.strip_suffix(b"\r").unwrap_or(line))
}

fn validate(bytes: &[u8]) -> Result<Secret, PinError> {
    if bytes.is_empty() || bytes.len() > PIN_LEN_MAX {
        return Err(PinError::Length { found: bytes.len() });
    }
    if std::str::from_utf8(bytes).is_err() {
        return Err(PinError::NotText);
    }
    Ok(Secret::copy_from(bytes))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn file(bytes: &[u8], mode: u32) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode)).unwrap();
        file
    }

    fn read(bytes: &[u8], mode: u32) -> Result<Secret, PinError> {
        PinSource::File(file(bytes, mode).path().to_owned()).read()
    }

    #[test]
    fn a_file_may_end_its_line() {
        for written in ["1234", "1234\n", "1234\r\n"] {
            assert_eq!(read(written.as_bytes(), 0o600).unwrap().expose(), b"1234");
        }
        assert_eq!(read(b" 12 34\n\n", 0o640).unwrap().expose(), b" 12 34\n");
        let longest = [b'7'; PIN_LEN_MAX];
        assert_eq!(read(&[&longest[..], b"\r\n"].concat(), 0o600).unwrap().len(), PIN_LEN_MAX);
    }

    #[test]
    fn an_invalid_pin_is_refused() {
        assert!(matches!(read(b"\n", 0o600), Err(PinError::Length { found: 0 })));
        assert!(matches!(read(&[b'7'; 9000], 0o600), Err(PinError::Length { .. })));
        assert!(matches!(read(&[b'7'; PIN_LEN_MAX + 1], 0o600), Err(PinError::Length { .. })));
        assert!(matches!(read(&[0xff; 4], 0o600), Err(PinError::NotText)));
        assert!(matches!(read(b"1234", 0o644), Err(PinError::WorldAccessible { mode: 0o644, .. })));
        let absent = PinSource::File("/nonexistent/pin".into()).read();
        assert!(matches!(absent, Err(PinError::Read { .. })));
        let unset = PinSource::Env("CONCLAVE_TEST_NEVER_SET".to_owned()).read();
        assert!(matches!(unset, Err(PinError::NotInEnvironment { .. })));
    }
}
