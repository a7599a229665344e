//! Reads TOML as editors and terminals deliver it, and names the line of an error.

use conclave_input::{decode_text, syntax_error};
use serde::de::DeserializeOwned;

/// Why a file is refused. The text names the line or the setting, and the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SetupError(pub(crate) String);

pub(crate) fn refuse<T>(message: impl Into<String>) -> Result<T, SetupError> {
    Err(SetupError(message.into()))
}

/// The text of a file, without a byte order mark and with Unix line ends.
pub(crate) fn decode(bytes: &[u8], bytes_max: usize) -> Result<String, SetupError> {
    if bytes.len() > bytes_max {
        return refuse(format!("the file has more than {bytes_max} bytes; check the path"));
    }
    decode_text(bytes).map(|text| text.to_string()).map_err(|error| SetupError(error.to_string()))
}

pub(crate) fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, SetupError> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        SetupError(syntax_error(text, error.span().unwrap_or_default().start, error.message()))
    })
}
