//! The files of commands. Input comes through `conclave_input`. Output is atomic, so a reader never
//! sees a partial file.

mod atomic;
pub(crate) mod directory;
pub(crate) mod printed;
pub(crate) mod skipped;

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
};

pub(crate) use conclave_agent::aws::credentials_file;
use conclave_client::settings::SettingsFileError;
use conclave_input::{Input, InputError, Limit, PEM_FILE, read_bytes, syntax_error};
use conclave_pki::FileError;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

pub(crate) use self::atomic::AtomicFile;
use self::atomic::parent_dir;
use crate::error::CliError;

/// Mode of files that hold a secret.
pub(crate) const SECRET: u32 = 0o600;
/// Mode of other files, before the umask is applied.
pub(crate) const PUBLIC: u32 = 0o644;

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
pub(crate) fn write_output(path: Option<&Path>, bytes: &[u8], mode: u32) -> Result<(), CliError> {
    match path {
        Some(path) => {
            let mut file = AtomicFile::create(path, mode)?;
            file.write(bytes)?;
            file.commit()
        }
        None => {
            let mut out = io::stdout().lock();
            out.write_all(bytes).and_then(|()| out.flush()).map_err(CliError::Stdout)
        }
    }
}

/// A line of a shell script that sets a variable.
pub(crate) fn export_line(name: &str, value: &str) -> String {
    format!("export {name}='{}'\n", value.replace('\'', r"'\''"))
}

/// Creates a directory with mode 700, unless the directory exists.
pub(crate) fn create_private_dir(path: &Path) -> Result<(), CliError> {
    use std::os::unix::fs::DirBuilderExt;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .and_then(|()| File::open(parent_dir(path))?.sync_all())
        .map_err(|source| CliError::File { verb: "create", path: path.to_owned(), source })
}
