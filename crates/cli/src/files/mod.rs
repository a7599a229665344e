//! The files of commands. Input comes through `conclave_input`. Output is atomic, so a reader never
//! sees a partial file.

mod atomic;
pub(crate) mod directory;
pub(crate) mod printed;
pub(crate) mod skipped;

use std::{
    io::{self, Read, Write},
    path::Path,
};

pub(crate) use conclave_agent::aws::credentials_file;
use conclave_client::settings::SettingsFileError;
use conclave_input::{Input, InputError, Limit, PEM_FILE, read_bytes, syntax_error};
use conclave_pki::FileError;
use conclave_platform::files::{create_private_dirs, sync_name};
use conclave_platform::{Shell, Visibility};
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

pub(crate) use self::atomic::AtomicFile;
use crate::error::CliError;

/// For files that hold a secret.
pub(crate) const SECRET: Visibility = Visibility::Private;
pub(crate) const PUBLIC: Visibility = Visibility::Public;

impl From<InputError> for CliError {
    fn from(error: InputError) -> Self {
        match error {
            InputError::Io { path, source } => Self::File { verb: "read", path, source },
            other => Self::Usage(other.to_string()),
        }
    }
}

impl From<SettingsFileError> for CliError {
    fn from(error: SettingsFileError) -> Self {
        match error {
            SettingsFileError::Open { path, source } => Self::File { verb: "open", path, source },
            SettingsFileError::Input(error) => error.into(),
            SettingsFileError::Invalid(message) => Self::Usage(message),
        }
    }
}

/// Reads the exact bytes of a file with certificates, a request or a key.
pub(crate) fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, CliError> {
    Ok(read_bytes(path, PEM_FILE)?)
}

/// Like [`read_pem`], but without byte order marks and UTF-16.
pub(crate) fn read_pem_text(path: &Path) -> Result<Zeroizing<String>, CliError> {
    Ok(conclave_input::read_pem(path)?)
}

/// The error names the line, and never quotes a whole line.
pub(crate) fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        syntax_error(text, error.span().unwrap_or_default().start, error.message())
    })
}

/// Refuses to go on if a later write would replace a file.
pub(crate) fn require_absent(path: &Path) -> Result<(), CliError> {
    if path.is_file() { Err(FileError::Exists(path.to_owned()).into()) } else { Ok(()) }
}

/// Reads the exact bytes of a file or of standard input.
pub(crate) fn read_input(
    path: Option<&Path>,
    limit: Limit,
) -> Result<Zeroizing<Vec<u8>>, CliError> {
    Ok(Input::open_or_stdin(path)?.bytes(limit)?)
}

/// Reads up to `len` bytes of a file or of standard input. Also returns the unread rest.
pub(crate) fn read_start(
    path: Option<&Path>,
    len: usize,
) -> Result<(Zeroizing<Vec<u8>>, impl Read + use<>), CliError> {
    Ok(Input::open_or_stdin(path)?.start(len)?)
}

/// Writes raw bytes atomically to a file, or to standard output.
pub(crate) fn write_output(
    path: Option<&Path>,
    bytes: &[u8],
    visibility: Visibility,
) -> Result<(), CliError> {
    match path {
        Some(path) => {
            let mut file = AtomicFile::create(path, visibility)?;
            file.write(bytes)?;
            file.commit()
        }
        None => {
            let mut out = io::stdout().lock();
            out.write_all(bytes).and_then(|()| out.flush()).map_err(CliError::Stdout)
        }
    }
}

/// A line of a POSIX shell script that sets a variable.
pub(crate) fn export_line(name: &str, value: &str) -> String {
    Shell::Posix.export_line(name, value)
}

/// Creates a private directory, unless it exists.
pub(crate) fn create_private_dir(path: &Path) -> Result<(), CliError> {
    create_private_dirs(path).and_then(|()| sync_name(path)).map_err(|source| CliError::File {
        verb: "create",
        path: path.to_owned(),
        source,
    })
}
