//! Reads TOML as editors and terminals deliver it, and names the line of an error.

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
    match std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')) {
        Some(text) => {
            Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
        }
        None => refuse("the file is not UTF-8 text; save the file as UTF-8"),
    }
}

/// The error does not quote the line, because a wrong path may name a file with secrets.
pub(crate) fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, SetupError> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let start = error.span().map_or(0, |span| span.start);
        let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
        // A typographic quote or a no-break space from a web page is hard to see.
        let unusual = text.lines().nth(line - 1).and_then(|it| it.chars().find(|c| !c.is_ascii()));
        let hint = unusual.map(|c| format!("; the line has the character U+{:04X}", u32::from(c)));
        let message = error.message().trim_end();
        SetupError(format!("line {line}: {message}{}", hint.unwrap_or_default()))
    })
}
