//! The checked settings of a KMS. The server parses them from `[seal.kms]` and `[key_stores.NAME]`.

use std::fmt;
use std::path::{Path, PathBuf};

use conclave_client::Endpoint;
use conclave_pki::TlsFiles;
use conclave_seal::DomainId;
use conclave_seal::kms::KmsKeyArn;
use url::{Host, Url};

/// The longest URL, in bytes.
const URL_LEN_MAX: usize = 512;

/// A key, and the way to its KMS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KmsSettings {
    /// For a seal, a symmetric key that only this node may use. For a key store, an HMAC key.
    pub key: KmsKeyArn,
    /// The protocol, the address and the credentials.
    pub provider: Provider,
}

/// The kind of KMS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Provider {
    /// AWS KMS, or a service with its API.
    Aws(Box<AwsSettings>),
    /// Another Conclave domain, over gRPC with a client certificate.
    Conclave(ConclaveSettings),
}

/// The way to a sealing domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConclaveSettings {
    /// The API addresses of the nodes, at least one.
    pub endpoints: Vec<Endpoint>,
    /// A node gets a request only after it has proved this id.
    pub domain: DomainId,
    /// The sealing domain's CA, and a client certificate from that CA.
    pub tls: TlsFiles,
}

/// The way to an AWS KMS endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsSettings {
    /// The address of the KMS.
    pub endpoint: ServiceUrl,
    /// The only CAs to trust. `None`: the CAs of the system.
    pub ca: Option<PathBuf>,
    /// The only source of credentials.
    pub credentials: CredentialSource,
}

/// Where AWS credentials come from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum CredentialSource {
    /// A profile in a file with the format of `~/.aws/credentials`.
    File { path: PathBuf, profile: String },
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN`.
    Environment,
    /// STS at `endpoint` trades an OIDC token, such as that of a service account, for a role.
    WebIdentity { role_arn: String, token_file: PathBuf, endpoint: ServiceUrl },
    /// The agent of ECS or of EKS Pod Identity. Without `endpoint`, ECS names the path in a variable.
    Container { endpoint: Option<ServiceUrl>, token_file: Option<PathBuf> },
    /// The role of an EC2 instance, through IMDSv2. Without `endpoint`, at the IPv4 address of EC2.
    InstanceMetadata { endpoint: Option<ServiceUrl> },
}

impl KmsSettings {
    /// The file with the secret that opens the KMS, if the secret is in a file.
    pub fn secret_file(&self) -> Option<&Path> {
        match &self.provider {
            Provider::Conclave(conclave) => Some(&conclave.tls.key),
            Provider::Aws(aws) => match &aws.credentials {
                CredentialSource::File { path, .. } => Some(path),
                CredentialSource::WebIdentity { token_file, .. } => Some(token_file),
                CredentialSource::Container { token_file, .. } => token_file.as_deref(),
                CredentialSource::Environment | CredentialSource::InstanceMetadata { .. } => None,
            },
        }
    }

    /// The id of the sealing domain. `None` for an AWS KMS endpoint.
    pub fn sealing_domain(&self) -> Option<DomainId> {
        match &self.provider {
            Provider::Conclave(conclave) => Some(conclave.domain),
            Provider::Aws(_) => None,
        }
    }
}

/// A URL to which a secret may go: with HTTPS, or on this machine. Has no user and no query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceUrl(Url);

impl ServiceUrl {
    /// Parses the address of KMS or STS, which has no path. Only a loopback address may use HTTP.
    pub fn of_api(text: &str) -> Option<Self> {
        let url = Self::parse(text)?;
        (url.0.path() == "/" && (url.is_https() || url.is_loopback())).then_some(url)
    }

    /// Parses the address of a credential agent. The link-local addresses of AWS may use HTTP too.
    pub fn of_agent(text: &str) -> Option<Self> {
        let url = Self::parse(text)?;
        let is_link_local = match url.0.host()? {
            Host::Ipv4(address) => address.is_link_local(),
            Host::Ipv6(address) => address.segments()[..2] == [0xfd00, 0xec2],
            Host::Domain(_) => false,
        };
        (url.is_https() || url.is_loopback() || is_link_local).then_some(url)
    }

    /// The public address of an AWS `service` in the region of `key`. `None` in an unknown partition.
    pub fn of_aws(service: &str, key: &KmsKeyArn) -> Option<Self> {
        let suffix = match key.partition() {
            "aws" | "aws-us-gov" => "amazonaws.com",
            "aws-cn" => "amazonaws.com.cn",
            _ => return None,
        };
        Self::of_api(&format!("https://{service}.{}.{suffix}", key.region()))
    }

    pub(crate) fn is_https(&self) -> bool {
        self.0.scheme() == "https"
    }

    fn is_loopback(&self) -> bool {
        conclave_transport::is_loopback(&self.0)
    }

    pub(crate) fn as_url(&self) -> &Url {
        &self.0
    }

    /// The value of the header `Host`.
    pub(crate) fn authority(&self) -> &str {
        self.0.authority()
    }

    pub(crate) fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// The URL with another path at the same host.
    pub(crate) fn with_path(&self, path: &str) -> Self {
        let mut url = self.0.clone();
        url.set_path(path);
        Self(url)
    }

    fn parse(text: &str) -> Option<Self> {
        let url = Url::parse(text).ok().filter(|_| text.len() <= URL_LEN_MAX)?;
        let is_plain = ["http", "https"].contains(&url.scheme())
            && url.username().is_empty()
            && [url.password(), url.query(), url.fragment()] == [None; 3];
        is_plain.then_some(Self(url))
    }
}

/// Omits the path, which is a secret in ECS.
impl fmt::Display for ServiceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.0.scheme(), self.authority())
    }
}
