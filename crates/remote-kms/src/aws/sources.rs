//! Fetches AWS credentials from the configured source. A failed source has no fallback.

use std::env;
use std::path::Path;

use conclave_kms::identity::find_session_name;
use conclave_transport::OutboundResponse;
use http::{Request, StatusCode};
use url::form_urlencoded::Serializer;
use zeroize::Zeroizing;

use super::credentials::{AwsCredentials, check_token};
use super::http_client::{HttpClient, HttpOptions};
use super::refusal::{describe_sts_refusal, explain_agent_status};
use crate::error::KmsError;
use crate::files::{blocking, read_private_text, read_text};
use crate::settings::{AwsSettings, CredentialSource, ServiceUrl};

const ECS_AGENT: &str = "http://169.254.170.2";
const ECS_PATH_VARIABLE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const EC2_METADATA: &str = "http://169.254.169.254";
const EC2_OFF_VARIABLE: &str = "AWS_EC2_METADATA_DISABLED";
const EC2_ROLES_PATH: &str = "/latest/meta-data/iam/security-credentials/";
/// The limit of STS on the name of a session, in characters.
const SESSION_NAME_LEN_MAX: usize = 64;

pub(super) async fn fetch_credentials(
    settings: &AwsSettings,
    node: &str,
    options: HttpOptions<'_>,
) -> Result<AwsCredentials, KmsError> {
    let (source, fetched) = match &settings.credentials {
        CredentialSource::File { path, profile } => ("the file", from_file(path, profile).await),
        CredentialSource::Environment => ("the environment", from_environment()),
        CredentialSource::WebIdentity { role_arn, token_file, endpoint } => {
            ("the web identity", from_sts(endpoint, options, role_arn, token_file, node).await)
        }
        CredentialSource::Container { endpoint, token_file } => (
            "the container",
            from_container(endpoint.as_ref(), options, token_file.as_deref()).await,
        ),
        CredentialSource::InstanceMetadata { endpoint } => {
            ("the instance metadata", from_instance(endpoint.as_ref(), options).await)
        }
    };
    fetched.map_err(|error| KmsError::new(format!("no credentials from {source}: {error}")))
}

async fn from_file(path: &Path, profile: &str) -> Result<AwsCredentials, KmsError> {
    let file = path.to_owned();
    let text = blocking(path, move || read_private_text(&file)).await?;
    AwsCredentials::from_profile(&text, profile)
        .map_err(|error| KmsError::new(format!("{}: {error}", path.display())))
}

fn from_environment() -> Result<AwsCredentials, KmsError> {
    let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    let values = names.map(|name| Zeroizing::new(env::var(name).unwrap_or_default()));
    AwsCredentials::new(names, values.each_ref().map(|value| Some(value.as_str())))
}

async fn from_sts(
    endpoint: &ServiceUrl,
    options: HttpOptions<'_>,
    role_arn: &str,
    token_file: &Path,
    node: &str,
) -> Result<AwsCredentials, KmsError> {
    let token = read_token(token_file).await?;
    let session = find_session_name(&token)
        .unwrap_or_else(|| format!("conclave-{node}").chars().take(SESSION_NAME_LEN_MAX).collect());
    let form = Serializer::new(String::new())
        .extend_pairs([
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            // The shortest time that STS allows.
            ("DurationSeconds", "900"),
            ("RoleArn", role_arn),
            ("RoleSessionName", &session),
            ("WebIdentityToken", &token),
        ])
        .finish();
    let request = Request::post(endpoint.as_str())
        .header("content-type", "application/x-www-form-urlencoded")
        .body(form.into_bytes());
    let OutboundResponse { status, body } =
        HttpClient::new(endpoint, options).await?.send(request).await?;
    let xml = String::from_utf8_lossy(&body);
    // The login page of a proxy comes with the status 200.
    if status != StatusCode::OK || !xml.contains("<Credentials") {
        return Err(KmsError::new(format!("{endpoint} {}", describe_sts_refusal(status, &xml))));
    }
    Ok(AwsCredentials::from_sts(&xml)?.with_role(Some(role_arn)))
}

async fn from_container(
    endpoint: Option<&ServiceUrl>,
    options: HttpOptions<'_>,
    token_file: Option<&Path>,
) -> Result<AwsCredentials, KmsError> {
    let of_ecs = || {
        let path = env::var(ECS_PATH_VARIABLE).ok().filter(|path| path.starts_with('/'))?;
        Some(ServiceUrl::of_agent(ECS_AGENT)?.with_path(&path))
    };
    let url = endpoint.cloned().or_else(of_ecs).ok_or_else(|| {
        KmsError::new(format!(
            "{ECS_PATH_VARIABLE} has no path; give the task a role, or set `endpoint`"
        ))
    })?;
    let mut request = Request::get(url.as_str());
    if let Some(path) = token_file {
        request = request.header("authorization", read_token(path).await?.as_str());
    }
    let client = HttpClient::new(&url, options).await?;
    AwsCredentials::from_json(&fetch(&client, &url, request).await?)
}

/// Uses only IMDSv2, whose session token protects against forged requests.
async fn from_instance(
    endpoint: Option<&ServiceUrl>,
    options: HttpOptions<'_>,
) -> Result<AwsCredentials, KmsError> {
    let is_off = env::var(EC2_OFF_VARIABLE).is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    let of_ec2 = || ServiceUrl::of_agent(EC2_METADATA).filter(|_| !is_off);
    let base = endpoint.cloned().or_else(of_ec2).ok_or_else(|| {
        KmsError::new(format!("{EC2_OFF_VARIABLE} is true; remove the variable, or set `endpoint`"))
    })?;
    let client = HttpClient::new(&base, options).await?;
    let request = Request::put(base.with_path("/latest/api/token").as_str())
        .header("content-length", "0")
        .header("x-aws-ec2-metadata-token-ttl-seconds", "60");
    let token = fetch(&client, &base, request).await?;
    let token = check_token("the session token", &String::from_utf8_lossy(&token))?;
    let get = |path: &str| {
        Request::get(base.with_path(path).as_str())
            .header("x-aws-ec2-metadata-token", token.as_str())
    };
    let role = fetch(&client, &base, get(EC2_ROLES_PATH)).await?;
    let role = check_token("the name of the instance's role", &String::from_utf8_lossy(&role))?;
    let body = fetch(&client, &base, get(&format!("{EC2_ROLES_PATH}{}", role.as_str()))).await?;
    Ok(AwsCredentials::from_json(&body)?.with_role(Some(&role)))
}

/// The body of a successful response from a credential agent.
async fn fetch(
    client: &HttpClient,
    url: &ServiceUrl,
    request: http::request::Builder,
) -> Result<Zeroizing<Vec<u8>>, KmsError> {
    match client.send(request.body(Vec::new())).await? {
        OutboundResponse { status: StatusCode::OK, body } => Ok(body),
        OutboundResponse { status, .. } => {
            Err(KmsError::new(format!("{url} answered {status}; {}", explain_agent_status(status))))
        }
    }
}

/// Kubernetes mounts tokens readable for all users of the pod, so the mode is not checked.
async fn read_token(path: &Path) -> Result<Zeroizing<String>, KmsError> {
    let file = path.to_owned();
    blocking(path, move || {
        check_token(&format!("the token in {}", file.display()), &read_text(&file)?)
    })
    .await
}
