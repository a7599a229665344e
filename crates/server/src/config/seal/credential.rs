//! The names of systemd credentials.

/// In bytes.
const NAME_LEN_MAX: usize = 64;

/// Whether `text` can only name a file in the directory of the credentials.
pub(super) fn is_credential_name(text: &str) -> bool {
    (1..=NAME_LEN_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && !text.starts_with('.')
}
