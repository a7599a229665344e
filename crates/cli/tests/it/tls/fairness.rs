//! One principal floods a node with costly requests on 64 connections, or one account through 100
//! principals. Others must still get their answers, for cheap requests and for the same kind of
//! request. `CONCLAVE_FLOODS=Batches,RsaKeys` runs only these floods.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use conclave_proto::v1::backup_client::BackupClient;
use conclave_proto::v1::{self, audit_client::AuditClient, kms_client::KmsClient};
use futures::future::join_all;
use futures::{StreamExt, stream};
use prost::Message;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio_rustls::client::TlsStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::team::{Team, dial};
use crate::harness::tls::{self, Ca, Certificate, HTTP_2};
use crate::harness::{Cluster, LONG, is_soak_run};

const CONNECTIONS: usize = 64;
const PRINCIPALS: usize = 100;
/// The concurrent requests on each connection.
const STREAMS: usize = 4;
const FLOOD: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
enum Flood {
    CancelledAuditListings,
    /// Exports, or listings in an account that may not export.
    UnreadAuditStreams,
    UnreadPolicies,
    /// Requests that are costly to parse, and then refused.
    EmptyTags,
    /// HTTP/2 frames without any request.
    PriorityFrames,
    RetirableGrants,
    RsaKeys,
    RsaSignatures,
    Encrypts,
    Batches,
    /// A route of the domain, which a further account may not call.
    DeniedBackups,
}

#[derive(Clone)]
struct Keys {
    symmetric: String,
    rsa: String,
}

