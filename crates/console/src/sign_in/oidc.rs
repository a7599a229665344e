//! The sign-in of a team console: the authorization code flow of OpenID Connect, with PKCE.
//! The console exchanges the ID token for temporary credentials, and the browser sees neither.

use std::error::Error;
use std::time::Duration;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_client::SessionCredentials;
use conclave_crypto::{Key, SystemEntropy, sha256};
use conclave_proto::v1::AssumeRoleWithWebIdentityRequest;
use conclave_transport::Resolver;
use reqwest::{Certificate, RequestBuilder, redirect::Policy};
use tokio::sync::Semaphore;
use url::{Url, form_urlencoded};
use zeroize::Zeroizing;

use super::oidc_messages::{Expectation, ProviderEndpoints};
use super::{sessions::Session, ticket::Ticket};
use crate::domain::Domain;
use crate::error::{CallError, SetupError};
use crate::web::{Origin, is_loopback, parse_secure_url};

/// Covers TCP and TLS. The addresses of a name share this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(6);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// Strangers can make the console call the provider, so further sign-ins wait.
const CONCURRENT_EXCHANGES_MAX: usize = 8;

/// The console's registration at an OpenID provider.
pub struct ProviderConfig {
    /// Exactly as in the claim `iss`.
    pub issuer: String,
    /// Also the audience of the ID tokens.
    pub client_id: String,
    /// Absent for a public client.
    pub client_secret: Option<Zeroizing<String>>,
    /// Replaces the CAs of the system.
    pub ca_pem: Option<String>,
    /// The scopes besides `openid`.
    pub scopes: Vec<String>,
    /// The roles to offer. The trusts of a role decide who gets the role.
    pub roles: Vec<String>,
}

/// An OpenID provider with known endpoints.
pub struct Provider {
    config: ProviderConfig,
    endpoints: ProviderEndpoints,
    http: reqwest::Client,
    /// The resolver of `http`.
    resolver: Resolver,
    ticket_key: Key,
    exchanges: Semaphore,
}

impl Provider {
    /// Fetches the provider's discovery document.
    pub async fn discover(config: ProviderConfig) -> Result<Self, SetupError> {
        let resolver = Resolver::system().scope();
        let http =
            http_client(&parse_secure_url(&config.issuer)?, config.ca_pem.as_deref(), &resolver)?;
        let url =
            format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
        let document = resolver.repeat_after_slow_lookups(|| fetch(http.get(&url))).await;
        let document = document.map_err(|cause| {
            SetupError(format!(
                "cannot read {url}: {cause}; check the issuer, its CA and the network"
            ))
        })?;
        Ok(Self {
            endpoints: ProviderEndpoints::parse(&document, &config.issuer)?,
            config,
            http,
            resolver,
            ticket_key: Key::generate(&mut SystemEntropy),
            exchanges: Semaphore::new(CONCURRENT_EXCHANGES_MAX),
        })
    }

    pub(crate) fn roles(&self) -> &[String] {
        &self.config.roles
    }

