//! `conclave agent`: serves the AWS API on this machine, for clients that cannot present a
//! certificate or know only one endpoint.
//!
//! The agent forwards each request with its own client certificate, so every local caller acts as
//! the agent's principal. File permissions decide who may call: either of the Unix socket, or of
//! the credentials file whose access key signs the requests to the port.

mod credentials;
mod forward;
mod listener;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use conclave_client::Client;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use self::credentials::LocalAccessKey;
use self::forward::Forwarder;
use self::listener::{Connections, Listener};
use crate::{app::App, error::CliError};

/// How often the agent reads its certificate again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How long running requests may take after a signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("address").required(true))]
pub(crate) struct AgentArgs {
    /// A loopback address for HTTP, such as 127.0.0.1:7480.
    #[arg(long, value_name = "IP:PORT", group = "address", requires = "credentials_file", value_parser = parse_loopback)]
    listen: Option<SocketAddr>,
    /// The AWS credentials file for the clients of --listen. The agent creates a missing file, with
    /// mode 600. Only this agent accepts the file's access key.
    #[arg(long, value_name = "FILE", conflicts_with = "socket")]
    credentials_file: Option<PathBuf>,
    /// A Unix socket for HTTP, created with mode 600. Requests need no signature.
    #[arg(long, value_name = "PATH", group = "address")]
    socket: Option<PathBuf>,
    /// Give the socket mode 660, so that its group can connect.
    #[arg(long, conflicts_with = "listen")]
    allow_group: bool,
}

/// Serves until SIGTERM or SIGINT.
pub(crate) async fn run(app: &App, args: AgentArgs) -> Result<(), CliError> {
    if app.domain().is_none() {
        return Err(CliError::Usage(
            "no domain id, so the agent could not tell a node from a thief of its TLS key; set \
             CONCLAVE_DOMAIN or --domain-id to the id that `conclave operator init` printed"
                .to_owned(),
        ));
    }
    // The health checks report failures, so calls report none.
    let client = app.client_without_request_id()?.balanced().on_retryable_failure(|_| ());
    let mut terminate = signal(SignalKind::terminate()).map_err(CliError::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::Runtime)?;
    let listener = match (args.listen, args.socket) {
        (Some(address), _) => Listener::on_port(address).await?,
        (None, path) => {
            Listener::on_socket(path.expect("clap requires an address"), args.allow_group)?
        }
    };
    let access_key = match &args.credentials_file {
        Some(path) => Some(LocalAccessKey::activate(path).await?),
        None => None,
    };
    let endpoint = listener.endpoint();
    app.show(&json!({ "endpoint": endpoint }), |out| writeln!(out, "listening on {endpoint}"))?;

    let mut connections = Connections::new(Forwarder { client: client.clone(), access_key });
    let accepting = async {
        loop {
            connections.serve(listener.accept(app).await);
        }
    };
    let checking = client.check_health(|endpoint, problem| match problem {
        Some(problem) => app.print_note(&format!("warning: avoiding {endpoint}: {problem}")),
        None => app.print_note(&format!("{endpoint} is ready again")),
    });
    tokio::select! {
        () = accepting => {}
        () = checking => {}
        () = reload_certificate(app, &client) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    drop(listener);
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, connections.drain()).await;
    Ok(())
}

/// Picks up renewed TLS files for new connections. A node closes a connection when its certificate
/// expires.
async fn reload_certificate(app: &App, client: &Client) {
    let mut was_usable = true;
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let reloaded = app.tls().and_then(|tls| Ok(client.replace_tls(&tls)?));
        if let (Err(error), true) = (&reloaded, was_usable) {
            app.print_note(&format!("warning: keeping the previous certificate: {error}"));
        }
        was_usable = reloaded.is_ok();
    }
}

fn parse_loopback(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    address.ok_or("the agent has no TLS, so give a loopback address such as 127.0.0.1:7480")
}
