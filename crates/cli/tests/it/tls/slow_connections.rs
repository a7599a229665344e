//! A thousand idle and a hundred slow connections. Normal clients must not suffer, and the node
//! must close every stalled connection within its timeout.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::harness::tls::{Ca, Certificate, HTTP_2, Metrics, channel, handshake, tcp_from, tls};
use crate::harness::{self, Cluster, json};
use bytes::Bytes;
use conclave_proto::v1::EncryptRequest;
use conclave_proto::v1::kms_client::KmsClient;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_rustls::client::TlsStream;

/// The timeouts of the node's listener.
const HANDSHAKE: Duration = Duration::from_secs(10);
const HEAD: Duration = Duration::from_secs(10);
const BODY: Duration = Duration::from_secs(10);
const PINGS: Duration = Duration::from_secs(20);
const STALL: Duration = Duration::from_secs(30);
/// The node's limit of concurrent handshakes per source address.
const HANDSHAKES_MAX: usize = 128;

/// Limits the concurrent handshakes of the test.
static HANDSHAKES: Semaphore = Semaphore::const_new(HANDSHAKES_MAX / 2);

/// The extra time allowed for a timeout on a busy machine.
const SLACK: Duration = Duration::from_secs(25);
/// The number of requests per measurement.
const MEASURED: usize = 100;
/// The maximum slowdown of the median request during the attack.
const SLOWER_MAX: u32 = 6;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits"]
async fn a_thousand_idle_and_a_hundred_slow_do_not_hurt_the_others() {
    let cluster = Cluster::start(1);
    let key = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let normal = NormalClient {
        api: cluster.nodes[0].api.clone(),
        ca: Arc::new(Ca::of(&cluster.pki())),
        own: Certificate::load(&cluster.pki(), "dev"),
        auditor: Certificate::load(&cluster.pki(), "auditor"),
        key: key["key_id"].as_str().unwrap().to_owned(),
    };
    normal.median_latencies().await;
    let alone = normal.median_latencies().await;

    // Idle connections respond to pings and send no requests. The node must keep them.
    let mut idle = Vec::new();
    for host in [2, 3, 4] {
        let opened: Vec<JoinHandle<_>> = (0..200).map(|_| normal.spawn_idle(host)).collect();
        idle.extend(join_all(opened).await.into_iter().map(Result::unwrap));
    }
    // A connection that reads nothing is a flood of requests until the kernel's buffers are full.
    // Floods are the subject of `fairness.rs`, so wait for the stall.
    let mut stalled = Vec::new();
    for _ in 0..20 {
        stalled.push(normal.spawn("reads nothing, HTTP/1", STALL, 11, reads_nothing));
    }
    normal.wait_until_stalled(11, stalled.len()).await;
    // The other stalled connections fall silent before or after the handshake.
    for host in [5, 6] {
        for _ in 0..100 {
            stalled.push(normal.spawn("silent", HANDSHAKE, host, silent));
        }
    }
    for host in [7, 8] {
        for _ in 0..100 {
            stalled.push(normal.spawn("half open", PINGS, host, half_open));
        }
    }
    for _ in 0..20 {
        stalled.push(normal.spawn("slow greeting", HEAD, 9, slow_preface));
        stalled.push(normal.spawn("slow head, HTTP/1", HEAD, 9, slow_head_1));
        stalled.push(normal.spawn("slow head after a pause", HEAD, 9, slow_second_head));
        stalled.push(normal.spawn("slow head, HTTP/2", PINGS, 10, slow_head_2));
        stalled.push(normal.spawn("slow body", BODY, 10, slow_body));
        stalled.push(normal.spawn("takes no response, HTTP/2", STALL, 11, no_window));
    }

    // Wait for all connections except the silent kind, which never completes a handshake.
    let (began, mut open) = (Instant::now(), 0);
    while open < 900 {
        assert!(began.elapsed() < harness::LONG, "{open} at once");
        tokio::time::sleep(Duration::from_millis(200)).await;
        open = normal.metrics().await.value("conclave_api_open_connections");
    }
    let crowded = normal.median_latencies().await;

    // A host without a certificate is held to its handshake limit and does not affect other hosts.
    let flood: Vec<_> = (0..4 * HANDSHAKES_MAX).map(|_| tcp_from(12, &normal.api)).collect();
    let flood: Vec<TcpStream> = join_all(flood).await.into_iter().filter_map(Result::ok).collect();
    let flooded = normal.median_latencies().await;
    let turned_away = normal.metrics().await.value("conclave_api_connections_rejected_total");
    assert!(turned_away as usize >= 2 * HANDSHAKES_MAX, "{turned_away} turned away");
    drop(flood);

    let mut slowest = BTreeMap::new();
    for waiting in stalled {
        let (what, limit, took) = waiting.await.unwrap();
        assert!(took <= limit + SLACK, "{what}: cut after {took:?}, its limit is {limit:?}");
        let slowest = slowest.entry(what).or_insert(took);
        *slowest = took.max(*slowest);
    }
    println!(
        "middle request, on a lasting and on a new connection: alone {alone:?}, crowded {crowded:?}, flooded {flooded:?}"
    );
    println!("cut after, at most: {slowest:?}");
    for (when, took) in [("crowded", crowded), ("flooded", flooded)] {
        let is_hurt = (0..2).any(|kind| took[kind] > alone[kind] * SLOWER_MAX);
        assert!(!is_hurt, "alone {alone:?}, {when} {took:?}");
    }
    let metrics = normal.metrics().await;
    let counted = metrics.value("conclave_api_connections_timed_out_total");
    assert!(counted >= 80, "{counted} cut by a deadline of ours");

    // The idle connections are still open.
    assert_eq!(idle.iter().filter(|one| one.is_closed()).count(), 0);
    let open = metrics.value("conclave_api_open_connections");
    assert!((600..800).contains(&open), "{open} left");
}

