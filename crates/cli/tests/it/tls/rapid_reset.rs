//! HTTP/2 rapid reset (CVE-2023-44487): attackers send and immediately cancel requests as fast as
//! possible. The node must close the connections, start few of the requests, and keep serving
//! normal clients.

use std::sync::Arc;

use crate::harness::tls::{Ca, Certificate, HTTP_2, Metrics, channel, handshake, tcp_from, tls};
use crate::harness::{self, Cluster, json};
use conclave_proto::v1::EncryptRequest;
use conclave_proto::v1::kms_client::KmsClient;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

/// The number of resets that an attacker tries per connection, far beyond any limit.
const RESETS: u32 = 200_000;
/// Requests and resets in one write.
const BURST: u32 = 500;
/// The number of concurrent attackers, with a separate address each. An attacker connects
/// [`ROUNDS`] times.
const ATTACKERS: u8 = 8;
const ROUNDS: usize = 20;
/// Requests of a well-behaved client meanwhile.
const SERVED: usize = 100;
/// The node may start at most every nth cancelled request.
const BEGUN_ONE_IN: u64 = 4;

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const END_HEADERS: u8 = 4;
const CANCEL: u32 = 8;
const ENHANCE_YOUR_CALM: u32 = 11;

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_reset_rapidly_are_closed_and_others_are_served() {
    let cluster = Cluster::start(1);
    let key = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = key["key_id"].as_str().unwrap();
    let api = cluster.nodes[0].api.clone();
    let ca = Arc::new(Ca::of(&cluster.pki()));
    let own = Certificate::load(&cluster.pki(), "dev");
    let auditor = Certificate::load(&cluster.pki(), "auditor");
    let before = Metrics::read(&api, &auditor, &ca).await;

    let attacks: Vec<JoinHandle<Vec<Disconnect>>> = (2..2 + ATTACKERS)
        .map(|host| {
            let (api, ca, certificate) = (api.clone(), ca.clone(), auditor.clone());
            tokio::spawn(async move {
                let mut disconnects = Vec::new();
                for _ in 0..ROUNDS {
                    disconnects.push(attack(host, &api, &certificate, &ca).await);
                }
                disconnects
            })
        })
        .collect();
    let mut client = KmsClient::new(channel(&api, &own, &ca));
    for _ in 0..SERVED {
        let (key_id, plaintext) = (key.to_owned(), vec![1; 64]);
        let request = EncryptRequest { key_id, plaintext, ..Default::default() };
        client.encrypt(request).await.unwrap();
    }
    let disconnects: Vec<Disconnect> =
        join_all(attacks).await.into_iter().flat_map(Result::unwrap).collect();

    let sent: u64 = disconnects.iter().map(|closed| u64::from(closed.sent)).sum();
    let most = disconnects.iter().map(|closed| closed.sent).max().unwrap();
    let warned =
        disconnects.iter().filter(|closed| closed.goaway_code == Some(ENHANCE_YOUR_CALM)).count();
    let after = Metrics::read(&api, &auditor, &ca).await;
    let read = |metrics: &Metrics| metrics.value("conclave_api_requests_read_total");
    let begun = read(&after) - read(&before) - SERVED as u64;
    println!(
        "{} connections, {sent} resets, {most} at most; {warned} warned; {begun} begun",
        disconnects.len()
    );
    assert!(most < RESETS, "one was never cut");
    assert!(warned > 0, "nobody was told to calm down: {disconnects:?}");
    assert!(begun <= sent / BEGUN_ONE_IN, "{begun} of {sent} requests were begun");
    // New connections work after the attack.
    let own = channel(&api, &own, &ca);
    let request =
        EncryptRequest { key_id: key.to_owned(), plaintext: vec![1], ..Default::default() };
    KmsClient::new(own).encrypt(request).await.unwrap();
}

/// The end of an attacking connection.
#[derive(Debug)]
struct Disconnect {
    /// The number of requests sent and cancelled.
    sent: u32,
    /// The error code of the node's GOAWAY frame, if received.
    goaway_code: Option<u32>,
}

async fn attack(host: u8, api: &str, certificate: &Certificate, ca: &Ca) -> Disconnect {
    let stream = tcp_from(host, api).await.unwrap();
    let stream = handshake(stream, tls(Some(certificate), ca, b"h2")).await.unwrap();
    let (mut read, mut write) = tokio::io::split(stream);
    let reading = tokio::spawn(async move {
        let mut responses = Vec::new();
        let _ = read.read_to_end(&mut responses).await;
        responses
    });
    let head = head(api);
    let mut sent = 0;
    let mut closed = write.write_all(HTTP_2).await.is_err();
    while !closed && sent < RESETS {
        let mut burst = Vec::new();
        for number in sent..sent + BURST {
            let stream = 2 * number + 1;
            burst.extend(frame(HEADERS, END_HEADERS, stream, &head));
            burst.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
        }
        closed = write.write_all(&burst).await.is_err() || write.flush().await.is_err();
        closed |= reading.is_finished();
        sent += BURST;
    }
    drop(write);
    let responses = tokio::time::timeout(harness::LONG, reading).await.expect("an end").unwrap();
    Disconnect { sent, goaway_code: goaway(&responses) }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The headers of an Encrypt request in HPACK (RFC 7541), from the static table or as unindexed
/// literals.
fn head(api: &str) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    [
        // POST, https.
        vec![0x83, 0x87],
        [vec![0x04], text("/conclave.v1.Kms/Encrypt")].concat(),
        [vec![0x01], text(api)].concat(),
        [vec![0x0f, 0x10], text("application/grpc")].concat(),
        [vec![0x00], text("te"), text("trailers")].concat(),
    ]
    .concat()
}

/// The reason in the last GOAWAY among these frames.
fn goaway(mut frames: &[u8]) -> Option<u32> {
    let mut goaway_code = None;
    while let Some((head, rest)) = frames.split_first_chunk::<9>() {
        let len = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let payload = rest.get(..len)?;
        if head[3] == GOAWAY {
            goaway_code = Some(u32::from_be_bytes(payload[4..8].try_into().unwrap()));
        }
        frames = &rest[len..];
    }
    goaway_code
}
