//! The paths and methods.

use hyper::StatusCode;

use super::name::{KeyName, Mount, is_segment};
use super::reply::{Result, TransitError, invalid};

/// The meaning of a method and a path.
pub(crate) enum Route<'a> {
    LookUpToken,
    RenewToken,
    ListKeys(&'a Mount),
    /// With the number of bytes, if the path has one.
    Random(Option<&'a str>),
    Key(KeyName, KeyAction<'a>),
}

/// `Sign`, `Verify` and `Hmac` carry the hash algorithm, if the path has one.
pub(crate) enum KeyAction<'a> {
    Read,
    Create,
    Delete,
    Rotate,
    Configure,
    Encrypt,
    Decrypt,
    Rewrap,
    DataKey { with_plaintext: bool },
    Sign(Option<&'a str>),
    Verify(Option<&'a str>),
    Hmac(Option<&'a str>),
}

impl<'a> Route<'a> {
    pub(crate) fn parse(method: &str, path: &'a str, mounts: &'a [Mount]) -> Result<Self> {
        let method = if method == "PUT" { "POST" } else { method };
        // Clients join "transit/" and "/encrypt" without cleaning the result.
        let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let (expected, route) = match segments[..] {
            ["v1", "auth", "token", "lookup-self"] if method == "POST" => {
                ("POST", Self::LookUpToken)
            }
            ["v1", "auth", "token", "lookup-self"] => ("GET", Self::LookUpToken),
            ["v1", "auth", "token", "renew-self"] => ("POST", Self::RenewToken),
            ["v1", "auth", ..] => {
                let message = "unsupported path; the agent has one token, and no login methods";
                return Err(TransitError::new(StatusCode::NOT_FOUND, message));
            }
            ["v1", "sys", ..] => return Err(unsupported_path()),
            ["v1", ref rest @ ..] => {
                let (mount, rest) = split_mount(rest, mounts)?;
                Self::in_mount(method, mount, rest)?
            }
            _ => {
                let message = "unsupported path; every path begins with /v1/, so pass the agent's address without a path";
                return Err(TransitError::new(StatusCode::NOT_FOUND, message));
            }
        };
        if method != expected {
            return Err(TransitError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("unsupported operation; use {expected}"),
            ));
        }
        Ok(route)
    }

    /// Returns the method that the path takes, and the route.
    fn in_mount(
        method: &str,
        mount: &'a Mount,
        segments: &[&'a str],
    ) -> Result<(&'static str, Self)> {
        let hash = segments.get(2).copied();
        let (expected, name, action) = match *segments {
            ["keys"] => return Ok(("LIST", Self::ListKeys(mount))),
            ["random", "seal", ..] => {
                return Err(invalid("there is no source seal; the bytes come from the cluster"));
            }
            ["random"] | ["random", "platform" | "all"] => return Ok(("POST", Self::Random(None))),
            ["random", count] | ["random", "platform" | "all", count] => {
                return Ok(("POST", Self::Random(Some(count))));
            }
            ["keys", name] if method == "GET" => ("GET", name, KeyAction::Read),
            ["keys", name] if method == "DELETE" => ("DELETE", name, KeyAction::Delete),
            ["keys", name] => ("POST", name, KeyAction::Create),
            ["keys", name, "rotate"] => ("POST", name, KeyAction::Rotate),
            ["keys", name, "config"] => ("POST", name, KeyAction::Configure),
            ["encrypt", name] => ("POST", name, KeyAction::Encrypt),
            ["decrypt", name] => ("POST", name, KeyAction::Decrypt),
            ["rewrap", name] => ("POST", name, KeyAction::Rewrap),
            ["datakey", "plaintext", name] => {
                ("POST", name, KeyAction::DataKey { with_plaintext: true })
            }
            ["datakey", "wrapped", name] => {
                ("POST", name, KeyAction::DataKey { with_plaintext: false })
            }
            ["datakey", _, _] => {
                return Err(invalid("invalid path; use datakey/plaintext or datakey/wrapped"));
            }
            ["sign", name] | ["sign", name, _] => ("POST", name, KeyAction::Sign(hash)),
            ["verify", name] | ["verify", name, _] => ("POST", name, KeyAction::Verify(hash)),
            ["hmac", name] | ["hmac", name, _] => ("POST", name, KeyAction::Hmac(hash)),
            ["export" | "byok-export" | "backup", ..] => {
                let message = "permission denied: Conclave never exports a key; for a public key, read keys/NAME";
                return Err(TransitError::new(StatusCode::FORBIDDEN, message));
            }
            _ => return Err(unsupported_path()),
        };
        let status = if is_segment(name) { StatusCode::BAD_REQUEST } else { StatusCode::NOT_FOUND };
        let name = KeyName::new(mount, name).map_err(|rule| TransitError::new(status, rule))?;
        Ok((expected, Self::Key(name, action)))
    }
}

/// Replaces each `%XX` by its byte. Some clients escape the slash of a mount such as `team/transit`.
pub(crate) fn decode_path(path: &str) -> Result<String> {
    let mut pieces = path.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let malformed = || invalid("in the path, two hexadecimal digits must follow each %");
        let (digits, rest) = piece.split_at_checked(2).ok_or_else(malformed)?;
        bytes.extend(hex::decode(digits).map_err(|_| malformed())?);
        bytes.extend(rest.bytes());
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The longest mount at the start of `segments`, and the remaining segments.
fn split_mount<'a, 's>(
    segments: &'s [&'a str],
    mounts: &'a [Mount],
) -> Result<(&'a Mount, &'s [&'a str])> {
    let split = |mount: &'a Mount| {
        let prefix: Vec<_> = mount.as_str().split('/').collect();
        Some((mount, segments.strip_prefix(&prefix[..])?))
    };
    mounts.iter().filter_map(split).min_by_key(|(_, rest)| rest.len()).ok_or_else(|| {
        let served = mounts.iter().map(Mount::as_str).collect::<Vec<_>>().join(", ");
        let message =
            format!("no handler for route; the agent serves only its --transit-mount: {served}");
        TransitError::new(StatusCode::NOT_FOUND, message)
    })
}

fn unsupported_path() -> TransitError {
    TransitError::new(StatusCode::NOT_FOUND, "unsupported path; see docs/transit-compatibility.md")
}