/// A well-behaved client, and the certificate for the slow connections.
struct NormalClient {
    api: String,
    ca: Arc<Ca>,
    own: Certificate,
    auditor: Certificate,
    key: String,
}

impl NormalClient {
    /// The median latency on a reused connection and on new connections.
    async fn median_latencies(&self) -> [Duration; 2] {
        let lasting = channel(&self.api, &self.own, &self.ca);
        let mut times = [Vec::new(), Vec::new()];
        for number in 0..MEASURED {
            let channel = match number % 2 {
                0 => lasting.clone(),
                _ => channel(&self.api, &self.own, &self.ca),
            };
            let request = EncryptRequest {
                key_id: self.key.clone(),
                plaintext: vec![1; 64],
                ..Default::default()
            };
            let began = Instant::now();
            KmsClient::new(channel).encrypt(request).await.unwrap();
            times[number % 2].push(began.elapsed());
        }
        times.map(|mut times| {
            times.sort();
            times[times.len() / 2]
        })
    }

    async fn metrics(&self) -> Metrics {
        Metrics::read(&self.api, &self.auditor, &self.ca).await
    }

    /// Waits until both ends of `count` connections from `host` have unsent bytes and make no
    /// progress, although the node still responds to other requests.
    async fn wait_until_stalled(&self, host: u8, count: usize) {
        let (began, mut before) = (Instant::now(), BTreeMap::new());
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            self.metrics().await;
            let queues = send_queues(host, self.api.parse().unwrap());
            if queues.len() == 2 * count && queues == before {
                return;
            }
            assert!(began.elapsed() < harness::LONG, "not stalled: {queues:?}");
            before = queues;
        }
    }

    fn peer(&self) -> Peer {
        Peer { api: self.api.clone(), ca: self.ca.clone(), own: self.auditor.clone() }
    }

    /// Opens an idle HTTP/2 connection.
    fn spawn_idle(&self, host: u8) -> JoinHandle<IdleConnection> {
        let peer = self.peer();
        tokio::spawn(async move {
            let stream = peer.connect(host, b"h2").await;
            let (send, connection) = h2::client::handshake(stream).await.unwrap();
            IdleConnection {
                _send: send,
                connection: tokio::spawn(async move { connection.await.is_ok() }),
            }
        })
    }

    /// Runs `act` and measures the time until the node closes the connection.
    fn spawn<F>(
        &self,
        what: &'static str,
        limit: Duration,
        host: u8,
        act: fn(Peer, u8) -> F,
    ) -> JoinHandle<(&'static str, Duration, Duration)>
    where
        F: Future<Output = Duration> + Send + 'static,
    {
        let acting = act(self.peer(), host);
        tokio::spawn(async move {
            let took = tokio::time::timeout(limit + 2 * SLACK, acting).await;
            (what, limit, took.unwrap_or_else(|_| panic!("{what}: never cut")))
        })
    }
}

