//! The token between the agent and its clients. The cluster does not know the token.

use std::path::Path;

use conclave_crypto::{Secret, sha256};
use conclave_input::Limit;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;

use crate::error::SetupError;
use crate::followed_file::FileRole;
use crate::private_file::{self, PrivateFile};

const TOKEN_CHARS_MIN: usize = 32;
const TOKEN_CHARS_MAX: usize = 512;
const FILE_BYTES_MAX: usize = 16 * 1024;
pub(super) const TOKEN_FILE: Limit = Limit::new("a token file", FILE_BYTES_MAX);

/// Deleting the file revokes the token.
pub(super) const TOKEN: PrivateFile<Token> = PrivateFile {
    role: FileRole {
        protocol: "transit",
        without: "refusing all requests",
        kept_as: None,
        inspect: |_| None,
    },
    render: |secret| format!("{secret}\n"),
    load: Token::load,
};

/// Holds only a hash, so that a comparison reveals not even the length.
pub(super) struct Token(Secret);

impl Token {
    fn load(path: &Path) -> Result<Self, SetupError> {
        let text = private_file::read(path, TOKEN_FILE)?;
        let token = text.trim().as_bytes();
        if !(TOKEN_CHARS_MIN..=TOKEN_CHARS_MAX).contains(&token.len())
            || !token.iter().all(u8::is_ascii_graphic)
        {
            return Err(SetupError::Invalid(format!(
                "{} must have one token of {TOKEN_CHARS_MIN} to {TOKEN_CHARS_MAX} visible ASCII characters; without the file, the agent creates a token at its start",
                path.display()
            )));
        }
        Ok(Self(Secret::copy_from(&sha256(&[token]))))
    }

    pub(super) fn admits(&self, headers: &HeaderMap) -> bool {
        let own = headers.get("x-vault-token").map(|value| value.as_bytes());
        let bearer = headers
            .get_all(AUTHORIZATION)
            .into_iter()
            .find_map(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let given = own.filter(|token| !token.is_empty()).or(bearer);
        given.is_some_and(|token| self.0.ct_eq(&sha256(&[token.trim_ascii()])))
    }
}
