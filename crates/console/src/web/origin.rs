//! The single origin under which browsers reach the console.

use std::str::FromStr;

use conclave_transport::is_loopback;
use http::HeaderMap;
use url::Url;

use crate::error::{CallError, SetupError};

/// A scheme, a host and a port: HTTPS, or plain HTTP on loopback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// As a browser writes the header `Origin`.
    text: String,
    /// The host with the port, even if that is the default, as some proxies write `Host`.
    authority: String,
    cookie_name: String,
}

impl FromStr for Origin {
    type Err = SetupError;

    fn from_str(text: &str) -> Result<Self, SetupError> {
        let url = parse_secure_url(text)?;
        if url.path() != "/" || url.query().is_some() {
            return Err(SetupError(format!(
                "{text:?} has a path or a query; give the console a host or a port of its own"
            )));
        }
        // The prefix keeps sibling hosts from setting the cookie. The port separates two consoles.
        let prefix = if url.scheme() == "https" { "__Host-" } else { "" };
        let port = url.port_or_known_default().unwrap_or_default();
        let cookie_name = format!("{prefix}conclave-{port}");
        let authority = format!("{}:{port}", url.host_str().unwrap_or_default());
        Ok(Self { text: url.origin().ascii_serialization(), authority, cookie_name })
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl Origin {
    /// Whether browsers connect with TLS.
    pub fn is_https(&self) -> bool {
        self.text.starts_with("https:")
    }

    /// Refuses a foreign `Host`, against DNS rebinding, and a foreign `Origin`, against requests
    /// of other sites. Only the page's files are served without an `Origin`. Forwarded headers
    /// count for nothing, because any client can send them.
    pub(crate) fn check(&self, headers: &HeaderMap, is_call: bool) -> Result<(), CallError> {
        let (_, host) = self.text.split_once("://").expect("an origin has a scheme");
        let is_own = |found: &str| {
            found.eq_ignore_ascii_case(host) || found.eq_ignore_ascii_case(&self.authority)
        };
        if !single_header(headers, "host").is_some_and(is_own) {
            return Err(CallError::forbidden(format!(
                "Foreign Host; open the console at {self}. A proxy must pass the Host header on."
            )));
        }
        let needs_origin = is_call || headers.contains_key("origin");
        if needs_origin && single_header(headers, "origin") != Some(&self.text) {
            return Err(CallError::forbidden(format!("Foreign Origin; only {self} may call.")));
        }
        Ok(())
    }

    /// The values of the session cookie. Another port of the host can add further values.
    pub fn cookies<'a>(&'a self, headers: &'a HeaderMap) -> impl Iterator<Item = &'a [u8]> {
        let lines = headers.get_all("cookie").into_iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.filter_map(|pair| {
            pair.trim_ascii().strip_prefix(self.cookie_name.as_bytes())?.strip_prefix(b"=")
        })
    }

    /// The value of `Set-Cookie`. An empty `value` deletes the cookie.
    pub(crate) fn set_cookie(&self, value: &str) -> String {
        let secure = if self.is_https() { "; Secure" } else { "" };
        let end = if value.is_empty() { "; Max-Age=0" } else { "" };
        format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}{end}", self.cookie_name)
    }
}

/// Parses a URL to which secrets may travel.
pub(crate) fn parse_secure_url(text: &str) -> Result<Url, SetupError> {
    let url = Url::parse(text)
        .map_err(|error| SetupError(format!("{text:?} is no URL ({error}); write https://HOST")))?;
    if !url.username().is_empty() || url.password().is_some() || url.fragment().is_some() {
        return Err(SetupError(
            "leave the user, the password and the fragment out of the URL".into(),
        ));
    }
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_loopback(&url) => Ok(url),
        _ => Err(SetupError(format!("{text:?} needs https://; http:// is only for loopback"))),
    }
}

/// The value of a header that occurs exactly once.
pub(crate) fn single_header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut values = headers.get_all(name).into_iter();
    values.next().filter(|_| values.next().is_none())?.to_str().ok()
}
