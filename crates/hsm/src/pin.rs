//! The source of the token's PIN: a file, an environment variable or a systemd credential.
//!
//! The PIN is read for every new session and wiped after the login, so a corrected file takes
//! effect without a restart.

use std::path::{Path, PathBuf};

use conclave_crypto::Secret;
use conclave_input::{Input, InputError, PIN_FILE, decode_pin};
use conclave_platform::Exposure;
use zeroize::Zeroizing;

/// The maximum length of a PIN, in bytes. The PIN of a cloud HSM is `user:password`.
pub const PIN_LEN_MAX: usize = 255;

/// The environment variable with the directory of a systemd service's credentials.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";

/// The location of the PIN. Never contains the PIN itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinSource {
    /// A file that is not world-accessible. A byte order mark and the last line break are ignored.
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
    #[error(
        "the PIN has {found} bytes, but must have 1 to {PIN_LEN_MAX}; check the PIN source in seal.pkcs11"
    )]
    Length { found: usize },
    #[error("the PIN is not UTF-8 or UTF-16 text; check that the right file was given")]
    NotText,
    #[error("{0}")]
    TooLarge(String),
}

/// A PIN, and the second meaning of an ambiguous file.
pub(crate) struct PinReadings {
    pub(crate) likely: Secret,
    /// A byte order mark, a blank line or a last space is usually an editor's work, but may be part
    /// of the PIN. Only the token can tell.
    pub(crate) other: Option<Secret>,
}

impl PinSource {
    /// Reads the PIN.
    ///
    /// # Errors
    /// If the source is missing or world-accessible, or contains no valid PIN.
    pub fn read(&self) -> Result<Secret, PinError> {
        Ok(self.readings()?.likely)
    }

    pub(crate) fn readings(&self) -> Result<PinReadings, PinError> {
        match self {
            Self::File(path) => from_file(path),
            Self::Env(name) => {
                let text = std::env::var(name).map(Zeroizing::new);
                let text = text.map_err(|_| PinError::NotInEnvironment { name: name.clone() })?;
                Ok(PinReadings { likely: validate(&text)?, other: None })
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

fn from_file(path: &Path) -> Result<PinReadings, PinError> {
    let read = Input::open_private(path).and_then(|input| input.bytes(PIN_FILE));
    let saved = read.map_err(|error| match error {
        InputError::Io { path, source } => PinError::Read { path, reason: source.to_string() },
        InputError::OpenToAll { path, exposure: Exposure::Mode(mode) } => {
            PinError::WorldAccessible { path, mode }
        }
        other => PinError::TooLarge(other.to_string()),
    })?;
    let pin = decode_pin(&saved).map_err(|_| PinError::NotText)?;
    let other = pin.other.and_then(|other| validate(&other).ok());
    Ok(PinReadings { likely: validate(&pin.likely)?, other })
}

fn validate(pin: &str) -> Result<Secret, PinError> {
    if pin.is_empty() || pin.len() > PIN_LEN_MAX {
        return Err(PinError::Length { found: pin.len() });
    }
    Ok(Secret::copy_from(pin.as_bytes()))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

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
    fn only_an_ambiguous_file_has_a_second_reading() {
        for (saved, likely, other) in [
            (&b" 1\r2\0\r\n"[..], " 1\r2\0", None),
            (b"\xff\xfe1\x002\0\r\0\n\0", "12", None),
            (b"\xef\xbb\xbf12\r\n", "12", Some("\u{feff}12")),
            (b"12 \r\n", "12 ", Some("12")),
            (b"12\n  \n", "12\n  ", Some("12")),
            (b"12\n\n", "12\n", Some("12")),
        ] {
            let readings = from_file(file(saved, 0o600).path()).unwrap();
            assert_eq!(readings.likely.expose(), likely.as_bytes());
            assert_eq!(readings.other.as_ref().map(Secret::expose), other.map(str::as_bytes));
        }
    }

    #[test]
    fn an_invalid_pin_is_refused() {
        assert!(matches!(read(b"\n", 0o600), Err(PinError::Length { found: 0 })));
        assert!(matches!(read(&[b'7'; 9000], 0o600), Err(PinError::TooLarge(_))));
        assert!(matches!(read(&[b'7'; PIN_LEN_MAX + 1], 0o600), Err(PinError::Length { .. })));
        assert!(matches!(read(&[0xff; 4], 0o600), Err(PinError::NotText)));
        assert!(matches!(read(b"1234", 0o644), Err(PinError::WorldAccessible { mode: 0o644, .. })));
        let absent = PinSource::File("/nonexistent/pin".into()).read();
        assert!(matches!(absent, Err(PinError::Read { .. })));
        let unset = PinSource::Env("CONCLAVE_TEST_NEVER_SET".to_owned()).read();
        assert!(matches!(unset, Err(PinError::NotInEnvironment { .. })));
    }
}
