//! The socket of the library, and the agent's log of its failures.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conclave_pkcs11_wire::{HEADER_BYTES, Request, Response, WireError};
use conclave_transport::{ByteStream, accept_until};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::failure::Failure;
use super::tokens::Tokens;
use crate::error::SetupError;
use crate::net::Listener;

/// Leaves file descriptors, which are often limited to 1,024, for the other protocols.
const CONNECTIONS_MAX: u16 = 512;
/// The further connections that may wait for their next request.
const IDLE_MAX: usize = 128;
/// A connection takes further requests for this long. The socket's permissions count only when a
/// program connects, so a change of them, or of the program's user, takes effect after this time.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(1);
/// For reading a request, for writing a response, and for the running requests after a signal.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between the lookups of a key that has no token.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Each check of an alias is an audit entry.
const ALIAS_INTERVAL: Duration = Duration::from_secs(600);
/// Strangers can make a TLS server sign, so the log gets a warning only once in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// The number of different warnings in that time.
const WARNINGS_MAX: usize = 32;

/// The open socket. Its permissions decide who may use the keys.
pub struct Socket(Listener);

impl Socket {
    /// Creates the socket with mode 600, or 660.
    pub async fn open(path: PathBuf, allow_group: bool) -> Result<Self, SetupError> {
        Listener::on_socket(path, allow_group).await.map(Self)
    }

    /// The socket's path, as a URL.
    pub fn endpoint(&self) -> String {
        self.0.endpoint()
    }
}

/// Serves until `stop` completes, and then waits for the running requests.
pub async fn serve(
    socket: Socket,
    tokens: Arc<Tokens>,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) {
    let (warnings, received) = mpsc::channel(WARNINGS_MAX);
    let mut reports = socket.0.subscribe();
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX.into()));
    let idle = Semaphore::new(IDLE_MAX);
    let server = Arc::new(Server { tokens: Arc::clone(&tokens), warnings, permits, idle });
    let accepting = accept_until(socket.0, stop, log, |stream| {
        let server = Arc::clone(&server);
        // A broken connection concerns only its program.
        if let Some(permit) = server.admit() {
            tokio::spawn(async move { server.serve_connection(stream, permit).await });
        }
    });
    let serving = async {
        accepting.await;
        server.idle.close();
        let all = server.permits.acquire_many(CONNECTIONS_MAX.into());
        let _ = timeout(TRANSFER_TIMEOUT, all).await;
    };
    let reporting = async {
        while reports.changed().await.is_ok() {
            log(&reports.borrow_and_update().line);
        }
    };
    let logging = async {
        tokio::join!(
            follow_keys(&tokens, log),
            tokens.follow_chains(log),
            log_warnings(received, log),
            reporting
        );
    };
    tokio::select! {
        biased;
        () = logging => {}
        () = serving => {}
    }
}

struct Server {
    tokens: Arc<Tokens>,
    warnings: mpsc::Sender<String>,
    /// One for each connection with a request.
    permits: Arc<Semaphore>,
    /// One for each connection without a request. Closed when the agent stops.
    idle: Semaphore,
}

type Stream = BufReader<Box<dyn ByteStream>>;

impl Server {
    fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        if permit.is_none() {
            let _ = self.warnings.try_send(format!(
                "refusing requests beyond {CONNECTIONS_MAX} at once; see `conclave status`, or start a second agent"
            ));
        }
        permit
    }

    async fn serve_connection(
        &self,
        stream: Box<dyn ByteStream>,
        mut permit: OwnedSemaphorePermit,
    ) -> Option<()> {
        let end = Instant::now() + CONNECTION_LIFETIME;
        let mut stream = BufReader::new(stream);
        while self.serve_request(&mut stream).await.ok()? && Instant::now() < end {
            drop(permit);
            let _waiting = self.idle.try_acquire().ok()?;
            let next = timeout_at(end, stream.fill_buf()).await.ok()?.ok()?;
            if next.is_empty() || self.idle.is_closed() {
                break;
            }
            permit = self.admit()?;
        }
        Some(())
    }

    /// Returns whether the stream is at the start of a message again.
    async fn serve_request(&self, stream: &mut Stream) -> io::Result<bool> {
        let message = timeout(TRANSFER_TIMEOUT, read_message(stream)).await??;
        let is_framed = message.is_ok();
        let result = match message {
            Ok(message) => self.tokens.execute(&message).await,
            Err(error) => Err(Failure::from(error)),
        };
        let response = result.unwrap_or_else(|failure| {
            let _ = self.warnings.try_send(failure.reason);
            Response::Failure(failure.code)
        });
        let bytes = response.encode();
        timeout(TRANSFER_TIMEOUT, stream.write_all(&bytes)).await??;
        Ok(is_framed)
    }
}

/// Reads no body after a bad header.
async fn read_message(stream: &mut Stream) -> io::Result<Result<Vec<u8>, WireError>> {
    let mut header = [0; HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    let body_len = match Request::body_len(header) {
        Ok(len) => len,
        Err(error) => return Ok(Err(error)),
    };
    let mut message = header.to_vec();
    message.resize(HEADER_BYTES + body_len, 0);
    stream.read_exact(&mut message[HEADER_BYTES..]).await?;
    Ok(Ok(message))
}

/// Logs the status of each key, and every change of it. Never returns.
async fn follow_keys(tokens: &Tokens, log: &dyn Fn(&str)) {
    let mut logged: Vec<String> = Vec::new();
    let mut last_alias_check = Instant::now();
    loop {
        let statuses = tokens.statuses();
        for status in statuses.iter().filter(|status| !logged.contains(*status)) {
            log(status);
        }
        logged = statuses;
        sleep(RETRY_INTERVAL).await;
        tokens.load_missing().await;
        if last_alias_check.elapsed() >= ALIAS_INTERVAL {
            tokens.check_aliases().await;
            last_alias_check = Instant::now();
        }
    }
}

async fn log_warnings(mut received: mpsc::Receiver<String>, log: &dyn Fn(&str)) {
    let mut logged: Vec<String> = Vec::new();
    let mut interval_start = Instant::now();
    while let Some(warning) = received.recv().await {
        if interval_start.elapsed() >= WARNING_INTERVAL {
            logged.clear();
            interval_start = Instant::now();
        }
        if logged.len() < WARNINGS_MAX && !logged.contains(&warning) {
            log(&format!("warning: pkcs11: {warning}"));
            logged.push(warning);
        }
    }
}
