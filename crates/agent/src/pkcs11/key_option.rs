//! A key that the operator wants served, with its label and its token.

use std::path::PathBuf;

use conclave_kms::KeyRef;
use conclave_pkcs11_wire::LABEL_BYTES_MAX;

/// A key of any account, with the file of its certificates.
#[derive(Clone, Debug)]
pub struct KeyOption {
    /// An id, an alias or an ARN.
    pub(super) key: String,
    /// The alias without its prefix, or the digits of the id; cut to the size of a token's label.
    pub(super) label: String,
    /// The label of a token that other keys may share.
    pub(super) shared_token: Option<String>,
    pub(super) is_alias: bool,
    pub(super) chain: Option<PathBuf>,
}

impl KeyOption {
    /// `key` has any form that a request may use. `chain` begins with the key's own certificate.
    pub fn new(key: String, chain: Option<PathBuf>) -> Result<Self, String> {
        KeyRef::parse(&key).map_err(|_| "give the key's alias, id or ARN".to_owned())?;
        let name = key.rsplit_once(':').map_or(key.as_str(), |(_, resource)| resource);
        let alias = name.strip_prefix("alias/");
        let digits = || name.trim_start_matches("key/").trim_start_matches("mrk-").replace('-', "");
        let label =
            alias.map_or_else(digits, str::to_owned).chars().take(LABEL_BYTES_MAX).collect();
        let is_alias = alias.is_some();
        Ok(Self { key, label, shared_token: None, is_alias, chain })
    }

    /// Puts the key into the token `label`, instead of one of its own.
    pub fn in_token(self, label: &str) -> Result<Self, String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/_-.".contains(&byte);
        if !(1..=LABEL_BYTES_MAX).contains(&label.len()) || !label.bytes().all(is_allowed) {
            return Err(format!(
                "a token's name has 1 to {LABEL_BYTES_MAX} letters, digits or characters of `/_-.`"
            ));
        }
        Ok(Self { shared_token: Some(label.to_owned()), ..self })
    }

    pub(super) fn token_label(&self) -> &str {
        self.shared_token.as_deref().unwrap_or(&self.label)
    }

    /// The URI of RFC 7512. Of the characters in a label, only the slash needs an escape.
    pub(super) fn uri(&self) -> String {
        format!("pkcs11:token={};object={}", self.token_label(), self.label).replace('/', "%2F")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_of_a_key_gives_a_label_of_at_most_32_bytes() {
        let digits = "1234abcd12ab44cd96ef1234567890ab";
        let cases = [
            ("alias/release", "release"),
            ("alias/team/ca", "team%2Fca"),
            ("arn:aws:kms:eu:111111111111:alias/release", "release"),
            ("alias/the-release-key-of-the-first-team", "the-release-key-of-the-first-tea"),
            ("1234abcd-12ab-44cd-96ef-1234567890ab", digits),
            ("arn:aws:kms:eu:111111111111:key/1234abcd-12ab-44cd-96ef-1234567890ab", digits),
            ("mrk-1234abcd12ab84cd96ef1234567890ab", "1234abcd12ab84cd96ef1234567890ab"),
        ];
        for (key, label) in cases {
            let uri = KeyOption::new(key.to_owned(), None).unwrap().uri();
            assert_eq!(uri, format!("pkcs11:token={label};object={label}"));
        }
        assert!(KeyOption::new("alias/a;b".to_owned(), None).is_err());
    }

    #[test]
    fn the_name_of_a_shared_token_fits_a_label_and_a_uri() {
        let in_token =
            |label| KeyOption::new("alias/ksk".to_owned(), None).unwrap().in_token(label);
        assert_eq!(in_token("dns/a.test").unwrap().uri(), "pkcs11:token=dns%2Fa.test;object=ksk");
        for label in ["", "a;b", "a b", "a@b", "the-release-key-of-the-first-team"] {
            assert!(in_token(label).is_err(), "{label}");
        }
    }
}
