//! `conclave cluster session`: the part of `conclave cluster up` that runs on each machine, as root.
//!
//! It reads requests from standard input, so that no secret appears among the arguments of a process.
//! It finishes the present request even if the other side is gone, and holds a lock until then. So a
//! repeated `up` never meets a half-done request of an interrupted one.

mod agent;
mod location;
pub(super) mod messages;
mod node;
mod programs;

use std::fs::File;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use conclave_input::time::now_ms;
use conclave_server::Config;
use serde_json::{Value, json};

use self::location::Marker;
pub(super) use self::location::probe as probe_location;
use self::messages::{GREETING, Request, VERSION};
use super::install::has_domain;
use super::machine::failed;
use crate::error::CliError;

const LOCK_FILE: &str = "/run/conclave-up.lock";
/// An interrupted run may still be restarting a service.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(20);
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct SessionArgs {
    /// Only print whether this location has backups.
    #[arg(long, value_name = "LOCATION")]
    probe: Option<String>,
    /// Also write to the location.
    #[arg(long, requires = "probe")]
    write: bool,
    /// Only print whether the node with this configuration has data. For a pod, which has no shell.
    #[arg(long, value_name = "FILE", conflicts_with = "probe")]
    has_data: Option<PathBuf>,
}

/// What the checks hold until they end.
#[derive(Default)]
struct Checks {
    listeners: Vec<TcpListener>,
    markers: Vec<Marker>,
}

pub(super) async fn run(args: &SessionArgs) -> Result<(), CliError> {
    if let Some(location) = &args.probe {
        return print_line(&location::probe(location, args.write).await?.to_string());
    }
    if let Some(path) = &args.has_data {
        let config = Config::load(path).map_err(|error| CliError::Usage(error.to_string()))?;
        return print_line(&has_domain(&config.data_dir)?.to_string());
    }
    let _lock = lock()?;
    programs::require_systemd()?;
    print_line(&format!("\n{GREETING}{VERSION}"))?;
    let mut checks = Checks::default();
    for request in serde_json::Deserializer::from_reader(io::stdin().lock()).into_iter() {
        // The parser's message could quote a secret.
        let request = request.map_err(|_| CliError::Usage("a request is malformed".to_owned()))?;
        let response = answer(request, &mut checks).map_err(|error| error.to_string());
        print_line(&json!(response).to_string())?;
    }
    Ok(())
}

fn answer(request: Request, checks: &mut Checks) -> Result<Value, CliError> {
    Ok(match request {
        Request::ReadClock => json!(now_ms()),
        Request::ReadNode { name, data_dir } => json!(node::read(&name.parse()?, &data_dir)?),
        Request::ReadAgent => json!(agent::read()?),
        Request::Listen(address) => {
            checks.listeners.push(listen(address)?);
            Value::Null
        }
        Request::Dial(target) => json!(dial(&target)?),
        Request::CheckLocation { location, marker, is_archive, s3 } => {
            checks.markers.extend(Marker::create(&location, &marker)?);
            json!(location::check(&location, is_archive, s3.as_ref())?)
        }
        Request::FindMarker { location, marker } => json!(Marker::is_visible(&location, &marker)?),
        Request::EndChecks => {
            *checks = Checks::default();
            Value::Null
        }
        Request::ProvideNodeKey(name) => json!(node::provide_key(&name.parse()?)?),
        Request::ProvideAgentKey => json!(agent::provide_key()?),
        Request::Install { setup, replace, s3 } => {
            json!(node::install(&setup, replace, s3.as_ref())?)
        }
        Request::SetDomainId(id) => json!(node::set_domain_id(&id)?),
        Request::CheckNode => json!(node::check()?),
        Request::RestartNode => json!(programs::enable_and_restart(node::UNIT)?),
        Request::StopNode => json!(programs::systemctl(&["stop", node::UNIT])?),
        Request::VerifyBackups { location, domain_id } => {
            json!(location::verify_backups(&location, &domain_id)?)
        }
        Request::RestartAgent { endpoints, first } => json!(agent::restart(&endpoints, first)?),
    })
}

fn print_line(line: &str) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}").and_then(|()| out.flush()).map_err(CliError::Stdout)
}

fn lock() -> Result<File, CliError> {
    let path = Path::new(LOCK_FILE);
    let file = File::options().append(true).create(true).mode(0o600).open(path);
    let file = file.map_err(failed("create", path))?;
    let deadline = Instant::now() + LOCK_WAIT_MAX;
    while file.try_lock().is_err() {
        if Instant::now() > deadline {
            return Err(CliError::NotDone(
                "another `conclave cluster up` is working on this machine, or the description has two names for it".to_owned(),
            ));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(file)
}

fn listen(address: SocketAddr) -> Result<TcpListener, CliError> {
    TcpListener::bind(address).map_err(|error| {
        let port = address.port();
        CliError::NotDone(match error.kind() {
            io::ErrorKind::AddrInUse => format!(
                "the port {port} is in use; find the program with `ss -ltnp sport = :{port}`"
            ),
            _ => format!("cannot listen at {address}: {error}"),
        })
    })
}

/// Opens and closes a connection to `HOST:PORT`.
pub(super) fn dial(target: &str) -> Result<(), CliError> {
    let addresses = target.to_socket_addrs().map_err(|error| {
        CliError::NotDone(format!("cannot resolve {target}: {error}; correct the name, or the DNS"))
    })?;
    let mut reason = String::new();
    for address in addresses {
        match TcpStream::connect_timeout(&address, DIAL_TIMEOUT) {
            Ok(_) => return Ok(()),
            Err(error) => reason = format!("{}: {error}", address.ip()),
        }
    }
    Err(CliError::NotDone(format!(
        "cannot connect to {target} ({reason}); check the name and the firewall"
    )))
}
