//! The four paths of the API.

use super::error::{XksError, XksException};

const BASE_END: &str = "/kms/xks/v1";
/// The specification's limit for the base (AWS's `XksProxyUriPath`), and again for a key id.
const PART_BYTES_MAX: usize = 128;

/// The operation that a path names, with the external key id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the last segments of the paths")]
pub enum XksPath<'a> {
    Health,
    Metadata(&'a str),
    Encrypt(&'a str),
    Decrypt(&'a str),
}

impl<'a> XksPath<'a> {
    /// Parses a path with any well-formed prefix. The prefix grants nothing: access keys and
    /// policies keep the key stores apart.
    ///
    /// # Errors
    /// If the path names no operation, or has a query.
    pub fn parse(path: &'a str) -> Result<Self, XksError> {
        match Self::split_base(path) {
            Some((base, operation)) if is_base(base) => Ok(operation),
            _ if path == "/" => Err(XksException::InvalidUriPath.because(format!(
                "this port serves only XKS, below {BASE_END}; clients of AWS KMS call the SigV4 listener"
            ))),
            _ if path.contains('?') => {
                Err(XksException::InvalidUriPath.because("an XKS call has no query string"))
            }
            _ => Err(XksException::InvalidUriPath.because(format!(
                "the path must be [/PREFIX]{BASE_END}, followed by /health, or by /keys/KEY_ID and \
                 /metadata, /encrypt or /decrypt; check XksProxyUriPath and XksKeyId"
            ))),
        }
    }

    fn split_base(path: &'a str) -> Option<(&'a str, Self)> {
        let (rest, name) = path.rsplit_once('/')?;
        let operation = match name {
            "health" => return Some((rest, Self::Health)),
            "metadata" => Self::Metadata,
            "encrypt" => Self::Encrypt,
            "decrypt" => Self::Decrypt,
            _ => return None,
        };
        let (rest, key) = rest.rsplit_once('/')?;
        let base = rest.strip_suffix("/keys")?;
        is_part(key, b"-_.").then(|| (base, operation(key)))
    }
}

/// Signers remove an empty segment, so a base with `//` could have no valid signature.
fn is_base(text: &str) -> bool {
    is_part(text, b"-_/")
        && text.starts_with('/')
        && text.ends_with(BASE_END)
        && !text.contains("//")
}

fn is_part(text: &str, punctuation: &[u8]) -> bool {
    (1..=PART_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_path_is_refused_with_its_cause() {
        for (path, cause) in [
            ("/", "the SigV4 listener"),
            ("/kms/xks/v1/health?a=b", "no query string"),
            ("/kms/xks/v2/health", "XksProxyUriPath"),
        ] {
            let body = XksPath::parse(path).unwrap_err().body().to_string();
            assert!(body.contains(cause), "{path}: {body}");
        }
    }
}
