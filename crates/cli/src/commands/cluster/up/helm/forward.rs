//! A local port that leads to the API of a pod, also after the pod was replaced.
//!
//! `kubectl port-forward` ends with its pod, and after some broken connections. So this process holds
//! the port itself, and starts kubectl whenever a connection needs it.

use std::io;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::tools::Tools;
use crate::error::CliError;

/// Ends kubectl when the input closes, and so also if this process is killed.
const SCRIPT: &str =
    "exec 3<&0; (read -r _ <&3; kill $$) >/dev/null & exec kubectl \"$@\" </dev/null";
const OPENING_WAIT_MAX: Duration = Duration::from_secs(20);

/// Listens until it is dropped.
pub(super) struct Forward {
    /// The node's certificate covers this host.
    pub(super) endpoint: String,
    route: Arc<Route>,
    listening: JoinHandle<()>,
}

struct Route {
    words: Vec<String>,
    tunnel: Mutex<Option<Tunnel>>,
}

/// A running `kubectl port-forward`.
struct Tunnel {
    port: u16,
    /// Holds the input of [`SCRIPT`].
    _child: Child,
}

impl Forward {
    /// The host in [`Self::endpoint`].
    pub(super) const HOST: &'static str = "localhost";

    /// The pod need not exist yet.
    pub(super) async fn listen(tools: &Tools, pod: &str) -> Result<Self, CliError> {
        let failed =
            |error: io::Error| CliError::NotDone(format!("cannot open a local port: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        let mut words = tools.kubectl_flags().to_vec();
        words.extend(["port-forward", "--address=127.0.0.1", pod, ":7400"].map(str::to_owned));
        let route = Arc::new(Route { words, tunnel: Mutex::new(None) });
        let listening = tokio::spawn(accept(listener, Arc::clone(&route)));
        Ok(Self { endpoint: format!("https://{}:{port}", Self::HOST), route, listening })
    }

    /// Connects to the present pod, so that the next call neither meets an earlier one nor waits for kubectl.
    pub(super) async fn renew(&self) {
        *self.route.tunnel.lock().await = Tunnel::open(&self.route.words).await;
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

/// A failure only closes the connection, as that of an unreachable node would.
async fn accept(listener: TcpListener, route: Arc<Route>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let route = Arc::clone(&route);
        tokio::spawn(async move {
            if let Some(mut server) = route.connect().await {
                let _ = client.set_nodelay(true).and(server.set_nodelay(true));
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            }
        });
    }
}

impl Route {
    async fn connect(&self) -> Option<TcpStream> {
        let mut tunnel = self.tunnel.lock().await;
        if let Some(port) = tunnel.as_ref().map(|tunnel| tunnel.port)
            && let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await
        {
            return Some(stream);
        }
        *tunnel = Tunnel::open(&self.words).await;
        let port = tunnel.as_ref()?.port;
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.ok()
    }
}

impl Tunnel {
    /// `None` unless the pod runs.
    async fn open(words: &[String]) -> Option<Self> {
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT, "sh"]).args(words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().ok()?;
        let mut lines = BufReader::new(child.stdout.take()?).lines();
        let line = tokio::time::timeout(OPENING_WAIT_MAX, lines.next_line()).await.ok()?.ok()??;
        // The line is "Forwarding from 127.0.0.1:PORT -> 7400".
        let port = line.split_once("127.0.0.1:")?.1.split(' ').next()?.parse().ok()?;
        // kubectl prints a line for each connection, and would end at a closed pipe.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Some(Self { port, _child: child })
    }
}
