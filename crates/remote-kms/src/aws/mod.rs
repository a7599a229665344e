//! Encrypt, Decrypt and GenerateMac at an AWS KMS endpoint: JSON over HTTP, signed with SigV4.

pub(crate) mod credentials;
mod http_client;
mod refusal;
mod sources;

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_aws::sigv4::Signer;
use conclave_crypto::{Key, Secret};
use conclave_seal::kms::{KmsContext, KmsKeyArn};
use conclave_transport::{OutboundResponse, Resolver};
use http::StatusCode;
use serde_json::{Value, json};

use self::credentials::AwsCredentials;
use self::http_client::{HttpClient, HttpOptions};
use self::sources::fetch_credentials;
use crate::error::{CallError, KmsError};
use crate::settings::{AwsSettings, ServiceUrl};

/// The pauses before the second and the third attempt. The AWS SDKs also make three attempts.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

/// Credentials, and a pool of connections.
pub(crate) struct AwsSession {
    key: KmsKeyArn,
    endpoint: ServiceUrl,
    client: HttpClient,
    credentials: AwsCredentials,
}

impl AwsSession {
    pub(crate) async fn open(
        key: &KmsKeyArn,
        settings: &AwsSettings,
        node: &str,
        resolver: &Resolver,
    ) -> Result<Self, KmsError> {
        let options = HttpOptions { ca: settings.ca.as_deref(), resolver };
        let credentials = fetch_credentials(settings, node, options).await?;
        let client = HttpClient::new(&settings.endpoint, options).await?;
        Ok(Self { key: key.clone(), endpoint: settings.endpoint.clone(), client, credentials })
    }

    /// The access key and the role. Temporary access keys of the same role have the same rights.
    pub(crate) fn credential_names(&self) -> Vec<String> {
        let AwsCredentials { access_key_id, role, .. } = &self.credentials;
        let role = role.as_ref().map(|role| format!("role {} {role}", self.key.account()));
        [format!("access key {access_key_id}")].into_iter().chain(role).collect()
    }

    #[expect(clippy::disallowed_methods, reason = "sends the seal's data key to AWS KMS")]
    pub(crate) async fn encrypt(
        &self,
        key: &Key,
        context: &KmsContext,
    ) -> Result<Vec<u8>, KmsError> {
        self.call("Encrypt", ("Plaintext", key.expose()), context, "CiphertextBlob").await
    }

    pub(crate) async fn decrypt(
        &self,
        ciphertext: &[u8],
        context: &KmsContext,
    ) -> Result<Secret, KmsError> {
        let plaintext = self.call("Decrypt", ("CiphertextBlob", ciphertext), context, "Plaintext");
        plaintext.await.map(Secret::from_vec)
    }

    /// `key` may be any key in the region of the session's own key.
    pub(crate) async fn generate_mac(
        &self,
        key: &KmsKeyArn,
        message: &[u8],
    ) -> Result<Secret, CallError> {
        let message = STANDARD.encode(message);
        let body =
            json!({ "KeyId": key.as_str(), "MacAlgorithm": "HMAC_SHA_256", "Message": message });
        self.exchange("GenerateMac", &body, "Mac").await.map(Secret::from_vec)
    }

    /// Sends the bytes of the field `input`, and returns the bytes of the field `output`.
    async fn call(
        &self,
        operation: &str,
        (input, bytes): (&str, &[u8]),
        context: &KmsContext,
        output: &str,
    ) -> Result<Vec<u8>, KmsError> {
        let mut body = json!({ "KeyId": self.key.as_str(), "EncryptionContext": context.pairs() });
        body[input] = STANDARD.encode(bytes).into();
        self.exchange(operation, &body, output).await.map_err(CallError::into_reason)
    }

    async fn exchange(
        &self,
        operation: &str,
        body: &Value,
        output: &str,
    ) -> Result<Vec<u8>, CallError> {
        let body = body.to_string().into_bytes();
        let mut sent = self.send(operation, &body).await;
        for pause in RETRY_PAUSES {
            if sent.as_ref().is_ok_and(|response| !is_transient(response)) {
                break;
            }
            tokio::time::sleep(pause).await;
            sent = self.send(operation, &body).await;
        }
        let (response, endpoint) = (sent?, &self.endpoint);
        if response.status != StatusCode::OK {
            let reason = describe_refusal(&response, self.credentials.session_token.as_deref());
            let reason = KmsError::new(format!("{endpoint} refused {operation}: {reason}"));
            return Err(match is_transient(&response) {
                true => CallError::Failed(reason),
                false => CallError::Refused(reason),
            });
        }
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        json[output].as_str().and_then(|text| STANDARD.decode(text).ok()).ok_or_else(|| {
            let text = format!("{endpoint} sent no {output}; check that the endpoint is a KMS");
            KmsError::new(text).into()
        })
    }

    async fn send(&self, operation: &str, body: &[u8]) -> Result<OutboundResponse, KmsError> {
        let AwsCredentials { access_key_id, secret, session_token, .. } = &self.credentials;
        let mut request = http::Request::post(self.endpoint.as_str())
            .header("host", self.endpoint.authority())
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{operation}"));
        if let Some(token) = session_token {
            request = request.header("x-amz-security-token", token.as_str());
        }
        let (mut head, ()) = request.body(()).map_err(KmsError::new)?.into_parts();
        let signer = Signer { access_key_id, secret, region: self.key.region(), service: "kms" };
        signer.sign(&mut head, body, SystemTime::now()).map_err(KmsError::new)?;
        self.client.send(Ok(http::Request::from_parts(head, body.to_vec()))).await
    }
}

fn is_transient(response: &OutboundResponse) -> bool {
    if response.status == StatusCode::OK {
        return false;
    }
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    response.status.is_server_error()
        || response.status == StatusCode::TOO_MANY_REQUESTS
        || json["__type"].as_str().is_some_and(|name| name.ends_with("ThrottlingException"))
}

/// The name of the exception, and the first line of its message. After a wrong signature, AWS quotes
/// the request with its session token.
fn describe_refusal(response: &OutboundResponse, session_token: Option<&String>) -> String {
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let Some(name) = json["__type"].as_str().and_then(|name| name.rsplit('#').next()) else {
        let advice = conclave_transport::explain_foreign_status(response.status.as_u16());
        return format!("HTTP {}; {advice}", response.status);
    };
    let message = json["message"].as_str().or(json["Message"].as_str());
    let text = match message.and_then(|message| message.lines().next()) {
        Some(line) => format!("{name}: {line}"),
        None => name.to_owned(),
    };
    session_token.map_or(text.clone(), |token| text.replace(token, "(session token)"))
}
