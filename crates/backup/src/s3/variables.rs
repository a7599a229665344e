//! Reads the `AWS_*` variables. `object_store` accepts any text, and panics at the first request if
//! a value does not fit into a URL or a header.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

use super::trust::TrustSettings;

/// The checked variables of a process.
#[derive(Debug)]
pub(super) struct Variables {
    /// The endpoint, the credentials, and the options of requests.
    pub(super) builder: AmazonS3Builder,
    pub(super) http: HttpSettings,
}

/// The settings of the HTTP client. The variables have the names that `object_store` gives them.
#[derive(Debug)]
pub(super) struct HttpSettings {
    pub(super) allows_http: bool,
    pub(super) accepts_any_certificate: bool,
    pub(super) trust: TrustSettings,
    /// The longest time for DNS, TCP and TLS together.
    pub(super) connect_limit: Duration,
    /// The longest time without progress.
    pub(super) stall_limit: Duration,
    /// The longest time of a whole request.
    pub(super) request_limit: Option<Duration>,
    pub(super) proxy: Option<String>,
    pub(super) proxy_excludes: String,
    pub(super) user_agent: String,
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            allows_http: false,
            accepts_any_certificate: false,
            trust: TrustSettings::default(),
            connect_limit: Duration::from_secs(10),
            stall_limit: Duration::from_secs(30),
            request_limit: None,
            proxy: None,
            proxy_excludes: String::new(),
            user_agent: concat!("conclave/", env!("CARGO_PKG_VERSION")).to_owned(),
        }
    }
}

impl HttpSettings {
    fn set(&mut self, key: ClientConfigKey, value: &str) -> Result<(), &'static str> {
        let switch = || parse_switch(value).ok_or("is neither true nor false");
        let duration = || {
            let duration = conclave_input::time::parse_duration(value).ok();
            let allowed = Duration::from_millis(1)..=Duration::from_secs(7 * 24 * 3_600);
            duration
                .filter(|it| allowed.contains(it))
                .ok_or("is not a duration of up to 7 days, such as 90s")
        };
        match key {
            ClientConfigKey::AllowHttp => self.allows_http = switch()?,
            ClientConfigKey::AllowInvalidCertificates => self.accepts_any_certificate = switch()?,
            ClientConfigKey::NoSystemCertificates => self.trust.ignores_system = switch()?,
            ClientConfigKey::ConnectTimeout => self.connect_limit = duration()?,
            ClientConfigKey::ReadTimeout => self.stall_limit = duration()?,
            ClientConfigKey::Timeout => self.request_limit = Some(duration()?),
            ClientConfigKey::ProxyUrl => self.proxy = Some(value.to_owned()),
            ClientConfigKey::ProxyExcludes => self.proxy_excludes = value.to_owned(),
            ClientConfigKey::ProxyCaCertificate => self.trust.proxy_ca = Some(value.to_owned()),
            ClientConfigKey::UserAgent => self.user_agent = value.to_owned(),
            // The other keys tune HTTP/2 and the pool of connections.
            _ => {}
        }
        Ok(())
    }
}

/// The settings of an S3 client from the variables of a process.
///
/// # Errors
/// Names the first unusable variable, without the value, which may be a secret.
pub(super) fn read_variables(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> io::Result<Variables> {
    let mut builder = AmazonS3Builder::new();
    let mut http = HttpSettings::default();
    for (name, value) in variables {
        let Some(name) = name.to_str() else { continue };
        let path = (!value.is_empty()).then(|| value.clone());
        match name {
            "AWS_CA_BUNDLE" => http.trust.bundle = path.map(Into::into),
            "SSL_CERT_FILE" => http.trust.system_file = path.map(Into::into),
            "SSL_CERT_DIR" => http.trust.system_folders = path,
            _ if name.starts_with("AWS_") => {
                let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
                let refused =
                    |fault| io::Error::other(format!("{name} {fault}; correct the variable"));
                let checked =
                    value.to_str().ok_or("is not UTF-8").and_then(|text| check(key, text));
                let value = checked.map_err(refused)?;
                if let Key::Client(key) = key {
                    http.set(key, value).map_err(refused)?;
                }
                builder = builder.with_config(key, value);
            }
            _ => {}
        }
    }
    Ok(Variables { builder, http })
}

/// The spellings that `object_store` accepts.
pub(super) fn parse_switch(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Some(true),
        "0" | "false" | "off" | "no" | "n" => Some(false),
        _ => None,
    }
}

