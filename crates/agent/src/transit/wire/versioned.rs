//! Binary values as text: base64, PEM, and `vault:vN:BASE64`.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, PAD};
use base64::{Engine, alphabet};
use pem::{EncodeConfig, LineEnding, Pem};

use super::reply::{Result, invalid};

// Like Go's decoders, these two ignore the unused bits of the last character.
static STANDARD: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
static URL_SAFE_NO_PAD: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// A ciphertext, a signature or an HMAC, with the version of its key.
pub(crate) struct Versioned {
    pub(crate) version: u32,
    pub(crate) bytes: Vec<u8>,
}

impl Versioned {
    /// `field` is for the error.
    pub(crate) fn parse(field: &str, text: &str) -> Result<Self> {
        Self::parse_with(text, from_base64)
            .ok_or_else(|| invalid(format!("invalid {field}: expected vault:vN:BASE64")))
    }

    /// Parses a signature with the base64 of JWS.
    pub(crate) fn parse_jws(text: &str) -> Result<Self> {
        let parsed =
            Self::parse_with(text, |text| decode_lines(&URL_SAFE_NO_PAD, text.trim_ascii_end()));
        parsed.ok_or_else(|| {
            invalid("invalid signature: expected vault:vN:BASE64URL, without padding")
        })
    }

    pub(crate) fn to_text(&self) -> String {
        format!("vault:v{}:{}", self.version, to_base64(&self.bytes))
    }

    pub(crate) fn to_jws_text(&self) -> String {
        format!("vault:v{}:{}", self.version, URL_SAFE_NO_PAD.encode(&self.bytes))
    }

    fn parse_with(text: &str, decode: fn(&str) -> Option<Vec<u8>>) -> Option<Self> {
        let (version, body) = text.strip_prefix("vault:v")?.split_once(':')?;
        // Vault's first releases have written version 1 as `v0`.
        Some(Self { version: version.parse::<u32>().ok()?.max(1), bytes: decode(body)? })
    }
}

pub(crate) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    decode_lines(&STANDARD, text)
}

/// Skips line breaks, as Go does. The command `base64` writes them.
fn decode_lines(engine: &GeneralPurpose, text: &str) -> Option<Vec<u8>> {
    engine.decode(text).or_else(|_| engine.decode(text.replace(['\r', '\n'], ""))).ok()
}

pub(crate) fn public_key_pem(spki: &[u8]) -> String {
    pem::encode_config(
        &Pem::new("PUBLIC KEY", spki),
        EncodeConfig::new().set_line_ending(LineEnding::LF),
    )
}