/// The bytes in the kernel's send queues between 127.0.0.`host` and `api`, by socket. Empty queues
/// are left out.
fn send_queues(host: u8, api: SocketAddr) -> BTreeMap<String, u64> {
    let host = format!("{:08X}:", u32::from_ne_bytes([127, 0, 0, host]));
    let port = format!(":{:04X}", api.port());
    let mut queues = BTreeMap::new();
    for line in std::fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1) {
        // The columns: number, local address, remote address, state, send queue:receive queue.
        let columns: Vec<&str> = line.split_whitespace().collect();
        let socket = columns[1..3].join(" ");
        let bytes = u64::from_str_radix(&columns[4][..8], 16).unwrap();
        if socket.contains(&host) && socket.contains(&port) && bytes > 0 {
            queues.insert(socket, bytes);
        }
    }
    queues
}

struct IdleConnection {
    _send: h2::client::SendRequest<Bytes>,
    connection: JoinHandle<bool>,
}

impl IdleConnection {
    fn is_closed(&self) -> bool {
        self.connection.is_finished()
    }
}

/// The target and the credentials of the attacking connections.
struct Peer {
    api: String,
    ca: Arc<Ca>,
    own: Certificate,
}

impl Peer {
    /// Connects, and retries like a normal client when the handshake limit is reached.
    async fn connect(&self, host: u8, protocol: &[u8]) -> TlsStream<TcpStream> {
        self.connect_by(protocol, || tcp_from(host, &self.api)).await
    }