    /// Returns the provider's page for the browser, and the ticket for [`Self::finish`].
    pub(crate) fn begin(
        &self,
        origin: &Origin,
        role: String,
        now_ms: u64,
    ) -> Result<(Url, Ticket), CallError> {
        if !self.config.roles.contains(&role) {
            return Err(CallError::sign_in_failed("This console does not offer that role."));
        }
        let ticket = Ticket::generate(role, now_ms);
        let verifier = ticket.derive(&self.ticket_key, "verifier");
        let mut url = self.endpoints.authorization.clone();
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("scope", format!("openid {}", self.config.scopes.join(" ")).trim_end())
            .append_pair("client_id", &self.config.client_id)
            .append_pair("redirect_uri", &redirect_uri(origin))
            .append_pair("state", &ticket.derive(&self.ticket_key, "state"))
            .append_pair("nonce", &ticket.derive(&self.ticket_key, "nonce"))
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(sha256(&[verifier.as_bytes()])))
            .append_pair("code_challenge_method", "S256");
        Ok((url, ticket))
    }

    /// Turns the `query` of the callback into a session. The client of `domain` has no credentials.
    pub(crate) async fn finish(
        &self,
        origin: &Origin,
        domain: &Domain,
        ticket: Option<Ticket>,
        query: &str,
        now_ms: u64,
    ) -> Result<Session, CallError> {
        let ticket = ticket.filter(|ticket| now_ms < ticket.expires_ms).ok_or_else(|| {
            CallError::sign_in_failed("This sign-in has expired, or began in another tab.")
        })?;
        let expected = Expectation {
            issuer: &self.config.issuer,
            client_id: &self.config.client_id,
            state: &ticket.derive(&self.ticket_key, "state"),
            nonce: &ticket.derive(&self.ticket_key, "nonce"),
        };
        let code = expected.parse_callback(query.as_bytes())?;
        let _permit = self.exchanges.acquire().await;
        let exchange = || fetch(self.token_request(origin, &ticket, &code));
        let response =
            self.resolver.repeat_after_slow_lookups(exchange).await.map_err(|cause| {
                CallError::sign_in_failed(format!("The console cannot reach the provider: {cause}"))
            })?;
        assume_role(domain, ticket.role, expected.parse_token_response(&response)?).await
    }

    fn token_request(&self, origin: &Origin, ticket: &Ticket, code: &str) -> RequestBuilder {
        let ProviderConfig { client_id, client_secret, .. } = &self.config;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", &redirect_uri(origin))
            .append_pair("code_verifier", &ticket.derive(&self.ticket_key, "verifier"));
        let mut request = self.http.post(self.endpoints.token.clone());
        if let Some(secret) = client_secret {
            // RFC 6749, section 2.3.1, encodes both parts.
            let encode =
                |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
            request = request.basic_auth(encode(client_id), Some(encode(secret)));
        } else {
            form.append_pair("client_id", client_id);
        }
        request.header("content-type", "application/x-www-form-urlencoded").body(form.finish())
    }
}

fn redirect_uri(origin: &Origin) -> String {
    format!("{origin}/callback")
}

async fn assume_role(domain: &Domain, role: String, token: String) -> Result<Session, CallError> {
    let request = AssumeRoleWithWebIdentityRequest {
        role_arn: role,
        role_session_name: "console".to_owned(),
        web_identity_token: token,
        duration_seconds: None,
    };
    let reply = domain.client.assume_role_with_web_identity(request).await;
    let granted = reply.map_err(CallError::sign_in_failed)?.value;
    let client = SessionCredentials::new(&granted.session_token, &granted.secret_access_key)
        .and_then(|credentials| domain.client.with_credentials(credentials))
        .ok_or_else(|| CallError::sign_in_failed("The cluster sent unusable credentials."))?;
    Ok(Session {
        principal: granted.principal,
        domains: vec![Domain { client, certificate: None, ..domain.clone() }],
        expires_ms: granted.expiration_ms,
    })
}

fn http_client(
    issuer: &Url,
    ca_pem: Option<&str>,
    resolver: &Resolver,
) -> Result<reqwest::Client, SetupError> {
    // A redirect would take the code to a host that the provider's document does not name.
    let mut builder = reqwest::Client::builder()
        .redirect(Policy::none())
        .dns_resolver(resolver.clone())
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT);
    if is_loopback(issuer) {
        builder = builder.no_proxy();
    }
    if let Some(pem) = ca_pem {
        let cas = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|cas| !cas.is_empty());
        let missing = || SetupError("the provider's CA file has no certificate in PEM".to_owned());
        builder = builder.tls_certs_only(cas.ok_or_else(missing)?);
    }
    builder.build().map_err(|error| {
        let cause = root_cause(error);
        SetupError(format!("no TLS for {issuer}: {cause}; install ca-certificates, or name a CA"))
    })
}

/// Returns the body, whatever the status. The error is the cause for people.
async fn fetch(request: RequestBuilder) -> Result<Zeroizing<Vec<u8>>, String> {
    let mut response = request.send().await.map_err(root_cause)?;
    let mut body = Zeroizing::new(Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(root_cause)? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("the response is larger than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

fn root_cause(error: reqwest::Error) -> String {
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
