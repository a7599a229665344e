//! A key that the operator wants served, and the label of its token.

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
        Ok(Self { key, label, is_alias, chain })
    }

    /// The URI of RFC 7512. Of the characters in a label, only the slash needs an escape.
    pub(super) fn uri(&self) -> String {
        let label = self.label.replace('/', "%2F");
        format!("pkcs11:token={label};object={label}")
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
}
