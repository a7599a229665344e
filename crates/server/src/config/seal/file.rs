//! `[seal.file]`: the place of the key that encrypts the share under the seal `file`.

use std::fmt;
use std::path::{Path, PathBuf};

use conclave_input::{Input, Limit};
use conclave_neighbour::Neighbour;
use conclave_seal::FileKey;
use serde::Deserialize;

use super::credential::is_credential_name;
use super::kms::TrustedPath;
use crate::config::error::ConfigError;

/// Beside the configuration.
const KEY_FILE_DEFAULT: &str = "seal.key";
/// A key has 44 characters.
const KEY_FILE_BYTES_MAX: usize = 1024;
/// The environment variable with the directory of a systemd service's credentials.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";

/// `[seal.file]` before validation.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawFile {
    key_file: Option<PathBuf>,
    key_credential: Option<String>,
}

/// Where the key is. The node reads it for each use, so a repair needs no restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    /// A file that is not open to every user.
    File(PathBuf),
    /// The name of a systemd credential.
    Credential(String),
}

impl KeySource {
    pub(super) fn check(raw: RawFile, trusted: TrustedPath<'_>) -> Result<Self, ConfigError> {
        match (raw.key_file, raw.key_credential) {
            (path, None) => {
                let path = path.unwrap_or_else(|| KEY_FILE_DEFAULT.into());
                trusted("seal.file.key_file", path).map(Self::File)
            }
            (None, Some(name)) if is_credential_name(&name) => Ok(Self::Credential(name)),
            // The value may be the key itself, by mistake.
            (None, Some(_)) => Err(ConfigError::Value {
                key: "seal.file.key_credential",
                value: "(not shown)".to_owned(),
                expected: "takes the name of a systemd credential (letters, digits, '.', '_' and '-'), not the key",
            }),
            (Some(_), Some(_)) => Err(ConfigError::Value {
                key: "seal.file",
                value: "both of them".to_owned(),
                expected: "takes either key_file or key_credential",
            }),
        }
    }

    /// Blocks. An error names the file and the cause.
    pub(crate) fn read(&self) -> Result<FileKey, String> {
        let path = match self {
            Self::File(path) => path.clone(),
            Self::Credential(name) => match std::env::var_os(CREDENTIALS_DIRECTORY) {
                Some(dir) => Path::new(&dir).join(name),
                None => {
                    return Err(format!(
                        "systemd passed no credentials; add LoadCredential={name}:/path to the unit"
                    ));
                }
            },
        };
        let limit = Limit::new("a seal key", KEY_FILE_BYTES_MAX);
        let text = Input::open_private(&path).and_then(|input| input.text(limit));
        let text = text.map_err(|error| error.to_string())?;
        FileKey::parse(&text).map_err(|error| format!("{self} holds no key: {error}"))
    }

    /// Like [`Self::read`], but on a thread of its own and with a deadline.
    pub(crate) async fn fetch(&self) -> Result<FileKey, String> {
        let source = self.clone();
        let read = Neighbour::new(self.to_string()).call(move || source.read()).await;
        read.map_err(|hanging| hanging.to_string())?
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "the key file {}", path.display()),
            Self::Credential(name) => write!(f, "the credential {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use conclave_crypto::SystemEntropy;

    use super::*;

    /// An orchestrator mounts a secret behind a link, for the group of the process.
    #[test]
    fn a_key_may_be_open_to_its_group_but_not_to_every_user() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("data");
        let link = dir.path().join("seal.key");
        symlink(&target, &link).unwrap();
        let source = KeySource::File(link);
        assert!(source.read().err().unwrap().contains("seal.key"));

        fs::write(&target, "a password").unwrap();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o600)).unwrap();
        let error = source.read().err().unwrap();
        assert!(error.contains("holds no key") && !error.contains("password"), "{error}");

        fs::write(&target, FileKey::generate(&mut SystemEntropy).to_text().as_bytes()).unwrap();
        for (mode, is_accepted) in [(0o600, true), (0o440, true), (0o644, false)] {
            fs::set_permissions(&target, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(source.read().is_ok(), is_accepted, "{mode:o}");
        }
    }
}
