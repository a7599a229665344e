//! `conclave console`: serves the web console, for one person or for a team.

mod args;
mod personal;
mod team;

use std::io;

use tokio::net::TcpListener;
use tokio::sync::oneshot;

pub(crate) use self::args::ConsoleArgs;
use crate::{app::App, error::CliError, service};

pub(crate) async fn run(app: &App, args: ConsoleArgs) -> Result<(), CliError> {
    let listen = args.listen;
    if !listen.ip().is_loopback() && args.team.tls_cert.is_none() {
        return Err(CliError::Usage(format!(
            "{listen} is not on loopback; use an SSH tunnel, or serve a team with --oidc-issuer and --tls-cert"
        )));
    }
    service::begin();
    let stop = app.service_stop()?;
    let listener = TcpListener::bind(listen).await.map_err(|error| {
        CliError::Usage(format!("cannot listen on {listen}: {error}; choose another --listen"))
    })?;
    let serving = async {
        match &args.team.public_url {
            Some(origin) => team::serve(app, listener, origin, &args.team).await,
            None => personal::serve(app, listener, &args.report_dir).await,
        }
    };
    tokio::select! {
        Err(error) = serving => Err(error),
        () = stop => Ok(()),
        () = wait_for_end_of_stdin(), if args.until_stdin_ends => Ok(()),
    }
}

/// Uses a thread of its own, because the runtime's shutdown would wait for a blocked read.
async fn wait_for_end_of_stdin() {
    let (ended, end) = oneshot::channel();
    std::thread::spawn(|| ended.send(io::copy(&mut io::stdin(), &mut io::sink())));
    let _ = end.await;
}
