//! The description of a token, for logs and the status output.

use std::fmt;

use cryptoki::slot::TokenInfo;

/// The identifying fields of a token's `CK_TOKEN_INFO`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields of `CK_TOKEN_INFO`")]
pub struct TokenDescription {
    pub label: String,
    pub serial: String,
    pub manufacturer: String,
    pub model: String,
}

impl fmt::Display for TokenDescription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { label, serial, manufacturer, model } = self;
        write!(f, "{label} ({manufacturer} {model}, serial {serial})")
    }
}

pub(crate) fn describe(info: &TokenInfo) -> TokenDescription {
    TokenDescription {
        label: info.label().to_owned(),
        serial: info.serial_number().to_owned(),
        manufacturer: clean(info.manufacturer_id()),
        model: clean(info.model()),
    }
}

/// The words of a vendor's text. tpm2-pkcs11 pads the model with zero bytes.
fn clean(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c == ' ').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ")
}
