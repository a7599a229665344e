//! Sends events as syslog messages (RFC 5424) over TLS (RFC 5425).
//!
//! Syslog has no acknowledgement, and a write succeeds as soon as the kernel has the bytes. So each
//! batch has its own connection, which this node ends with `close_notify`. The receiver's
//! `close_notify` in reply is the acknowledgement. A receiver that closes for another reason at the
//! same moment looks alike, and the reply does not show that the receiver has stored the batch.
//!
//! A TLS proxy without a server replies too, but only after its attempts to connect. A busy receiver
//! is late as well, but not for a small batch. So a late reply counts only if the end of the batch,
//! sent again, gets a prompt reply. After a failure, batches are so small that the end is the whole.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_audit::Utc;
use conclave_neighbour::Neighbour;
use conclave_pki::load_foreign_server_tls;
use conclave_transport::{Resolver, TcpConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use crate::audit::shipping::batch::BATCH_BYTES_MAX;
use crate::config::audit::SyslogSettings;

/// Facility 13 (log audit) and severity 6 (informational).
const PRIORITY: u8 = 13 * 8 + 6;
/// The limit for connecting and the handshake, and for each later step without progress.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for the reply. The receiver must first work through the sockets' buffers.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
/// A `close_notify` within this time after a batch is no reply to this node's `close_notify`.
const EARLY_CLOSE_WAIT: Duration = Duration::from_millis(250);
const WRITE_BYTES: usize = 16 << 10;
/// A working receiver reads a batch of this size at once.
const SMALL_BATCH_BYTES: usize = 16 << 10;
/// Each acknowledgement raises the limit of a batch by this factor.
const BATCH_GROWTH: usize = 4;

/// Sends batches to one receiver.
pub(super) struct SyslogSender {
    settings: SyslogSettings,
    node: String,
    batch_bytes_max: usize,
}

impl SyslogSender {
    pub(super) fn new(settings: SyslogSettings, node: &str) -> Self {
        Self { settings, node: node.to_owned(), batch_bytes_max: SMALL_BATCH_BYTES }
    }

    /// The limit for the next batch.
    pub(super) fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max
    }

    /// Returns when the receiver has acknowledged `events`.
    pub(super) async fn send(&mut self, events: &[(u64, String)]) -> io::Result<()> {
        let sent = self.send_until_prompt_reply(events).await;
        self.batch_bytes_max = match sent {
            Ok(()) => BATCH_BYTES_MAX.min(self.batch_bytes_max * BATCH_GROWTH),
            Err(_) => SMALL_BATCH_BYTES,
        };
        sent.map_err(|error| {
            let SyslogSettings { host, port, .. } = &self.settings;
            io::Error::other(format!("{}:{port}: {error}", host.to_str()))
        })
    }

    async fn send_until_prompt_reply(&self, events: &[(u64, String)]) -> io::Result<()> {
        for events in [events, small_end(events)] {
            let frames: String =
                events.iter().map(|(time_ms, event)| self.frame(*time_ms, event)).collect();
            if self.send_frames(frames.as_bytes()).await? <= self.settings.reply_time_max {
                return Ok(());
            }
        }
        Err(io::Error::other(
            "the reply came late, as from a TLS proxy whose syslog server is down. For a slow receiver, raise audit.syslog.reply_ms_max",
        ))
    }

    /// A message with its length in front. The message has no byte order mark, which would hide the
    /// JSON from many parsers.
    fn frame(&self, time_ms: u64, event: &str) -> String {
        let message =
            format!("<{PRIORITY}>1 {} {} conclave - - - {event}", Utc(time_ms), self.node);
        format!("{} {message}", message.len())
    }

    /// Returns how long the reply has taken.
    async fn send_frames(&self, frames: &[u8]) -> io::Result<Duration> {
        let SyslogSettings { host, port, accept_tcp_close, .. } = &self.settings;
        let settings = self.settings.clone();
        let files = Neighbour::at("the TLS files for syslog, with the CA", &settings.ca);
        let tls = files.call(move || load_tls(&settings)).await??;
        let tls = TlsConnector::from(Arc::new(tls));
        let name = host.to_str();
        let handshake = |tcp: TcpConnection| tls.connect(host.clone(), tcp.stream);
        let mut stream = Resolver::system().connect(&name, *port, STEP_TIMEOUT, handshake).await?;
        for chunk in frames.chunks(WRITE_BYTES) {
            timeout(STEP_TIMEOUT, stream.write_all(chunk)).await??;
        }
        timeout(STEP_TIMEOUT, stream.flush()).await??;
        let mut reply = [0];
        if let Ok(early) = timeout(EARLY_CLOSE_WAIT, stream.read(&mut reply)).await {
            early?;
            return Err(io::Error::other("the receiver ended the connection during a batch"));
        }
        timeout(STEP_TIMEOUT, stream.shutdown()).await??;
        let closed = Instant::now();
        match timeout(CLOSE_TIMEOUT, stream.read(&mut reply)).await? {
            Ok(0) => Ok(closed.elapsed()),
            Ok(_) => Err(io::Error::other("the receiver sends data, so it does not speak syslog")),
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
            Err(_) if *accept_tcp_close => Ok(closed.elapsed()),
            Err(_) => Err(io::Error::other(
                "the receiver closed the connection without close_notify, so the batch is not acknowledged. If this happens for every batch, see audit.syslog.accept_tcp_close",
            )),
        }
    }
}

/// The last events that make a small batch, and at least one event.
fn small_end(events: &[(u64, String)]) -> &[(u64, String)] {
    let mut bytes = 0;
    let excess = events.iter().rposition(|(_, event)| {
        bytes += event.len();
        bytes > SMALL_BATCH_BYTES
    });
    &events[excess.map_or(0, |excess| (excess + 1).min(events.len() - 1))..]
}

/// Reads the files for each connection, so that renewed certificates need no restart.
fn load_tls(settings: &SyslogSettings) -> io::Result<ClientConfig> {
    let identity = settings.identity.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
    load_foreign_server_tls(&settings.ca, identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_batch_is_sent_again_whole_and_a_large_batch_in_part() {
        const HALF: usize = SMALL_BATCH_BYTES / 2;
        for (sizes, repeated) in [
            (vec![HALF, HALF], 2),
            (vec![1, HALF, HALF], 2),
            (vec![1, 3 * HALF], 1),
            (vec![3 * HALF], 1),
        ] {
            let events: Vec<_> = sizes.iter().map(|size| (0, "x".repeat(*size))).collect();
            assert_eq!(small_end(&events), &events[events.len() - repeated..], "{sizes:?}");
        }
    }
}
