//! The spellings of an action, for searches in the log.

/// The prefixes in policies, and in the header `X-Amz-Target`.
const PREFIXES: [&str; 3] = ["kms:", "conclave:", "trentservice."];

/// An action as a person writes it: `ReEncrypt`, `kms:ReEncryptFrom` or `re-encrypt`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionName(String);

impl ActionName {
    /// Returns `None` for a text that no entry can have as its action, such as a pattern or a list.
    pub fn parse(text: &str) -> Option<Self> {
        let lower = text.trim().to_ascii_lowercase();
        let name = PREFIXES.iter().find_map(|prefix| lower.strip_prefix(prefix)).unwrap_or(&lower);
        match name.replace(['-', '_'], "").as_str() {
            "" => None,
            // A policy names the two halves of the operation.
            "reencryptfrom" | "reencryptto" => Some(Self("reencrypt".to_owned())),
            name => {
                name.bytes().all(|it| it.is_ascii_alphanumeric()).then(|| Self(name.to_owned()))
            }
        }
    }

    /// The name in lower case.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `action`, the action of an entry, is this action.
    pub fn matches(&self, action: &str) -> bool {
        self.0.eq_ignore_ascii_case(action)
    }
}
