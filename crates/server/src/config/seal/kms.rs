//! `[seal.kms]` and `[seal.previous_kms]`: a key in another KMS, and the credentials for the key.
//! A key store in another KMS has the same settings.

use std::path::PathBuf;

use conclave_pki::TlsFiles;
use conclave_remote_kms::{
    AwsSettings, ConclaveSettings, CredentialSource, KmsSettings, Provider, ServiceUrl,
};
use conclave_seal::kms::KmsKeyArn;
use serde::Deserialize;

use crate::config::error::ConfigError;

/// More nodes than a domain can have.
const ENDPOINTS_MAX: usize = 32;
/// The limit of STS on the ARN of a role, in bytes.
const ROLE_ARN_LEN_MAX: usize = 2048;

/// Resolves the path of a setting, and refuses a path in the data directory.
pub(crate) type TrustedPath<'a> = &'a dyn Fn(&'static str, PathBuf) -> Result<PathBuf, ConfigError>;

/// A section before validation.
#[derive(Debug, Deserialize)]
#[serde(tag = "provider", rename_all = "lowercase", deny_unknown_fields)]
pub(in crate::config) enum RawKms {
    Conclave {
        key_arn: String,
        endpoints: Vec<String>,
        #[serde(rename = "domain_id", alias = "domain")]
        domain: String,
        ca: PathBuf,
        cert: PathBuf,
        key: PathBuf,
    },
    Aws {
        key_arn: String,
        endpoint: Option<String>,
        ca: Option<PathBuf>,
        credentials: Option<RawCredentials>,
    },
}

#[derive(Debug, Deserialize)]
#[serde(tag = "source", rename_all = "kebab-case", deny_unknown_fields)]
#[serde(expecting = "a table such as { source = \"environment\" }")]
pub(in crate::config) enum RawCredentials {
    File { path: PathBuf, profile: Option<String> },
    // With braces, serde refuses unknown keys.
    Environment {},
    WebIdentity { role_arn: String, token_file: PathBuf, endpoint: Option<String> },
    Container { endpoint: Option<String>, token_file: Option<PathBuf> },
    InstanceMetadata { endpoint: Option<String> },
}

/// The section that is being checked.
pub(in crate::config) struct KmsSection<'a> {
    pub(in crate::config) name: &'a str,
    /// Resolves the path of a file, or refuses it.
    pub(in crate::config) resolve: &'a dyn Fn(PathBuf) -> Result<PathBuf, ConfigError>,
}