    async fn connect_by<F>(&self, protocol: &[u8], dial: impl Fn() -> F) -> TlsStream<TcpStream>
    where
        F: Future<Output = std::io::Result<TcpStream>>,
    {
        let began = Instant::now();
        loop {
            let permit = HANDSHAKES.acquire().await.unwrap();
            let connected = match dial().await {
                Ok(stream) => handshake(stream, tls(Some(&self.own), &self.ca, protocol)).await,
                Err(error) => Err(error),
            };
            drop(permit);
            match connected {
                Ok(stream) => return stream,
                Err(error) => assert!(began.elapsed() < harness::LONG, "not let in: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Reads until the node closes the connection, and returns the time since `began`.
async fn until_closed(mut stream: impl AsyncReadExt + Unpin, began: Instant) -> Duration {
    let mut buffer = [0; 4096];
    while matches!(stream.read(&mut buffer).await, Ok(read) if read > 0) {}
    began.elapsed()
}

/// Sends a byte per second and discards the input, until the connection is closed.
async fn trickle(stream: TlsStream<TcpStream>, bytes: &'static [u8]) -> Duration {
    let began = Instant::now();
    let (read, mut write) = tokio::io::split(stream);
    let writing = async move {
        for byte in bytes.iter().cycle() {
            if write.write_all(&[*byte]).await.is_err() || write.flush().await.is_err() {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        std::future::pending::<Duration>().await
    };
    tokio::select! {
        took = until_closed(read, began) => took,
        took = writing => took,
    }
}

async fn silent(peer: Peer, host: u8) -> Duration {
    let stream = tcp_from(host, &peer.api).await.unwrap();
    until_closed(stream, Instant::now()).await
}

/// Sends the HTTP/2 preface and then falls silent. Only the kernel still sends acknowledgements.
async fn half_open(peer: Peer, host: u8) -> Duration {
    let mut stream = peer.connect(host, b"h2").await;
    stream.write_all(HTTP_2).await.unwrap();
    until_closed(stream, Instant::now()).await
}

async fn slow_preface(peer: Peer, host: u8) -> Duration {
    trickle(peer.connect(host, b"h2").await, HTTP_2).await
}

async fn slow_head_1(peer: Peer, host: u8) -> Duration {
    trickle(peer.connect(host, b"http/1.1").await, b"GET /healthz HTTP/1.1\r\nx: yyyy").await
}

/// The pause exceeds the timeout for a head, and must not end the connection.
async fn slow_second_head(peer: Peer, host: u8) -> Duration {
    let mut stream = peer.connect(host, b"http/1.1").await;
    for pause in [HEAD + HEAD / 2, Duration::ZERO] {
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"ok\n") {
            response.push(stream.read_u8().await.expect("an open connection"));
        }
        assert!(String::from_utf8(response).unwrap().contains("\r\nContent-Length: 3\r\n"));
        tokio::time::sleep(pause).await;
    }
    trickle(stream, b"GET /healthz HTTP/1.1\r\nx: yyyy").await
}

/// Begins a HEADERS frame of 16 KiB, and sends it byte by byte.
async fn slow_head_2(peer: Peer, host: u8) -> Duration {
    let mut stream = peer.connect(host, b"h2").await;
    stream.write_all(HTTP_2).await.unwrap();
    stream.write_all(&[0, 0x3f, 0xff, 1, 4, 0, 0, 0, 1]).await.unwrap();
    trickle(stream, b"\x82").await
}

/// Sends complete headers, then the body byte by byte. Responds to pings.
async fn slow_body(peer: Peer, host: u8) -> Duration {
    let stream = peer.connect(host, b"h2").await;
    let (mut send, connection) = h2::client::handshake(stream).await.unwrap();
    let began = Instant::now();
    let mut connection = tokio::spawn(connection);
    let (_response, mut body) = send.send_request(encrypt(&peer.api), false).unwrap();
    // The gRPC prefix of a message of 1,000 bytes.
    body.send_data(Bytes::from_static(&[0, 0, 0, 3, 0xe8]), false).unwrap();
    loop {
        tokio::select! {
            _ = &mut connection => return began.elapsed(),
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
        }
        let _ = body.send_data(Bytes::from_static(b"a"), false);
    }
}

/// Sends a request and responds to pings, but keeps the flow-control window at zero.
async fn no_window(peer: Peer, host: u8) -> Duration {
    let stream = peer.connect(host, b"h2").await;
    let mut builder = h2::client::Builder::new();
    let (mut send, connection) =
        builder.initial_window_size(0).handshake::<_, Bytes>(stream).await.unwrap();
    let began = Instant::now();
    let connection = tokio::spawn(connection);
    let get = http::Request::get(format!("https://{}/metrics", peer.api)).body(()).unwrap();
    let (_response, _) = send.send_request(get, true).unwrap();
    let _ = connection.await;
    began.elapsed()
}

/// Keeps sending requests without reading any response.
async fn reads_nothing(peer: Peer, host: u8) -> Duration {
    let dial = || async {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(4_096)?;
        socket.set_send_buffer_size(4_096)?;
        // The segment size of Ethernet. With the large segments of the loopback device, the node's
        // kernel buffers megabytes of responses before the connection stalls.
        socket2::SockRef::from(&socket).set_tcp_mss(1_460)?;
        socket.bind(SocketAddr::from(([127, 0, 0, host], 0)))?;
        socket.connect(peer.api.parse().unwrap()).await
    };
    let mut stream = peer.connect_by(b"http/1.1", dial).await;
    let began = Instant::now();
    while stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\n\r\n").await.is_ok()
        && stream.flush().await.is_ok()
    {}
    began.elapsed()
}

fn encrypt(api: &str) -> http::Request<()> {
    http::Request::post(format!("https://{api}/conclave.v1.Kms/Encrypt"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap()
}
