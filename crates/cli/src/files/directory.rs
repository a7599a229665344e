//! Reads the files of a directory for `conclave apply`, within limits on their total size.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_input::{Limit, read_text};
use conclave_policy::{Policy, PolicyKind};

use super::{printed, skipped};
use crate::error::CliError;

/// Enough for 100,000 keys.
const TOML_BYTES_MAX: usize = 16 << 20;
/// A policy counts once for each key or role that names the policy, because each has a copy.
const POLICIES_BYTES_MAX: usize = 128 << 20;
/// The next step after a directory exceeds a limit.
pub(crate) const SPLIT_HINT: &str = "split the directory into several, and apply each without --prune, which would delete what the others declare";

/// The files with an extension in a directory and its subdirectories, sorted. Skips hidden names.
pub(crate) fn find_files(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, CliError> {
    let found = conclave_input::find_files(dir, extension)?;
    found.warnings.iter().for_each(|warning| skipped::warn(warning));
    Ok(found.files)
}

/// The path and the text of each TOML file of a directory.
pub(crate) fn read_toml_files(dir: &Path) -> Result<Vec<(PathBuf, String)>, CliError> {
    let limit = Limit::new("the TOML files of a directory", TOML_BYTES_MAX).with_hint(SPLIT_HINT);
    let (mut files, mut bytes) = (Vec::new(), 0);
    for path in find_files(dir, "toml")? {
        let text = std::mem::take(&mut *read_text(&path, limit)?);
        bytes += text.len();
        limit.check(dir, bytes)?;
        files.push((path, text));
    }
    Ok(files)
}

/// The policies that the TOML files of a directory name. Many keys often share one file.
pub(crate) struct PolicyFiles<'a> {
    dir: &'a Path,
    /// By path, and by whether the text was checked as a key policy.
    valid: BTreeMap<(PathBuf, bool), Arc<str>>,
    bytes: usize,
}

impl<'a> PolicyFiles<'a> {
    pub(crate) fn new(dir: &'a Path) -> Self {
        Self { dir, valid: BTreeMap::new(), bytes: 0 }
    }

    /// Returns the text of a valid policy.
    pub(crate) fn read(&mut self, path: &Path, kind: PolicyKind) -> Result<Arc<str>, CliError> {
        let key = (path.to_owned(), kind == PolicyKind::Key);
        if !self.valid.contains_key(&key) {
            let text = printed::read_policy(Some(path))?;
            Policy::parse(&text, kind)
                .map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))?;
            self.valid.insert(key.clone(), text.into());
        }
        let text = &self.valid[&key];
        self.bytes += text.len();
        let limit = Limit::new("the policies of all keys and roles", POLICIES_BYTES_MAX);
        limit.with_hint(SPLIT_HINT).check(self.dir, self.bytes)?;
        Ok(Arc::clone(text))
    }
}
