//! Connections between nodes. Each direction can be cut, held and restored separately.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_replica::PeerDialer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tonic::transport::Channel;

const SMALL_WRITE_BYTES_MAX: usize = 4_000;
/// The length and the type of HTTP/2's ping frame, which even an idle connection sends.
const PING_START: [u8; 4] = [0, 0, 8, 6];
const PING_BYTES: usize = 17;

/// The state of all links.
#[derive(Default)]
pub struct Links {
    isolated: Mutex<BTreeSet<u64>>,
    cut: Mutex<BTreeSet<(u64, u64)>>,
    /// The links that break at a write of more than [`SMALL_WRITE_BYTES_MAX`].
    small_only: Mutex<BTreeSet<(u64, u64)>>,
    /// The senders and receivers between which all bytes wait.
    held: watch::Sender<BTreeSet<(u64, u64)>>,
    /// The one-way latency.
    delay: Mutex<Duration>,
    /// Written bytes other than pings, plus connection attempts, by sender and receiver.
    sent: Mutex<BTreeMap<(u64, u64), u64>>,
    /// The caller and the callee of each connection, and the task that carries its bytes.
    connections: Mutex<Vec<(u64, u64, AbortHandle)>>,
}

impl Links {
    pub fn isolate(&self, node: u64, isolated: bool) {
        set(&mut self.isolated.lock(), node, isolated);
        self.reset_connections(|from, to| self.is_cut(from, to));
    }

    /// Resets and refuses the connections that `from` opens to `to`.
    pub fn cut(&self, from: u64, to: u64, cut: bool) {
        set(&mut self.cut.lock(), (from, to), cut);
        self.reset_connections(|from, to| self.is_cut(from, to));
    }

    /// Lets votes and heartbeats pass, but no large log entry. An attacker tells both apart by size.
    pub fn drop_large_writes(&self, from: u64, to: u64, drops: bool) {
        set(&mut self.small_only.lock(), (from, to), drops);
    }

    /// Holds back the requests and the responses that `from` sends to `to`. As in the socket of a
    /// paused process, they arrive later even if the sender has given up. A cut loses them.
    pub fn hold(&self, from: u64, to: u64, holds: bool) {
        self.held.send_modify(|held| set(held, (from, to), holds));
    }

    /// Resets the connections that are held in either direction.
    pub fn lose_held_bytes(&self) {
        let held = self.held.borrow().clone();
        self.reset_connections(|a, b| held.contains(&(a, b)) || held.contains(&(b, a)));
    }

    /// Sets the one-way latency of all links.
    pub fn delay(&self, one_way: Duration) {
        *self.delay.lock() = one_way;
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.isolated.lock().clear();
        self.cut.lock().clear();
        self.small_only.lock().clear();
        self.held.send_modify(BTreeSet::clear);
        self.delay(Duration::ZERO);
    }

    fn reset_connections(&self, is_reset: impl Fn(u64, u64) -> bool) {
        self.connections.lock().retain(|(from, to, task)| {
            if is_reset(*from, *to) {
                task.abort();
            }
            !task.is_finished()
        });
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        let isolated = self.isolated.lock();
        isolated.contains(&from) || isolated.contains(&to) || self.cut.lock().contains(&(from, to))
    }

    /// The bytes that `from` has sent in its own calls to `to`, plus the connection attempts.
    pub fn sent(&self, from: u64, to: u64) -> u64 {
        self.sent.lock().get(&(from, to)).copied().unwrap_or_default()
    }

    fn note(&self, from: u64, to: u64, sent: usize) {
        *self.sent.lock().entry((from, to)).or_default() += sent as u64;
    }

    pub fn dialer(self: &Arc<Self>, from: u64) -> Arc<dyn PeerDialer> {
        Arc::new(Dialer { links: self.clone(), from })
    }

    async fn connect(self: Arc<Self>, from: u64, to: u64, address: String) -> io::Result<Link> {
        self.note(from, to, 1);
        if self.is_cut(from, to) {
            return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
        }
        let far = TcpStream::connect(address).await?;
        far.set_nodelay(true)?;
        let (near, middle) = tokio::io::duplex(1 << 20);
        let links = self.clone();
        let task = tokio::spawn(async move {
            let (from_near, to_near) = tokio::io::split(middle);
            let (from_far, to_far) = far.into_split();
            let requests = links.carry((from, to), from_near, to_far);
            let responses = links.carry((to, from), from_far, to_near);
            tokio::join!(requests, responses);
        });
        self.connections.lock().push((from, to, task.abort_handle()));
        Ok(Link { near, links: self, from, to })
    }

    /// Carries one direction of a connection, with the delay and the holds of that direction.
    async fn carry(
        &self,
        direction: (u64, u64),
        mut source: impl AsyncRead + Unpin,
        mut sink: impl AsyncWrite + Unpin,
    ) {
        let (sender, mut under_way) = mpsc::unbounded_channel();
        let read = async move {
            let mut bytes = vec![0; 64 << 10];
            while let Ok(read @ 1..) = source.read(&mut bytes).await {
                let _ = sender.send((Instant::now() + *self.delay.lock(), bytes[..read].to_vec()));
            }
        };
        let write = async move {
            let mut held = self.held.subscribe();
            while let Some((arrives, bytes)) = under_way.recv().await {
                // Even a timer that has expired waits for the next millisecond.
                if arrives > Instant::now() {
                    tokio::time::sleep_until(arrives).await;
                }
                held.wait_for(|held| !held.contains(&direction)).await.unwrap();
                if sink.write_all(&bytes).await.is_err() {
                    return;
                }
            }
            let _ = sink.shutdown().await;
        };
        tokio::join!(read, write);
    }
}

fn set<T: Ord>(set: &mut BTreeSet<T>, value: T, present: bool) {
    if present {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

struct Dialer {
    links: Arc<Links>,
    from: u64,
}

impl PeerDialer for Dialer {
    /// The server's own channel, whose pings end a connection that is held for long.
    fn dial(&self, name: &str, addr: &str) -> Channel {
        let to: u64 = name.trim_start_matches("node-").parse().unwrap();
        let links = self.links.clone();
        let from = self.from;
        let address = addr.to_owned();
        let connect = move || links.clone().connect(from, to, address.clone());
        conclave_transport::lazy_channel(addr, connect).unwrap()
    }
}

/// The caller's end of a connection.
struct Link {
    near: DuplexStream,
    links: Arc<Links>,
    from: u64,
    to: u64,
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.links.is_cut(self.from, self.to) {
            return Poll::Ready(Err(io::Error::from(io::ErrorKind::ConnectionReset)));
        }
        Pin::new(&mut self.near).poll_read(cx, buf)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let is_too_large = buf.len() > SMALL_WRITE_BYTES_MAX
            && self.links.small_only.lock().contains(&(self.from, self.to));
        if is_too_large || self.links.is_cut(self.from, self.to) {
            return Poll::Ready(Err(io::Error::from(io::ErrorKind::ConnectionReset)));
        }
        let written = Pin::new(&mut self.near).poll_write(cx, buf);
        let has_only_pings = buf.chunks(PING_BYTES).all(|frame| frame.starts_with(&PING_START));
        if let Poll::Ready(Ok(bytes)) = written
            && !has_only_pings
        {
            self.links.note(self.from, self.to, bytes);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_shutdown(cx)
    }
}
