//! The console of a team, which reads no principal's certificate.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use conclave_console::{Console, Domain, Origin, Provider, ProviderConfig};
use conclave_input::{Input, Limit, read_pem};
use conclave_neighbour::Neighbour;
use conclave_pki::ServerCertificate;
use serde_json::json;
use tokio::{net::TcpListener, sync::watch};
use zeroize::Zeroizing;

use super::args::TeamArgs;
use crate::{app::App, error::CliError, service};

const SECRET_FILE: Limit = Limit::new("a client secret", 4096);
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn serve(
    app: &App,
    listener: TcpListener,
    origin: &Origin,
    args: &TeamArgs,
) -> Result<Infallible, CliError> {
    let json = json!({ "url": origin.to_string() });
    let announcing = service::announce(app.output(), json, format!("listening on {origin}\n"));
    let console = create_console(app, origin, args).await?;
    let Some((cert, key)) = args.tls_cert.as_ref().zip(args.tls_key.as_ref()) else {
        announcing.await;
        match console.serve(listener, None).await {}
    };
    let (renewed, tls) = watch::channel(read_certificate(cert, key).await?.config);
    announcing.await;
    let reloading = async {
        let mut failures = 0_u64;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let loaded =
                read_certificate(cert, key).await.map(|it| renewed.send_replace(it.config));
            failures = if loaded.is_ok() { 0 } else { failures + 1 };
            // A single failure is normal, because people replace the files one by one.
            if let (Err(error), 2) = (loaded, failures) {
                app.print_warning(&format!("warning: keeping the previous --tls-cert: {error}"));
            }
        }
    };
    tokio::select! {
        never = console.serve(listener, Some(tls)) => Ok(never),
        never = reloading => never,
    }
}

async fn read_certificate(cert: &Path, key: &Path) -> Result<ServerCertificate, CliError> {
    let neighbour = Neighbour::new(format!("the certificate {} or its key", cert.display()));
    let cert = cert.to_owned();
    let key = key.to_owned();
    Ok(neighbour.call(move || ServerCertificate::load(&cert, &key)).await??)
}

async fn create_console(app: &App, origin: &Origin, args: &TeamArgs) -> Result<Console, CliError> {
    let refuse = |problem: &str| Err(CliError::Usage(problem.to_owned()));
    if args.tls_cert.is_some() && !origin.is_https() {
        return refuse("with --tls-cert, --public-url must begin with https://");
    }
    if !app.request_id_filter().is_empty() {
        return refuse("each call of the console has its own id; leave --request-id out");
    }
    let domain = Domain {
        name: String::new(),
        // The page reports failures.
        client: app.login_client()?.on_retryable_failure(|_| {}),
        id: app.domain(),
        audit_key: app.audit_key().map_err(|error| error.to_string()),
        certificate: None,
    };
    let config = ProviderConfig {
        issuer: args.oidc_issuer.clone().unwrap_or_default(),
        client_id: args.oidc_client_id.clone().unwrap_or_default(),
        client_secret: args.oidc_client_secret_file.as_deref().map(read_secret).transpose()?,
        ca_pem: args.oidc_ca.as_deref().map(read_pem).transpose()?.map(|pem| pem.to_string()),
        scopes: args.oidc_scopes.clone(),
        roles: args.roles.clone(),
    };
    match app.wait("asking the provider", Provider::discover(config)).await {
        Ok(provider) => Ok(Console::team(origin.clone(), domain, provider)),
        Err(error) => refuse(&error.to_string()),
    }
}

fn read_secret(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let text = Input::open_private(path)?.text(SECRET_FILE)?;
    let secret = text.trim();
    if secret.is_empty() || !secret.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        let path = path.display();
        return Err(CliError::Usage(format!(
            "{path} must have the client secret as one line of ASCII"
        )));
    }
    Ok(Zeroizing::new(secret.to_owned()))
}
