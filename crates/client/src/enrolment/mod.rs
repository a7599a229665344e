//! The *token file*, which has everything that a new client needs to get its first certificate.
//!
//! ```text
//! conclave-enrolment-token 1
//! endpoints https://n1.example:7400,https://n2.example:7400
//! domain ID
//! [ca]
//! the trusted CAs, in PEM
//! [token]
//! the certificate of the token, its issuers and its key, in PEM
//! ```

use std::fmt;

use conclave_pki::{domain::DomainId, pem_text};
use thiserror::Error;

use crate::endpoint::Endpoint;

const FIRST_LINE: &str = "conclave-enrolment-token 1\n";
const CA_BEGINS: &str = "[ca]\n";
const TOKEN_BEGINS: &str = "[token]\n";

/// The parts of a token file. The PEM texts are unchecked.
#[derive(Clone, PartialEq, Eq)]
pub struct EnrolmentToken<'a> {
    /// At least one.
    pub endpoints: Vec<Endpoint>,
    /// The domain that the nodes must prove.
    pub domain: DomainId,
    /// The trusted CAs. Ends with a line break.
    pub ca_pem: &'a str,
    /// The chain and the key that authenticate EnrolClient. Secret.
    pub credential_pem: &'a str,
}

/// Why a text is not a token file. No message quotes the text, which has a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TokenFileError {
    /// The file is of another kind, or from a newer version.
    #[error("the file lacks the line `conclave-enrolment-token 1`")]
    OtherFile,
    /// A part is absent, or the file is cut short.
    #[error("the file lacks {0}")]
    Incomplete(&'static str),
    /// A line before the certificates is unknown, repeated or malformed.
    #[error("only the lines `endpoints URL,…` and `domain ID` may come before [ca], once each")]
    Setting,
    /// Several files were concatenated.
    #[error("the file has more than one token")]
    Several,
}

impl<'a> EnrolmentToken<'a> {
    /// The size limit of a token file.
    pub const BYTES_MAX: usize = 256 << 10;

    /// Undoes what editors, shells and mail do to a file: byte order marks, UTF-16, other line
    /// breaks, indentation and empty lines. The caller should wipe the result.
    pub fn clean_text(file: &[u8]) -> String {
        let ascii = pem_text(file);
        // The full capacity, because a growing buffer leaves copies of the key behind.
        let mut text = String::with_capacity(ascii.len() + 1);
        let lines = std::str::from_utf8(&ascii).unwrap_or_default().split(['\n', '\r']);
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            text.extend([line, "\n"]);
        }
        text
    }

    /// Parses the result of [`Self::clean_text`]. Ignores text before the first line of the token.
    ///
    /// # Errors
    /// [`TokenFileError`].
    pub fn parse(text: &'a str) -> Result<Self, TokenFileError> {
        use TokenFileError::{Incomplete, OtherFile, Setting, Several};
        let (_, rest) = text.split_once(FIRST_LINE).ok_or(OtherFile)?;
        if rest.contains(FIRST_LINE) {
            return Err(Several);
        }
        let (settings, rest) = rest.split_once(CA_BEGINS).ok_or(Incomplete("the section [ca]"))?;
        let (ca_pem, credential_pem) =
            rest.split_once(TOKEN_BEGINS).ok_or(Incomplete("the section [token]"))?;
        if !credential_pem.contains("-----END PRIVATE KEY-----") {
            return Err(Incomplete("the end of the token's key"));
        }
        let (mut endpoints, mut domain) = (None, None);
        for line in settings.lines() {
            match line.split_once([' ', '\t']) {
                Some(("endpoints", list)) if endpoints.is_none() => {
                    let parsed: Result<_, _> = list.split(',').map(str::parse).collect();
                    endpoints = Some(parsed.map_err(|_| Setting)?);
                }
                Some(("domain", id)) if domain.is_none() => {
                    domain = Some(id.trim().parse().map_err(|_| Setting)?);
                }
                _ => return Err(Setting),
            }
        }
        let endpoints = endpoints.ok_or(Incomplete("the endpoints"))?;
        let domain = domain.ok_or(Incomplete("the domain id"))?;
        Ok(Self { endpoints, domain, ca_pem, credential_pem })
    }

    /// The text of the file. The caller should wipe the result.
    pub fn to_text(&self) -> String {
        let endpoints: Vec<_> = self.endpoints.iter().map(Endpoint::to_string).collect();
        let settings = format!("endpoints {}\ndomain {}\n", endpoints.join(","), self.domain);
        [FIRST_LINE, &settings, CA_BEGINS, self.ca_pem, TOKEN_BEGINS, self.credential_pem].concat()
    }
}

impl fmt::Debug for EnrolmentToken<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EnrolmentToken").field("domain", &self.domain).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
