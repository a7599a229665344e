//! A `conclave cluster session` on one machine, through the system's `ssh` and `sudo`.

use std::net::{ToSocketAddrs, UdpSocket};
use std::process::Stdio;
use std::time::Duration;

use conclave_setup::{Host, SshTarget};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::commands::cluster::machine::failed;
use crate::commands::cluster::session::messages::{GREETING, Request, VERSION};
use crate::{error::CliError, output::printable};

/// Has no single quote, so that every login shell passes it on unchanged.
const SCRIPT: &str = "command -v conclave >/dev/null || exit 127; \
    [ \"$(id -u)\" = 0 ] && exec conclave cluster session; exec sudo \"$@\" conclave cluster session";
/// These override the user's configuration, which may accept any host key.
const SSH_OPTIONS: [&str; 7] = [
    "StrictHostKeyChecking=ask",
    "ForwardAgent=no",
    "ForwardX11=no",
    "ClearAllForwardings=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=10",
    "RequestTTY=no",
];
/// ssh and sudo may be waiting for a person. A node's start takes longer with more keys.
const LONG_WAIT: Duration = Duration::from_secs(900);
const SHORT_WAIT: Duration = Duration::from_secs(90);
/// A response has at most a configuration and two files with certificates.
const LINE_BYTES_MAX: u64 = 4 << 20;
const MESSAGE_BYTES_MAX: u64 = 4096;

/// An open session. Dropping it closes its input, after which it finishes its request and ends.
pub(super) struct Connection {
    host: Host,
    /// Whether the machine is the one on which this command runs.
    pub(super) is_local: bool,
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Connection {
    pub(super) async fn open(target: &SshTarget) -> Result<Self, CliError> {
        let is_local = is_this_machine(&target.host)?;
        let mut command = Command::new(if is_local { "sh" } else { "ssh" });
        if is_local {
            command.args(["-c", SCRIPT]);
        } else {
            command.args(SSH_OPTIONS.iter().flat_map(|option| ["-o", option]));
            command.args(["--", &target.to_string(), &format!("sh -c '{SCRIPT}' sh -n")]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let program = command.as_std().get_program().to_owned();
        let mut child = command.spawn().map_err(failed("run", program.as_ref()))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.expect("both are piped");
        let output = BufReader::new(output);
        let mut connection = Self { host: target.host.clone(), is_local, child, input, output };
        let greeted = timeout(LONG_WAIT, connection.read_greeting()).await;
        match greeted.ok().flatten() {
            Some(version) if version == VERSION => Ok(connection),
            Some(_) => Err(connection.refuse(OTHER_VERSION)),
            None => Err(connection.explain_end().await),
        }
    }

    /// An error names the machine.
    pub(super) async fn call<T: DeserializeOwned>(
        &mut self,
        request: &Request,
    ) -> Result<T, CliError> {
        let wait = match request {
            Request::RestartNode | Request::VerifyBackups { .. } => LONG_WAIT,
            _ => SHORT_WAIT,
        };
        let line = Zeroizing::new(format!("{}\n", serde_json::json!(request)));
        let exchange = async {
            self.input.write_all(line.as_bytes()).await.ok()?;
            self.read_line().await
        };
        let Ok(response) = timeout(wait, exchange).await else {
            return Err(self.refuse(&format!(
                "no answer within {} s; a network directory or a bucket may be hanging",
                wait.as_secs()
            )));
        };
        let Some(response) = response else { return Err(self.explain_end().await) };
        match serde_json::from_str::<Result<T, String>>(&response) {
            Ok(result) => result.map_err(|problem| self.refuse(&problem)),
            Err(_) => Err(self.refuse(OTHER_VERSION)),
        }
    }

    /// An error that names the machine.
    pub(super) fn refuse(&self, problem: &str) -> CliError {
        let lines: Vec<_> = problem.trim().lines().map(printable).collect();
        CliError::NotDone(format!("{}: {}", self.host, lines.join("\n  ")))
    }

    async fn read_greeting(&mut self) -> Option<String> {
        loop {
            if let Some(version) = self.read_line().await?.trim().strip_prefix(GREETING) {
                return Some(version.to_owned());
            }
        }
    }

    /// `None` after the session has ended.
    async fn read_line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        let mut limited = (&mut self.output).take(LINE_BYTES_MAX);
        let bytes = limited.read_until(b'\n', &mut line).await.ok()?;
        (bytes > 0).then(|| String::from_utf8_lossy(&line).into_owned())
    }

    /// Tells from the exit code why the session has ended.
    async fn explain_end(&mut self) -> CliError {
        let mut message = Vec::new();
        let ending = async {
            if let Some(stderr) = self.child.stderr.take() {
                // Without the message, the advice still helps.
                let _ = stderr.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await;
            }
            self.child.wait().await.ok()?.code()
        };
        let code = timeout(Duration::from_secs(5), ending).await.ok().flatten();
        let message = String::from_utf8_lossy(&message);
        let message = message.trim().trim_start_matches("error: ");
        self.refuse(&match code {
            Some(127) => "conclave is not installed; install the package there".to_owned(),
            Some(255) if !self.is_local => format!(
                "ssh has failed; check the name, your key and the host key with `ssh {}`\n{message}",
                self.host
            ),
            Some(2) => format!("{OTHER_VERSION}\n{message}"),
            _ if message.is_empty() => "the connection has ended".to_owned(),
            _ => format!("cannot work as root there: {message}"),
        })
    }
}

const OTHER_VERSION: &str =
    "its conclave has another version; install the same package on all machines";

/// The full name of this machine if it has one, and otherwise its short name.
pub(super) fn own_name() -> String {
    let output = std::process::Command::new("hostname").arg("--fqdn").output().ok();
    let full = output.map(|it| String::from_utf8_lossy(&it.stdout).trim().to_owned());
    let short = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    full.filter(|name| !name.is_empty() && !name.starts_with("localhost")).unwrap_or_else(short)
}

/// Refuses a name that only this machine can dial. Debian gives a machine's own name a loopback address.
pub(super) fn refuse_loopback(host: &Host) -> Result<(), CliError> {
    let name = host.to_string();
    let first_label = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let mut addresses = (name.as_str(), 1).to_socket_addrs().into_iter().flatten();
    let is_loopback = addresses.any(|address| address.ip().to_canonical().is_loopback());
    let is_own =
        first_label(&name) == first_label(&own_name()) && first_label(&name) != "localhost";
    match is_loopback && !is_own {
        true => Err(CliError::Usage(format!(
            "{name} is a loopback address. A node cannot change its address, so the cluster could never grow; give a name or an address that other machines can reach"
        ))),
        false => Ok(()),
    }
}

/// Only the configuration of ssh may know a name, so one that does not resolve is another machine's.
fn is_this_machine(host: &Host) -> Result<bool, CliError> {
    refuse_loopback(host)?;
    let mut addresses = (host.to_string(), 1).to_socket_addrs().into_iter().flatten();
    Ok(addresses.any(|address| {
        // This sends nothing. The system chooses an own address as the source of a packet to it.
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" });
        let source = socket.and_then(|it| it.connect(address).and_then(|()| it.local_addr()));
        address.ip().is_loopback() || source.is_ok_and(|source| source.ip() == address.ip())
    }))
}