/// Who floods, and who must not notice.
struct Scene {
    /// A certificate for each connection of the flood.
    flooders: Vec<Certificate>,
    flooded_keys: Keys,
    is_by_account: bool,
    /// May list the keys that the flood creates.
    key_counter: Channel,
    user: Channel,
    auditor: Channel,
    administrator: Channel,
    keys: Keys,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: sustained load"]
async fn a_flood_of_costly_requests_delays_only_its_sender() {
    let cluster = Cluster::start(1);
    let load = |name| Certificate::load(&cluster.pki(), name);
    let [user, auditor, administrator] =
        ["key-user", "auditor", "key-administrator"].map(|name| dial_apart(&cluster, &load(name)));
    let keys = fill(administrator.clone(), "000000000000").await;
    let scene = Scene {
        flooders: vec![load("dev"); CONNECTIONS],
        flooded_keys: keys.clone(),
        is_by_account: false,
        key_counter: user.clone(),
        user,
        auditor,
        administrator,
        keys,
    };
    flood_in_every_way(&cluster, scene).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: sustained load"]
async fn a_flood_through_a_hundred_principals_delays_only_their_account() {
    let cluster = Cluster::start(1);
    let loud = Team::create(&cluster, "loud", "111111111111").await;
    let calm = Team::create(&cluster, "calm", "222222222222").await;
    let mut flooders = Vec::new();
    for number in 0..PRINCIPALS {
        let roles = ["key-administrator", "key-user", "auditor"];
        flooders.push(loud.add(&format!("app{number}"), &roles).await);
    }
    let key_counter = dial(&cluster, &loud.add("counter", &["key-administrator"]).await);
    let administrator = dial_apart(&cluster, &calm.add("kim", &["key-administrator"]).await);
    let scene = Scene {
        flooders,
        flooded_keys: fill(key_counter.clone(), loud.id).await,
        is_by_account: true,
        key_counter,
        user: dial_apart(&cluster, &calm.add("app", &["key-user"]).await),
        auditor: dial_apart(&cluster, &calm.add("lee", &["auditor"]).await),
        keys: fill(administrator.clone(), calm.id).await,
        administrator,
    };
    flood_in_every_way(&cluster, scene).await;
}

/// A connection on other threads than the flood. On the same threads, a call would wait inside this
/// process while the flood encodes its requests, and the node would get the blame.
fn dial_apart(cluster: &Cluster, certificate: &Certificate) -> Channel {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    let _entered = RUNTIME.enter();
    dial(cluster, certificate)
}

async fn flood_in_every_way(cluster: &Cluster, scene: Scene) {
    let Scene { flooders, flooded_keys, is_by_account, key_counter, user, auditor, keys, .. } =
        &scene;
    // An account has the limits of two principals.
    let factor = if *is_by_account { 2 } else { 1 };
    // The promise is one second. The debug build is ten times slower, and shares its machine.
    let limit = Duration::from_secs(if is_soak_run() { 1 } else { 10 });
    let mut channels = Vec::new();
    for certificate in flooders {
        channels.push(dial(cluster, certificate));
        count_keys(&channels[channels.len() - 1]).await;
    }

    // Encode only once, so that the node is the bottleneck.
    let tags = vec![v1::Tag::default(); 30_000];
    let empty_tags = v1::CreateKeyRequest { tags, ..Default::default() }.encode_to_vec();

    let chosen = std::env::var("CONCLAVE_FLOODS").ok();
    use Flood::*;
    for flood in [
        CancelledAuditListings,
        UnreadAuditStreams,
        UnreadPolicies,
        EmptyTags,
        PriorityFrames,
        RetirableGrants,
        RsaSignatures,
        Encrypts,
        Batches,
        DeniedBackups,
        RsaKeys,
    ] {
        let is_chosen = chosen.as_ref().is_none_or(|names| names.contains(&format!("{flood:?}")));
        if !is_chosen || matches!(flood, DeniedBackups) && !is_by_account {
            continue;
        }
        let memory_before = resident_mib(cluster.pid("n1"));
        let (mut senders, served) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
        let streams = match flood {
            Encrypts => 8 * STREAMS,
            // In a debug build, refusing the surplus takes all of the account's time.
            Batches if *is_by_account && !is_soak_run() => 1,
            _ => STREAMS,
        };
        for (channel, certificate) in channels.iter().zip(flooders) {
            let served = served.clone();
            match flood {
                UnreadAuditStreams => {
                    let stream = connect(cluster, certificate).await;
                    let method = if *is_by_account { "Audit/List" } else { "Audit/Export" };
                    senders.spawn(call_without_reading(stream, method, Vec::new(), served));
                }
                UnreadPolicies => {
                    let request = v1::GetKeyPolicyRequest {
                        key_id: flooded_keys.symmetric.clone(),
                        ..Default::default()
                    };
                    let address = cluster.nodes[0].api.clone();
                    let own = certificate.clone();
                    let ca = Ca::of(&cluster.pki());
                    // The node closes a connection that has read nothing for 30 s.
                    senders.spawn(async move {
                        loop {
                            let stream = tls::connect(&address, Some(&own), &ca, HTTP_2).await;
                            let method = "Kms/GetKeyPolicy";
                            let request = request.encode_to_vec();
                            call_without_reading(stream.unwrap(), method, request, served.clone())
                                .await;
                        }
                    });
                }
                EmptyTags => {
                    let stream = connect(cluster, certificate).await;
                    senders.spawn(call_without_reading(
                        stream,
                        "Kms/CreateKey",
                        empty_tags.clone(),
                        served,
                    ));
                }
                PriorityFrames => {
                    senders.spawn(send_priorities(connect(cluster, certificate).await, served));
                }
                _ => {
                    for _ in 0..streams {
                        senders.spawn(repeat(
                            flood,
                            channel.clone(),
                            flooded_keys.clone(),
                            served.clone(),
                        ));
                    }
                }
            }
        }
        // The flood must be real work, and not only refusals.
        let (began, mut slowest) = (Instant::now(), Duration::ZERO);
        let served_min = match flood {
            UnreadPolicies => factor * 8_000,
            // The senders need seconds to encode their first batches.
            Batches if is_soak_run() => 100,
            _ => 1,
        };
        // A slow machine takes minutes for these requests, so only a standstill is a failure.
        let mut last_count = 0;
        let mut last_progress = began;
        while began.elapsed() < FLOOD || last_count < served_min {
            let count = served.load(Ordering::Relaxed);
            if count > last_count {
                last_count = count;
                last_progress = Instant::now();
            }
            assert!(last_progress.elapsed() < LONG, "{flood:?}: no success after {count} requests");
            for call in 0..4 {
                let sent = Instant::now();
                ordinary_call(call, user, auditor, keys).await.unwrap();
                slowest = slowest.max(sent.elapsed());
            }
        }
        let growth = resident_mib(cluster.pid("n1")).saturating_sub(memory_before);
        let served = served.load(Ordering::Relaxed);
        println!("{flood:?}: {served} served, slowest other answer {slowest:?}, {growth} MiB more");
        assert!(slowest < limit, "{flood:?}: {slowest:?}");
        match flood {
            UnreadAuditStreams => assert!(served <= factor * 16, "{served} open streams"),
            // The responses add up to 230 MiB for each factor.
            UnreadPolicies => assert!(growth < factor as u64 * 150, "{growth} MiB"),
            RsaKeys => {
                // Key generation takes a random time, so only the order counts: the newcomer must
                // not wait behind the 17 queued keys of the flood.
                let mut administrator = KmsClient::new(scene.administrator.clone());
                let before = count_keys(key_counter).await;
                administrator.create_key(rsa_key("RSA_2048")).await.unwrap();
                let overtaken = count_keys(key_counter).await - before;
                assert!(overtaken < 8, "{overtaken} keys came first");
            }
            _ => {}
        }
        senders.shutdown().await;
    }
}

/// Creates the keys, a large key policy, and 1,000 grants with their audit entries.
async fn fill(channel: Channel, account: &str) -> Keys {
    let kms = KmsClient::new(channel);
    let create = |request| async {
        kms.clone().create_key(request).await.unwrap().into_inner().key_metadata.unwrap().arn
    };
    let created =
        join_all([v1::CreateKeyRequest::default(), rsa_key("RSA_4096")].map(create)).await;
    let [symmetric, rsa] = created.try_into().unwrap();
    let policy = serde_json::json!({ "Version": "2012-10-17", "Statement": [{
        "Sid": "a".repeat(30_000),
        "Effect": "Allow",
        "Principal": { "AWS": format!("arn:aws:iam::{account}:root") },
        "Action": "kms:*",
        "Resource": "*",
    }]});
    let put = v1::PutKeyPolicyRequest {
        key_id: symmetric.clone(),
        policy: policy.to_string(),
        ..Default::default()
    };
    kms.clone().put_key_policy(put).await.unwrap();
    let grant = |number| v1::CreateGrantRequest {
        key_id: symmetric.clone(),
        grantee_principal: format!("service-{number}"),
        operations: vec!["Encrypt".to_owned()],
        ..Default::default()
    };
    let create = async |number| drop(kms.clone().create_grant(grant(number)).await.unwrap());
    stream::iter(0..1_000).for_each_concurrent(32, create).await;
    Keys { symmetric, rsa }
}

async fn repeat(flood: Flood, channel: Channel, keys: Keys, served: Arc<AtomicUsize>) {
    let (mut kms, mut audit) = (KmsClient::new(channel.clone()), AuditClient::new(channel.clone()));
    let mut backup = BackupClient::new(channel);
    let nothing = v1::ListAuditRequest { action: "none".to_owned(), ..Default::default() };
    loop {
        // After a refusal, the flood goes on at once.
        let is_served = match flood {
            Flood::CancelledAuditListings => audit.list(nothing.clone()).await.is_ok(),
            Flood::RetirableGrants => kms.list_retirable_grants(retirable()).await.is_ok(),
            Flood::RsaSignatures => kms.sign(signing(&keys)).await.is_ok(),
            Flood::Encrypts => kms.encrypt(encryption(&keys)).await.is_ok(),
            Flood::Batches => kms.batch(full_batch(&keys)).await.is_ok(),
            Flood::RsaKeys => kms.create_key(rsa_key("RSA_4096")).await.is_ok(),
            Flood::DeniedBackups => {
                let called = backup.record(v1::RecordBackupRequest::default()).await;
                called.is_err_and(|status| status.code() == Code::PermissionDenied)
            }
            _ => unreachable!("{flood:?} has its own function"),
        };
        served.fetch_add(is_served.into(), Ordering::Relaxed);
    }
}

async fn connect(cluster: &Cluster, own: &Certificate) -> TlsStream<TcpStream> {
    tls::connect(&cluster.nodes[0].api, Some(own), &Ca::of(&cluster.pki()), HTTP_2).await.unwrap()
}

async fn send_priorities(mut stream: TlsStream<TcpStream>, served: Arc<AtomicUsize>) {
    // The preface, with an empty SETTINGS frame.
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let frames = [0, 0, 5, 2, 0, 0, 0, 0, 1, 0, 0, 0, 0, 1].repeat(20_000);
    while stream.write_all(&frames).await.is_ok() {
        served.fetch_add(1, Ordering::Relaxed);
    }
}

/// Keeps calling `method`, with a flow-control window of zero.
async fn call_without_reading(
    stream: TlsStream<TcpStream>,
    method: &str,
    request: Vec<u8>,
    served: Arc<AtomicUsize>,
) {
    let length = u32::try_from(request.len()).unwrap().to_be_bytes();
    let message = Bytes::from([&[0], &length[..], &request].concat());
    let handshake = h2::client::Builder::new().initial_window_size(0).handshake(stream).await;
    let (mut send, connection) = handshake.unwrap();
    let requesting = async {
        let mut unread = Vec::new();
        loop {
            let head = http::Request::post(format!("https://node/conclave.v1.{method}"))
                .header("content-type", "application/grpc");
            send = send.ready().await?;
            let (response, mut body) = send.send_request(head.body(()).unwrap(), false)?;
            body.send_data(message.clone(), true)?;
            // The node resets a stream when it drops the response.
            let response = response.await;
            let code = response.as_ref().ok().and_then(|it| Status::from_header_map(it.headers()));
            if code.is_none_or(|status| status.code() == Code::InvalidArgument) {
                served.fetch_add(1, Ordering::Relaxed);
                unread.push(response);
            }
        }
    };
    tokio::select! {
        _ = connection => {}
        Err::<(), h2::Error>(_) = requesting => {}
    }
}

async fn ordinary_call(
    call: usize,
    user: &Channel,
    auditor: &Channel,
    keys: &Keys,
) -> Result<(), Status> {
    let mut kms = KmsClient::new(user.clone());
    match call {
        0 => kms.encrypt(encryption(keys)).await.map(drop),
        1 => kms.list_retirable_grants(retirable()).await.map(drop),
        2 => kms.sign(signing(keys)).await.map(drop),
        _ => {
            let first = v1::ListAuditRequest { limit: 1, ..Default::default() };
            let mut entries = AuditClient::new(auditor.clone()).list(first).await?.into_inner();
            entries.message().await.map(|entry| assert!(entry.is_some()))
        }
    }
}

fn encryption(keys: &Keys) -> v1::EncryptRequest {
    v1::EncryptRequest { key_id: keys.symmetric.clone(), plaintext: vec![1], ..Default::default() }
}

fn full_batch(keys: &Keys) -> v1::BatchRequest {
    let request = Some(v1::batch_item::Request::Encrypt(encryption(keys)));
    v1::BatchRequest { items: vec![v1::BatchItem { request_id: String::new(), request }; 1_000] }
}

fn retirable() -> v1::ListRetirableGrantsRequest {
    v1::ListRetirableGrantsRequest { retiring_principal: "nobody".to_owned(), ..Default::default() }
}

fn rsa_key(spec: &str) -> v1::CreateKeyRequest {
    v1::CreateKeyRequest {
        key_spec: spec.to_owned(),
        key_usage: "SIGN_VERIFY".to_owned(),
        ..Default::default()
    }
}

fn signing(keys: &Keys) -> v1::SignRequest {
    v1::SignRequest {
        key_id: keys.rsa.clone(),
        message: vec![1],
        signing_algorithm: "RSASSA_PSS_SHA_256".to_owned(),
        ..Default::default()
    }
}

async fn count_keys(channel: &Channel) -> usize {
    let all = v1::ListKeysRequest { limit: Some(1_000), ..Default::default() };
    KmsClient::new(channel.clone()).list_keys(all).await.unwrap().into_inner().keys.len()
}

fn resident_mib(pid: u32) -> u64 {
    let pages = std::fs::read_to_string(format!("/proc/{pid}/statm")).unwrap();
    pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() / 256
}