fn check(key: Key, value: &str) -> Result<&str, &'static str> {
    let is_pem = key == Key::Client(ClientConfigKey::ProxyCaCertificate);
    if !is_pem && value.contains(char::is_control) {
        return Err("contains a line break or another control character");
    }
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    match key {
        Key::AccessKeyId | Key::Token if !value.is_ascii() => {
            Err("contains a character outside ASCII")
        }
        Key::Region | Key::DefaultRegion if !value.chars().all(is_name) => {
            Err("is not the name of a region, such as eu-central-1")
        }
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri
            if !is_http_url(value) =>
        {
            Err("is not a URL such as https://s3.example.com:9000")
        }
        _ => Ok(value),
    }
}

/// The client parses each URL with both crates, and each crate refuses texts that the other accepts.
fn is_http_url(text: &str) -> bool {
    let has_scheme =
        url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    has_scheme && text.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some())
}

/// Whether the environment names a source of credentials. Without a source, `object_store` would
/// ask the metadata service of a cloud, which the operator may not intend.
pub(crate) fn has_credentials() -> bool {
    let sources: [&[&str]; 5] = [
        &["AWS_ACCESS_KEY_ID"],
        &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
        &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
        &["AWS_METADATA_ENDPOINT"],
    ];
    sources.iter().any(|names| names.iter().all(|name| std::env::var_os(name).is_some()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn read(name: &str, value: impl Into<OsString>) -> Result<AmazonS3Builder, String> {
        let variables = read_variables([(name.into(), value.into())]);
        variables.map(|it| it.builder).map_err(|error| error.to_string())
    }

    #[test]
    fn a_slip_in_a_variable_is_named_without_the_value() {
        for (name, value, fault) in [
            ("AWS_ACCESS_KEY_ID", "hunter2\n", "line break"),
            ("AWS_ACCESS_KEY_ID", "\u{feff}hunter2", "outside ASCII"),
            ("AWS_SECRET_ACCESS_KEY", "hunter2\r", "line break"),
            ("AWS_SESSION_TOKEN", "hunter2\r\n", "line break"),
            ("AWS_REGION", "hunter2 ", "name of a region"),
            ("AWS_DEFAULT_REGION", "\"hunter2\"", "name of a region"),
            ("AWS_ENDPOINT_URL", "hunter2:9000", "not a URL"),
            ("AWS_ENDPOINT_URL", "", "not a URL"),
            ("AWS_ENDPOINT_URL_S3", "127.0.0.1:9000", "not a URL"),
            ("AWS_ENDPOINT_URL_S3", "http://hunter2 ", "not a URL"),
            ("AWS_ENDPOINT_URL_STS", "https://hunter2:99999", "not a URL"),
            ("AWS_ALLOW_HTTP", "hunter2", "neither true nor false"),
            ("AWS_READ_TIMEOUT", "0s", "not a duration"),
        ] {
            let error = read(name, value).unwrap_err();
            assert!(error.starts_with(name) && error.contains(fault), "{value:?}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
        let error = read("AWS_REGION", OsString::from_vec(vec![0xff])).unwrap_err();
        assert_eq!(error, "AWS_REGION is not UTF-8; correct the variable");
    }

    #[test]
    fn ordinary_values_arrive_unchanged_and_foreign_variables_are_ignored() {
        for (name, key, value) in [
            ("AWS_SECRET_ACCESS_KEY", Key::SecretAccessKey, "a pass/phrase+ä="),
            ("AWS_REGION", Key::Region, "eu-central-1"),
            ("AWS_ENDPOINT_URL", Key::Endpoint, "http://[::1]:9000/s3/"),
        ] {
            assert_eq!(read(name, value).unwrap().get_config_value(&key).unwrap(), value);
        }
        assert!(read("AWS_PAGER", "less\n").is_ok());
        assert!(read("TOKEN", "a\nb").unwrap().get_config_value(&Key::Token).is_none());
    }
}
