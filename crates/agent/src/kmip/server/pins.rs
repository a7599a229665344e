//! The clients that one `--kmip-client` admits: that of a file, or those of a directory.

use std::fs;
use std::path::{Path, PathBuf};

use conclave_pki::{PinFile, PinnedKey};

use crate::error::SetupError;

/// Each is read every few seconds.
const DIRECTORY_ENTRIES_MAX: usize = 1_000;
const EXTENSIONS: [&str; 3] = ["pem", "crt", "cer"];

#[derive(Default)]
pub(super) struct Pins {
    /// Each key with its file.
    pub(super) clients: Vec<(PinnedKey, PathBuf)>,
    /// A sentence for each certificate or file that admits nobody.
    flaws: Vec<String>,
}

impl Pins {
    /// Blocks. In a directory, an unusable file refuses only its own client. Subdirectories and other
    /// extensions do not count, so neither `revoked/a.pem` nor `a.pem.old` admits anybody.
    pub(super) fn load(path: &Path) -> Result<Self, SetupError> {
        let mut pins = Self::default();
        if !path.is_dir() {
            pins.add_file(path)?;
            return Ok(pins);
        }
        for file in list_visible(path)?.iter().filter(|file| !file.is_dir()) {
            let extension = file.extension().unwrap_or_default();
            if !file.is_file() || !EXTENSIONS.iter().any(|it| extension.eq_ignore_ascii_case(it)) {
                pins.flaws.push(format!(
                    "ignoring {}: a pin is a regular file that ends in .{}",
                    file.display(),
                    EXTENSIONS.join(" or .")
                ));
            } else if let Err(error) = pins.add_file(file) {
                pins.flaws.push(format!("refusing a client: {error}"));
            }
        }
        if pins.clients.is_empty() {
            pins.flaws.push(format!("the directory {} pins no client", path.display()));
        }
        Ok(pins)
    }

    pub(super) fn flaws(&self) -> &[String] {
        &self.flaws
    }

    fn add_file(&mut self, path: &Path) -> Result<(), SetupError> {
        let name = path.display();
        let file = PinFile::load(path)
            .map_err(|error| SetupError::Invalid(format!("cannot pin {name}: {error}")))?;
        if file.has_namesake {
            self.flaws.push(format!("only the first certificate in {name} is pinned; give each certificate a file of its own"));
        }
        self.clients.push((file.key, path.to_owned()));
        Ok(())
    }
}

/// The sorted entries of a directory, without the hidden ones.
fn list_visible(dir: &Path) -> Result<Vec<PathBuf>, SetupError> {
    let unreadable = |source| SetupError::File { verb: "list", path: dir.to_owned(), source };
    let mut paths = Vec::new();
    for (index, entry) in fs::read_dir(dir).map_err(unreadable)?.enumerate() {
        if index == DIRECTORY_ENTRIES_MAX {
            return Err(SetupError::Invalid(format!(
                "{} has more than {DIRECTORY_ENTRIES_MAX} entries; use several directories",
                dir.display()
            )));
        }
        let entry = entry.map_err(unreadable)?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}
