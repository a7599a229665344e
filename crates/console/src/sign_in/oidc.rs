//! The sign-in of a team console: the authorization code flow of OpenID Connect, with PKCE.
//! The console exchanges the ID token for temporary credentials, and the browser sees neither.

use std::time::Duration;

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use conclave_client::SessionCredentials;
use conclave_crypto::{Key, SystemEntropy, sha256};
use conclave_kms::identity::find_session_name;
use conclave_proto::v1::AssumeRoleWithWebIdentityRequest;
use conclave_transport::{
    Outbound, OutboundError, OutboundLimits, OutboundSetupError, Resolver, explain_foreign_status,
};
use http::{HeaderValue, Request, StatusCode};
use tokio::sync::Semaphore;
use url::{Url, form_urlencoded};
use zeroize::Zeroizing;

use super::oidc_messages::{Expectation, ProviderEndpoints};
use super::{sessions::Session, ticket::Ticket};
use crate::domain::Domain;
use crate::error::{CallError, SetupError};
use crate::web::{Origin, parse_secure_url};

const LIMITS: OutboundLimits = OutboundLimits {
    connect_timeout: Duration::from_secs(6),
    request_timeout: Duration::from_secs(10),
    response_bytes_max: 256 << 10,
};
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
    /// The client for the token endpoint.
    http: Outbound,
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
        let document = resolver.repeat_after_slow_lookups(|| http.get(&url)).await;
        let document = document.map_err(|cause| {
            SetupError(format!("cannot read {url}: {cause}; {}", discovery_advice(&cause)))
        })?;
        let endpoints = ProviderEndpoints::parse(&document, &config.issuer)?;
        Ok(Self {
            http: http_client(&endpoints.token, config.ca_pem.as_deref(), &resolver)?,
            endpoints,
            config,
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
        let exchange = || self.http.send(self.token_request(origin, &ticket, &code));
        let response =
            self.resolver.repeat_after_slow_lookups(exchange).await.map_err(|cause| {
                CallError::sign_in_failed(match cause {
                    OutboundError::Unreachable(_) => {
                        format!("The console cannot reach the provider: {cause}")
                    }
                    _ => format!("The console cannot use the provider's response: {cause}"),
                })
            })?;
        let token = expected.parse_token_response(response.status, &response.body)?;
        assume_role(domain, ticket.role, token).await
    }

    fn token_request(
        &self,
        origin: &Origin,
        ticket: &Ticket,
        code: &str,
    ) -> http::Result<Request<Vec<u8>>> {
        let ProviderConfig { client_id, client_secret, .. } = &self.config;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", &redirect_uri(origin))
            .append_pair("code_verifier", &ticket.derive(&self.ticket_key, "verifier"));
        let mut request = Request::post(self.endpoints.token.as_str());
        if let Some(secret) = client_secret
            && !self.endpoints.needs_secret_in_form
        {
            // RFC 6749, section 2.3.1, encodes both parts.
            let encode =
                |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
            let pair = STANDARD.encode(format!("{}:{}", encode(client_id), encode(secret)));
            let mut value = HeaderValue::from_str(&format!("Basic {pair}"))?;
            value.set_sensitive(true);
            request = request.header("authorization", value);
        } else {
            form.append_pair("client_id", client_id);
            if let Some(secret) = client_secret {
                form.append_pair("client_secret", secret);
            }
        }
        request
            .header("content-type", "application/x-www-form-urlencoded")
            .body(form.finish().into_bytes())
    }
}

fn discovery_advice(error: &OutboundError) -> &'static str {
    match error {
        OutboundError::Unreachable(_) => "check the issuer, its CA and the network",
        OutboundError::Status(StatusCode::NOT_FOUND) | OutboundError::TooLarge(_) => {
            "give the issuer's URL exactly as in the claim iss, without /.well-known"
        }
        OutboundError::Status(status) => explain_foreign_status(status.as_u16()),
    }
}

fn redirect_uri(origin: &Origin) -> String {
    format!("{origin}/callback")
}

async fn assume_role(domain: &Domain, role: String, token: String) -> Result<Session, CallError> {
    let request = AssumeRoleWithWebIdentityRequest {
        role_arn: role,
        role_session_name: find_session_name(&token).unwrap_or_else(|| "console".to_owned()),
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
    url: &Url,
    ca_pem: Option<&str>,
    resolver: &Resolver,
) -> Result<Outbound, SetupError> {
    Outbound::new(url, ca_pem.map(str::as_bytes), LIMITS, resolver).map_err(|error| {
        SetupError(match error {
            OutboundSetupError::NoCertificate => {
                "the provider's CA file has no certificate in PEM".to_owned()
            }
            OutboundSetupError::NoTls(cause) => {
                format!("no TLS for {url}: {cause}; install ca-certificates, or name a CA")
            }
        })
    })
}
