//! The settings that name a PKCS#11 token, for the seal and for key stores.

use std::path::PathBuf;

use conclave_hsm::TokenSelector;

use super::error::ConfigError;

/// Longest token label and serial number, bytes. PKCS#11 has room for 32 and 16; the rest is for
/// modules that are not so strict.
const NAME_LEN_MAX: usize = 64;

pub(super) struct RawToken {
    pub(super) module: PathBuf,
    pub(super) token_label: Option<String>,
    pub(super) token_serial: Option<String>,
    pub(super) slot: Option<u64>,
}

impl RawToken {
    /// Returns the module and the token.
    pub(super) fn check(self, section: &str) -> Result<(PathBuf, TokenSelector), ConfigError> {
        if !self.module.is_absolute() {
            // The dynamic loader would resolve a relative path through its own search path.
            return Err(ConfigError::NestedValue {
                key: format!("{section}.module"),
                value: self.module.display().to_string(),
                expected: "takes the absolute path of the vendor's PKCS#11 library, such as /usr/lib/softhsm/libsofthsm2.so",
            });
        }
        let check = |setting, text: Option<String>| {
            text.map(|text| check_token_name(format!("{section}.{setting}"), text)).transpose()
        };
        let choices = [
            check("token_label", self.token_label)?.map(TokenSelector::Label),
            check("token_serial", self.token_serial)?.map(TokenSelector::Serial),
            self.slot.map(TokenSelector::Slot),
        ];
        let expected = "needs exactly one of token_label, token_serial and slot";
        Ok((self.module, exactly_one(section, expected, choices)?))
    }
}

/// Returns the only configured choice.
pub(super) fn exactly_one<T>(
    section: &str,
    expected: &'static str,
    choices: [Option<T>; 3],
) -> Result<T, ConfigError> {
    let mut given: Vec<T> = choices.into_iter().flatten().collect();
    let value = match (given.pop(), given.len()) {
        (Some(only), 0) => return Ok(only),
        (None, _) => "none of them".to_owned(),
        (Some(_), others) => format!("{} of them", others + 1),
    };
    Err(ConfigError::NestedValue { key: section.to_owned(), value, expected })
}

fn check_token_name(key: String, text: String) -> Result<String, ConfigError> {
    let fits = (1..=NAME_LEN_MAX).contains(&text.len()) && !text.chars().any(char::is_control);
    // PKCS#11 pads labels and serial numbers with blanks, so trailing blanks are meaningless.
    if fits && text.trim_end() == text {
        return Ok(text);
    }
    let expected = "takes 1 to 64 bytes of text without blanks at its end, as `pkcs11-tool --list-token-slots` shows it";
    Err(ConfigError::NestedValue { key, value: format!("{text:.500}"), expected })
}
