//! `conclave agent`: the arguments and the start. [`conclave_agent`] has the protocols.
//!
//! Whatever a running agent survives, its start survives too, as long as any client could be served.

mod args;
mod domains;
mod kmip_args;
mod pkcs11;
mod protocol;
mod threads;

use std::time::Duration;

use conclave_agent::{ProxyVariables, SetupError};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use serde_json::json;

pub(crate) use self::args::AgentArgs;
pub(crate) use self::domains::Domains;
use self::protocol::Protocol;
pub(crate) use self::threads::choose_worker_threads;
use crate::service::{self, log};
use crate::{app::App, error::CliError};

/// The pause between the attempts to open a port or a socket.
const REOPEN_INTERVAL: Duration = Duration::from_secs(2);

/// Serves until SIGTERM or SIGINT.
pub(crate) async fn run(app: &App, args: AgentArgs) -> Result<(), CliError> {
    if args.allow_group && !args.has_socket() {
        return Err(CliError::Usage(
            "--allow-group cannot be used with ports alone; leave it out".to_owned(),
        ));
    }
    if args.check {
        return check(app, &args).await;
    }
    service::begin();
    let domains = load_domains(app).await?.with_fallbacks(args.renew.policy().is_some()).await;
    let protocols = Protocol::list(&args, &domains)?;
    // Blocking: it only asks whether standard error is a terminal.
    let stop = app.service_stop()?.shared();
    let servers = tokio::select! {
        servers = start(app, &domains, &protocols, args.allow_group, stop.clone()) => servers?,
        () = stop.clone() => return Ok(()),
    };
    tokio::select! {
        _ = join_all(servers) => {}
        () = domains.maintain(args.renew.policy(), &log) => {}
    }
    Ok(())
}

// Blocking: a check serves nobody.
async fn check(app: &App, args: &AgentArgs) -> Result<(), CliError> {
    let domains = load_domains(app).await?.without_fallbacks();
    let protocols = Protocol::list(args, &domains)?;
    let (mut problems, of_protocols) =
        tokio::join!(domains.check(), join_all(protocols.iter().map(Protocol::check)));
    problems.extend(of_protocols.concat());
    if !problems.is_empty() {
        return Err(CliError::NotDone(problems.join("\n")));
    }
    app.show(&json!({ "valid": true }), |out| {
        writeln!(out, "the agent can use its files, its keys and the cluster")
    })
}

/// Opens and announces the listeners, and returns the futures that serve.
///
/// # Errors
/// If an address is wrong or taken, or no listener opens.
async fn start<'a>(
    app: &App,
    domains: &Domains,
    protocols: &'a [Protocol],
    allow_group: bool,
    stop: impl Future<Output = ()> + Clone + 'a,
) -> Result<Vec<LocalBoxFuture<'a, ()>>, CliError> {
    join_all(protocols.iter().map(Protocol::load_keys)).await;
    let mut endpoints = Vec::new();
    let mut servers = Vec::new();
    for (number, protocol) in (1..).zip(protocols) {
        let is_last_chance = endpoints.is_empty() && number == protocols.len();
        match protocol.open(allow_group, stop.clone()).await {
            Ok(server) => {
                warn_of_proxy(protocol, &server.endpoint);
                endpoints.push((protocol, server.endpoint));
                servers.push(server.serving);
            }
            Err(error) if error.is_temporary() && !is_last_chance => {
                servers.push(serve_later(protocol, error, allow_group, stop.clone()).boxed_local());
            }
            Err(error) => return Err(error.into()),
        }
    }
    announce(app, &endpoints, &domains.routes.regions()).await;
    Ok(servers)
}

/// Serves a protocol whose listener has failed with `error`, as soon as it opens.
async fn serve_later(
    protocol: &Protocol,
    mut error: SetupError,
    allow_group: bool,
    stop: impl Future<Output = ()> + Clone,
) {
    let prefix = protocol.prefix(": ");
    let opening = async {
        let mut reported = String::new();
        loop {
            if error.to_string() != reported {
                reported = error.to_string();
                log(&format!("warning: {prefix}not serving yet: {error}"));
            }
            tokio::time::sleep(REOPEN_INTERVAL).await;
            match protocol.open(allow_group, stop.clone()).await {
                Ok(server) => return server,
                Err(next) => error = next,
            }
        }
    };
    let server = tokio::select! {
        server = opening => server,
        () = stop.clone() => return,
    };
    warn_of_proxy(protocol, &server.endpoint);
    log(&format!("{prefix}listening on {}", server.endpoint));
    server.serving.await;
}

/// The agent cannot see the variables of its clients, but often shares a shell with them.
fn warn_of_proxy(protocol: &Protocol, endpoint: &str) {
    if let Some(warning) = ProxyVariables::from_environment().warning(endpoint) {
        log(&format!("warning: {}{warning}", protocol.prefix(": ")));
    }
}

// Blocking: every client needs these files, and a signal still ends the process without a handler.
async fn load_domains(app: &App) -> Result<Domains, CliError> {
    Ok(match app.all_profiles()? {
        Some((profiles, unsigned)) => {
            Domains::by_region(&profiles, unsigned, &app.client_options()).await?
        }
        None if app.domain().is_some() => {
            Domains::single(&app.client_without_request_id()?, app.tls_files()?)
        }
        None => {
            return Err(CliError::Usage(
                "no domain id, so the agent could not tell a node from an attacker with its TLS key; set \
                 CONCLAVE_DOMAIN_ID or --domain-id to the id that `conclave operator init` printed"
                    .to_owned(),
            ));
        }
    })
}

async fn announce(app: &App, endpoints: &[(&Protocol, String)], regions: &[&str]) {
    let mut json = json!({});
    let mut text = String::new();
    for (protocol, endpoint) in endpoints {
        json[protocol.prefix("_") + "endpoint"] = json!(endpoint);
        text += &format!("{}listening on {endpoint}\n", protocol.prefix(": "));
        let is_aws = matches!(protocol, Protocol::AwsPort { .. } | Protocol::AwsSocket { .. });
        if is_aws && !regions.is_empty() {
            json["regions"] = json!(regions);
            text += &format!("regions: {}\n", regions.join(", "));
        }
    }
    service::announce(app.output(), json, text).await;
}
