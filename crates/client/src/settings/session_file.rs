//! Reads the file of `conclave login`, in the format of `credential_process` of the AWS SDKs.

use std::path::Path;

use conclave_input::{Input, Limit};
use serde_json::Value;

use super::SettingsFileError;
use crate::session::SessionCredentials;

const BYTES_MAX: usize = 16 << 10;
const HINT: &str = "give a file that `conclave login` wrote";
/// The limit of the file.
pub const FILE: Limit = Limit::new("temporary credentials", BYTES_MAX).with_hint(HINT);

/// Refuses a file that every user can read.
pub fn read(path: &Path) -> Result<SessionCredentials, SettingsFileError> {
    let text = Input::open_private(path)?.text(FILE)?;
    parse(&text).ok_or_else(|| {
        SettingsFileError::Invalid(format!(
            "{} holds no temporary credentials; {HINT}",
            path.display()
        ))
    })
}

/// `None` if `text` has other content.
pub fn parse(text: &str) -> Option<SessionCredentials> {
    let json: Value = serde_json::from_str(text).ok()?;
    SessionCredentials::new(json["SessionToken"].as_str()?, json["SecretAccessKey"].as_str()?)
}
