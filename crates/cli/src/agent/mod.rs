//! `conclave agent`: the arguments and the start. [`conclave_agent`] has the protocols.

mod args;
mod domains;
mod kmip_args;
mod pkcs11;

use std::time::Duration;

use conclave_agent::{ReservedPort, aws, kmip, kubernetes, transit};
use futures::FutureExt;
use futures::future::join_all;
use serde_json::json;

pub(crate) use self::args::AgentArgs;
pub(crate) use self::domains::Domains;
use crate::{app::App, error::CliError};

/// Serves until SIGTERM or SIGINT.
pub(crate) async fn run(app: &App, args: AgentArgs) -> Result<(), CliError> {
    if args.allow_group && !args.has_socket() {
        return Err(CliError::Usage(
            "--allow-group cannot be used with ports alone; leave it out".to_owned(),
        ));
    }
    let domains = load_domains(app)?.with_fallbacks(args.renew.policy().is_some());
    let stop = app.service_stop()?.shared();
    let log = |line: &str| app.print_note(line);
    let mut endpoints = Vec::new();
    let mut servers = Vec::new();
    if let Some(entrance) = open_aws(&args).await? {
        endpoints.push((None, entrance.endpoint()));
        servers
            .push(aws::serve(entrance, domains.routes.clone(), &log, stop.clone()).boxed_local());
    }
    if let Some((path, key)) = args.kubernetes_socket.clone().zip(args.kubernetes_key.clone()) {
        let interval = Duration::from_secs(args.kubernetes_check_interval);
        let provider = kubernetes::Provider::new(domains.default_cluster()?, key, interval);
        let socket = kubernetes::Socket::open(path, args.allow_group)?;
        endpoints.push((Some("kubernetes"), socket.endpoint()));
        servers.push(kubernetes::serve(socket, provider, &log, stop.clone()).boxed_local());
    }
    if let Some(path) = args.pkcs11.pkcs11_socket.clone() {
        use conclave_agent::pkcs11::{Socket, Tokens, serve};
        let keys = args.pkcs11.pkcs11_key.clone();
        let tokens = Tokens::open(domains.default_cluster()?, keys).await?;
        let socket = Socket::open(path, args.allow_group)?;
        endpoints.push((Some("pkcs11"), socket.endpoint()));
        servers.push(serve(socket, tokens, &log, stop.clone()).boxed_local());
    }
    if let Some(settings) = args.kmip.settings() {
        let engine = kmip::Engine::new(domains.default_cluster()?, settings.parent);
        engine.check_parent().await?.iter().for_each(|warning| log(warning));
        let entrance = kmip::Entrance::open(settings.address, settings.paths)?;
        endpoints.push((Some("kmip"), entrance.endpoint()));
        servers.push(kmip::serve(entrance, engine, &log, stop.clone()).boxed_local());
    }
    if let Some((address, token_file)) = args.transit_address().zip(args.transit_token_file) {
        let engine = transit::Engine::new(domains.default_cluster()?, args.transit_mount);
        let entrance = transit::Entrance::open(address, token_file)?;
        endpoints.push((Some("transit"), entrance.endpoint()));
        servers.push(transit::serve(entrance, engine, &log, stop.clone()).boxed_local());
    }
    show_endpoints(app, &endpoints, &domains.routes.regions())?;
    tokio::select! {
        _ = join_all(servers) => {}
        () = domains.maintain(args.renew.policy(), &log) => {}
    }
    Ok(())
}

fn load_domains(app: &App) -> Result<Domains, CliError> {
    Ok(match app.all_profiles()? {
        Some((profiles, unsigned)) => {
            Domains::by_region(&profiles, unsigned, &app.client_options())?
        }
        None if app.domain().is_some() => {
            Domains::single(&app.client_without_request_id()?, app.tls_files()?)
        }
        None => {
            return Err(CliError::Usage(
                "no domain id, so the agent could not tell a node from a thief of its TLS key; set \
                 CONCLAVE_DOMAIN_ID or --domain-id to the id that `conclave operator init` printed"
                    .to_owned(),
            ));
        }
    })
}

async fn open_aws(args: &AgentArgs) -> Result<Option<aws::Entrance>, CliError> {
    if let Some((address, path)) = args.listen.zip(args.credentials_file.as_ref()) {
        let port = ReservedPort::reserve(address)?;
        let key = aws::LocalAccessKey::load_or_create(path)?;
        return Ok(Some(aws::Entrance::with_key(port, key).await?));
    }
    let open = |path| aws::Entrance::on_socket(path, args.allow_group);
    Ok(args.socket.clone().map(open).transpose()?)
}

/// Each endpoint has the name of its protocol, except the endpoint of the AWS API.
fn show_endpoints(
    app: &App,
    endpoints: &[(Option<&str>, String)],
    regions: &[&str],
) -> Result<(), CliError> {
    let mut json = json!({});
    let mut text = String::new();
    for (protocol, endpoint) in endpoints {
        let prefix =
            |separator| protocol.map(|name| format!("{name}{separator}")).unwrap_or_default();
        json[prefix("_") + "endpoint"] = json!(endpoint);
        text += &format!("{}listening on {endpoint}\n", prefix(": "));
        if protocol.is_none() && !regions.is_empty() {
            json["regions"] = json!(regions);
            text += &format!("regions: {}\n", regions.join(", "));
        }
    }
    app.show(&json, |out| write!(out, "{text}"))
}