impl KmsSection<'_> {
    pub(in crate::config) fn check(&self, raw: RawKms) -> Result<KmsSettings, ConfigError> {
        let (RawKms::Conclave { key_arn, .. } | RawKms::Aws { key_arn, .. }) = &raw;
        let expected = "takes the ARN of a key, arn:aws:kms:REGION:ACCOUNT:key/ID, and no alias";
        let arn = key_arn.parse().map_err(|_| self.refuse("key_arn", key_arn, expected))?;
        let provider = match raw {
            RawKms::Conclave { endpoints, domain, ca, cert, key, .. } => {
                let tls =
                    TlsFiles { ca: self.path(ca)?, cert: self.path(cert)?, key: self.path(key)? };
                Provider::Conclave(self.check_conclave(&endpoints, &domain, tls)?)
            }
            RawKms::Aws { endpoint, ca, credentials, .. } => Provider::Aws(Box::new(AwsSettings {
                endpoint: self.api_url("endpoint", endpoint, ("kms", &arn))?,
                ca: ca.map(|path| self.path(path)).transpose()?,
                credentials: self.check_credentials(credentials, &arn)?,
            })),
        };
        Ok(KmsSettings { key: arn, provider })
    }

    fn check_conclave(
        &self,
        endpoints: &[String],
        domain: &str,
        tls: TlsFiles,
    ) -> Result<ConclaveSettings, ConfigError> {
        let expected = "takes 1 to 32 API addresses of the other domain, each as https://HOST:PORT";
        let parsed: Option<Vec<_>> = endpoints.iter().map(|text| text.parse().ok()).collect();
        let endpoints = parsed.filter(|all| (1..=ENDPOINTS_MAX).contains(&all.len()));
        let endpoints =
            endpoints.ok_or_else(|| self.refuse("endpoints", "(not shown)", expected))?;
        let expected = "takes the id of the sealing domain, or of the store's domain: 32 hexadecimal digits, from its operators";
        let domain = domain.parse().map_err(|_| self.refuse("domain_id", domain, expected))?;
        Ok(ConclaveSettings { endpoints, domain, tls })
    }

    fn check_credentials(
        &self,
        raw: Option<RawCredentials>,
        key: &KmsKeyArn,
    ) -> Result<CredentialSource, ConfigError> {
        let expected = "has no default; write credentials = { source = \"…\" } with file, environment, web-identity, container or instance-metadata";
        Ok(match raw.ok_or_else(|| self.refuse("credentials", "(missing)", expected))? {
            RawCredentials::File { path, profile } => CredentialSource::File {
                path: self.path(path)?,
                profile: profile.unwrap_or_else(|| "default".to_owned()),
            },
            RawCredentials::Environment {} => CredentialSource::Environment,
            RawCredentials::WebIdentity { role_arn, token_file, endpoint } => {
                let is_role = role_arn.starts_with("arn:") && role_arn.contains(":role/");
                if !is_role || role_arn.len() > ROLE_ARN_LEN_MAX {
                    let expected = "takes the ARN of a role, arn:aws:iam::ACCOUNT:role/NAME";
                    return Err(self.refuse("credentials.role_arn", &role_arn, expected));
                }
                let endpoint = self.api_url("credentials.endpoint", endpoint, ("sts", key))?;
                let token_file = self.path(token_file)?;
                CredentialSource::WebIdentity { role_arn, token_file, endpoint }
            }
            RawCredentials::Container { endpoint, token_file } => CredentialSource::Container {
                endpoint: self.agent_url(endpoint)?,
                token_file: token_file.map(|path| self.path(path)).transpose()?,
            },
            RawCredentials::InstanceMetadata { endpoint } => {
                CredentialSource::InstanceMetadata { endpoint: self.agent_url(endpoint)? }
            }
        })
    }

    /// The given URL, or else the address of the AWS service in the region of the key.
    fn api_url(
        &self,
        setting: &str,
        given: Option<String>,
        (service, key): (&str, &KmsKeyArn),
    ) -> Result<ServiceUrl, ConfigError> {
        let Some(text) = given else {
            let expected = "is needed, because the partition of the key has no known address";
            let url = ServiceUrl::of_aws(service, key);
            return url.ok_or_else(|| self.refuse(setting, "(missing)", expected));
        };
        // A refused URL may contain a password.
        let expected = "takes https://HOST or https://HOST:PORT, in ASCII; only a loopback address may use http";
        ServiceUrl::of_api(&text).ok_or_else(|| self.refuse(setting, "(not shown)", expected))
    }

    fn agent_url(&self, given: Option<String>) -> Result<Option<ServiceUrl>, ConfigError> {
        let expected = "takes an ASCII URL without a user or a query; only a loopback or link-local address may use http";
        let refused = || self.refuse("credentials.endpoint", "(not shown)", expected);
        given.map(|text| ServiceUrl::of_agent(&text).ok_or_else(refused)).transpose()
    }

    fn path(&self, path: PathBuf) -> Result<PathBuf, ConfigError> {
        (self.resolve)(path)
    }

    fn refuse(&self, setting: &str, value: &str, expected: &'static str) -> ConfigError {
        let key = format!("{}.{setting}", self.name);
        ConfigError::NestedValue { key, value: value.to_owned(), expected }
    }
}
