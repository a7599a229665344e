//! Connections between nodes. Each direction can be cut and restored separately.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_replica::PeerDialer;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};

/// The state of all links.
#[derive(Default)]
pub struct Links {
    isolated: Mutex<BTreeSet<u64>>,
    cut: Mutex<BTreeSet<(u64, u64)>>,
    /// The links that break at a write of more than [`SMALL_WRITE_BYTES_MAX`].
    small_only: Mutex<BTreeSet<(u64, u64)>>,
    /// The links on which requests arrive, but no responses.
    unanswered: Mutex<BTreeSet<(u64, u64)>>,
    /// The one-way latency of new connections.
    delay: Mutex<Duration>,
    /// Written bytes plus connection attempts, by sender and receiver.
    sent: Mutex<BTreeMap<(u64, u64), u64>>,
}

impl Links {
    pub fn isolate(&self, node: u64, isolated: bool) {
        set(&self.isolated, node, isolated);
    }

    pub fn cut(&self, from: u64, to: u64, cut: bool) {
        set(&self.cut, (from, to), cut);
    }

    /// Lets votes and heartbeats pass, but no large log entry. An attacker tells both apart by size.
    pub fn drop_large_writes(&self, from: u64, to: u64, drops: bool) {
        set(&self.small_only, (from, to), drops);
    }

    /// Holds back the responses to the calls of `from`. A later cut loses them.
    pub fn hold_responses(&self, from: u64, to: u64, holds: bool) {
        set(&self.unanswered, (from, to), holds);
    }

    /// Sets the one-way latency of all links, and breaks the open connections.
    pub async fn delay(&self, nodes: impl Iterator<Item = u64>, one_way: Duration) {
        *self.delay.lock() = one_way;
        let nodes: Vec<u64> = nodes.collect();
        nodes.iter().for_each(|id| self.isolate(*id, true));
        tokio::time::sleep(2 * POLL).await;
        nodes.iter().for_each(|id| self.isolate(*id, false));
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
}

fn set<T: Ord>(set: &Mutex<BTreeSet<T>>, value: T, present: bool) {
    let mut set = set.lock();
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
    fn dial(&self, name: &str, addr: &str) -> Channel {
        let to: u64 = name.trim_start_matches("node-").parse().unwrap();
        let (links, from) = (self.links.clone(), self.from);
        let connector = tower::service_fn(move |uri: Uri| {
            let links = links.clone();
            async move {
                links.note(from, to, 1);
                if links.is_cut(from, to) {
                    return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
                }
                let tcp = TcpStream::connect(uri.authority().unwrap().as_str()).await?;
                tcp.set_nodelay(true)?;
                let one_way = *links.delay.lock();
                let tcp: Box<dyn Stream> = match one_way {
                    Duration::ZERO => Box::new(tcp),
                    one_way => Box::new(delayed(tcp, one_way)),
                };
                let next_check = Box::pin(tokio::time::sleep(POLL));
                Ok(TokioIo::new(Link { tcp, links, from, to, next_check }))
            }
        });
        Endpoint::from_shared(format!("http://{addr}"))
            .unwrap()
            .connect_timeout(Duration::from_secs(2))
            .connect_with_connector_lazy(connector)
    }
}

const POLL: Duration = Duration::from_millis(20);
const SMALL_WRITE_BYTES_MAX: usize = 4_000;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Adds latency to both directions of `far`.
fn delayed(far: TcpStream, one_way: Duration) -> DuplexStream {
    let (near, middle) = tokio::io::duplex(1 << 20);
    let ((from_near, to_near), (from_far, to_far)) = (tokio::io::split(middle), far.into_split());
    tokio::spawn(carry(from_near, to_far, one_way));
    tokio::spawn(carry(from_far, to_near, one_way));
    near
}

async fn carry(
    mut from: impl AsyncRead + Unpin + Send + 'static,
    mut to: impl AsyncWrite + Unpin,
    one_way: Duration,
) {
    let (sender, mut under_way) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from.read(&mut bytes).await {
            let _ = sender.send((Instant::now() + one_way, bytes[..read].to_vec()));
        }
    });
    while let Some((arrives, bytes)) = under_way.recv().await {
        tokio::time::sleep_until(arrives).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

/// A connection that breaks soon after its link is cut.
struct Link {
    tcp: Box<dyn Stream>,
    links: Arc<Links>,
    from: u64,
    to: u64,
    next_check: Pin<Box<tokio::time::Sleep>>,
}

impl Link {
    /// Fails if the link is cut. Otherwise schedules the next check.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.links.is_cut(self.from, self.to) {
            return Err(io::Error::from(io::ErrorKind::ConnectionReset));
        }
        while self.next_check.as_mut().poll(cx).is_ready() {
            self.next_check.as_mut().reset(tokio::time::Instant::now() + POLL);
        }
        Ok(())
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        if self.links.unanswered.lock().contains(&(self.from, self.to)) {
            return Poll::Pending;
        }
        Pin::new(&mut self.tcp).poll_read(cx, buf)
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
        let written = Pin::new(&mut self.tcp).poll_write(cx, buf);
        if let Poll::Ready(Ok(bytes)) = written {
            self.links.note(self.from, self.to, bytes);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
