//! The PROXY protocol and the grace of a drain. The tests play the balancer from a loopback address.
//! `scripts/checks/load-balancer` uses a real HAProxy.

use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use crate::harness::tls::{Ca, Certificate, Metrics, get, handshake, tcp_from, tls};
use crate::harness::{Cluster, LONG, conclave, json, run, wait_for};

/// The last byte of the source addresses.
const BALANCER: u8 = 5;
const UNLISTED: u8 = 6;
const LISTED: &str = "proxy_protocol_from = ['127.0.0.5', '127.0.1.0/24']";
const V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
/// From 198.51.100.7:4711.
const V2_CLIENT: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc6\x33\x64\x07\x7f\0\0\x01\x12\x67\0\x01";

fn v1(client: &str) -> Vec<u8> {
    format!("PROXY TCP4 {client} 127.0.0.1 4711 7400\r\n").into_bytes()
}

/// Restarts a node with more settings.
fn configure(cluster: &mut Cluster, id: &str, settings: &str) {
    cluster.terminate(id);
    let path = &cluster.node(id).config;
    let text = std::fs::read_to_string(path).unwrap();
    std::fs::write(path, format!("{settings}\n{text}")).unwrap();
    cluster.restart(id);
    cluster.unseal(id);
}

fn sigv4_address(cluster: &Cluster) -> String {
    cluster.env()["CONCLAVE_SIGV4_ENDPOINTS"].replace("https://", "")
}

/// An HTTP/1.1 connection.
struct Session(BufReader<TlsStream<TcpStream>>);

impl Session {
    /// Sends `header` from 127.0.0.`host`, and runs the handshake. `None` if the node refuses.
    async fn open(
        cluster: &Cluster,
        address: &str,
        host: u8,
        header: &[u8],
        principal: &str,
    ) -> Option<Self> {
        let mut stream = tcp_from(host, address).await.unwrap();
        stream.write_all(header).await.ok()?;
        Self::over(cluster, stream, principal).await
    }

    async fn over(cluster: &Cluster, stream: TcpStream, principal: &str) -> Option<Self> {
        let certificate = Certificate::load(&cluster.pki(), principal);
        let config = tls(Some(&certificate), &Ca::of(&cluster.pki()), b"http/1.1");
        Some(Self(BufReader::new(handshake(stream, config).await.ok()?)))
    }

    /// Calls the AWS API, and returns the whole response.
    async fn call(&mut self, action: &str, body: &Value) -> String {
        let body = body.to_string();
        let request = format!(
            "POST / HTTP/1.1\r\nhost: x\r\nx-amz-target: TrentService.{action}\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.send(&request).await
    }

    async fn random(&mut self) -> String {
        self.call("GenerateRandom", &json!({ "NumberOfBytes": 1 })).await
    }

    async fn send(&mut self, request: &str) -> String {
        self.0.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = timeout(LONG, self.0.read_line(&mut head)).await.unwrap();
            assert_ne!(read.unwrap(), 0, "the connection has ended after {head:?}");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        self.0.read_exact(&mut body).await.unwrap();
        head + &String::from_utf8_lossy(&body)
    }
}

async fn assert_closes(stream: &mut (impl AsyncReadExt + Unpin)) {
    let read = timeout(LONG, stream.read(&mut [0])).await.expect("the node closes the connection");
    assert_eq!(read.unwrap_or(0), 0);
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}

fn entries(cluster: &Cluster, action: &str) -> Vec<Value> {
    let mut list = cluster.cli_as("auditor");
    let found = json(list.args(["--output", "json", "audit", "list", "--action", action])).unwrap();
    found["entries"].as_array().unwrap().clone()
}

/// The outcome, the source address and the balancer's IP address of each entry, sorted.
fn addresses(cluster: &Cluster, action: &str) -> Vec<String> {
    let describe = |entry: &Value| {
        let mut parameters = entry["parameters"].as_array().unwrap().iter();
        let proxy = parameters.find(|pair| pair["name"] == "ProxyAddress");
        let proxy = proxy.map_or("-", |pair| pair["value"].as_str().unwrap());
        let [outcome, source] = ["outcome", "source_address"].map(|it| entry[it].as_str().unwrap());
        let source =
            if source.starts_with("127.") { source.split(':').next().unwrap() } else { source };
        format!("{outcome} {source} {}", proxy.split(':').next().unwrap())
    };
    let mut all: Vec<String> = entries(cluster, action).iter().map(describe).collect();
    all.sort();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_and_the_audit_log_see_the_client_behind_a_balancer() {
    let mut cluster = Cluster::start(1);
    configure(&mut cluster, "n1", LISTED);
    let api = cluster.node("n1").api.clone();
    let open = async |host, header: &[u8], principal| {
        Session::open(&cluster, &api, host, header, principal).await.unwrap()
    };
    let policy = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" },
        { "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
          "Condition": { "NotIpAddress": { "aws:SourceIp": "198.51.100.0/24" } } },
    ]});
    let mut client = open(BALANCER, V2_CLIENT, "dev").await;
    let created = client.call("CreateKey", &json!({ "Policy": policy.to_string() })).await;
    assert_has(&created, "200 OK");
    let body = |response: &str| -> Value {
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    let key_id = body(&created)["KeyMetadata"]["KeyId"].clone();
    let encrypt = json!({ "KeyId": key_id, "Plaintext": "aGk=" });
    let encrypted = client.call("Encrypt", &encrypt).await;
    assert_has(&encrypted, "200 OK");

    // The network may split a header.
    let mut stream = tcp_from(BALANCER, &api).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for part in v1("198.51.100.8").chunks(5) {
        stream.write_all(part).await.unwrap();
        sleep(Duration::from_millis(5)).await;
    }
    let mut split = Session::over(&cluster, stream, "dev").await.unwrap();
    assert_has(&split.call("Encrypt", &encrypt).await, "200 OK");
    let missing = json!({ "KeyId": "alias/missing", "Plaintext": "aGk=" });
    assert_has(&split.call("Encrypt", &missing).await, "NotFoundException");
    for (host, header) in [(BALANCER, &v1("192.0.2.1")[..]), (BALANCER, V2_LOCAL), (UNLISTED, &[])]
    {
        let response = open(host, header, "dev").await.call("Encrypt", &encrypt).await;
        assert_has(&response, "AccessDeniedException");
    }
    assert_eq!(
        addresses(&cluster, "Encrypt"),
        [
            "denied 127.0.0.5 -",
            "denied 127.0.0.6 -",
            "denied 192.0.2.1:4711 127.0.0.5",
            "refused 198.51.100.8:4711 127.0.0.5",
            "success 198.51.100.7:4711 127.0.0.5",
            "success 198.51.100.8:4711 127.0.0.5",
        ]
    );

    // The entry with the most parameters has room for the balancer's address.
    let alias = json!({ "AliasName": "alias/a", "TargetKeyId": key_id });
    assert_has(&client.call("CreateAlias", &alias).await, "200 OK");
    let context: Map<_, _> = (0..250).map(|number| (number.to_string(), json!(""))).collect();
    let largest = json!({
        "CiphertextBlob": body(&encrypted)["CiphertextBlob"], "DryRun": true,
        "SourceKeyId": "alias/a", "DestinationKeyId": "alias/a",
        "DestinationEncryptionContext": context,
    });
    assert_has(&client.call("ReEncrypt", &largest).await, "DryRunOperationException");
    assert_has(&addresses(&cluster, "ReEncrypt").concat(), "198.51.100.7:4711 127.0.0.5");

    // A certificate that fails in the handshake is audited outside a decision.
    let (ca, now) = (Ca::of(&cluster.pki()), std::time::SystemTime::now());
    let expired = ca.issue_for("spiffe://dev/client/late", now - 100 * LONG, now - 50 * LONG);
    let mut stream = tcp_from(BALANCER, &api).await.unwrap();
    stream.write_all(V2_CLIENT).await.unwrap();
    let _refused = handshake(stream, tls(Some(&expired), &ca, b"http/1.1")).await;
    let found = wait_for("the entry", LONG, || addresses(&cluster, "RejectCertificate").pop());
    assert_eq!(found, "refused 198.51.100.7:4711 127.0.0.5");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_listed_address_sends_a_header_and_never_to_the_peer_port() {
    let mut cluster = Cluster::start_with(1, &["--sigv4"]);
    configure(&mut cluster, "n1", LISTED);
    let (node, sigv4) = (cluster.node("n1"), sigv4_address(&cluster));
    let opens = async |address: &str, host, header: &[u8]| {
        Session::open(&cluster, address, host, header, "dev").await.is_some()
    };
    let client = v1("192.0.2.1");
    for address in [&node.api, &sigv4] {
        for header in [&client[..], V2_CLIENT, V2_LOCAL, b"PROXY UNKNOWN\r\n"] {
            assert!(opens(address, BALANCER, header).await);
            assert!(!opens(address, UNLISTED, header).await);
        }
        assert!(opens(address, UNLISTED, &[]).await);
        assert!(!opens(address, BALANCER, &[]).await);
        assert!(!opens(address, BALANCER, &v1("192.0.2.256")).await);
        // A client behind the balancer cannot name another address with a second header.
        assert!(!opens(address, BALANCER, &[V2_CLIENT, &client].concat()).await);
    }
    for host in [BALANCER, UNLISTED] {
        assert!(!opens(&node.peer, host, &client).await);
        assert!(!opens(&node.peer, host, V2_CLIENT).await);
    }

    // Each port warns of a cause at once, and then only rarely.
    let log = cluster.log_of("n1");
    let count = |cause| log.matches(cause).count();
    assert!((2..8).contains(&count("not in proxy_protocol_from")), "{log}");
    assert!(count("begins without a PROXY header") >= 2, "{log}");
    assert!((1..4).contains(&count("a PROXY header on the peer port")), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limits_count_the_client_and_bound_the_wait_for_headers() {
    let mut cluster = Cluster::start(1);
    configure(&mut cluster, "n1", &format!("{LISTED}\nlimits.connections_per_address = 8"));
    let api = &cluster.node("n1").api;
    let open = async |client| Session::open(&cluster, api, BALANCER, &v1(client), "dev").await;
    let mut sessions = Vec::new();
    for client in ["192.0.2.1", "192.0.2.2"] {
        for _ in 0..8 {
            let mut session = open(client).await.expect("the balancer's address has no limit");
            assert_has(&session.random().await, "200 OK");
            sessions.push(session);
        }
        assert!(open(client).await.is_none(), "{client} has a ninth connection");
    }

    // 512 connections may wait for their header, and a direct client is served meanwhile.
    let mut silent = Vec::new();
    for _ in 0..600 {
        silent.push(tcp_from(BALANCER, api).await.unwrap());
    }
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    let metrics = Metrics::read(api, &own, &ca).await;
    assert!(metrics.value("conclave_api_connections_rejected_total") > 2);
    for stream in &mut silent {
        assert_closes(stream).await;
    }
    assert_has(&cluster.log_of("n1"), "no whole PROXY header arrived within 5s");
    assert_has(&open("192.0.2.3").await.unwrap().random().await, "200 OK");
}

/// The status code of a health check.
async fn health(cluster: &Cluster, id: &str, path: &str) -> String {
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    let response = get(&cluster.node(id).api, Some(&own), &ca, path).await.unwrap();
    response.split(' ').nth(1).unwrap().to_owned()
}

async fn wait_for_health(cluster: &Cluster, id: &str, code: &str) {
    let poll = async {
        while health(cluster, id, "/readyz?drained=404").await != code {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LONG, poll).await.unwrap_or_else(|_| panic!("{id} never answers {code}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits"]
async fn a_node_in_its_grace_is_not_ready_but_serves_and_can_be_undrained() {
    let mut cluster = Cluster::start(3);
    let id = &cluster.follower();
    configure(&mut cluster, id, "drain.grace = '20s'");
    let api = cluster.node(id).api.clone();
    let open = async || Session::open(&cluster, &api, UNLISTED, &[], "dev").await.unwrap();
    let assert_serves_and_closes = async |mut session: Session| {
        let response = session.random().await;
        assert_has(&response, "200 OK");
        assert_has(&response, "Connection: close");
        assert_closes(&mut session.0).await;
    };
    wait_for_health(&cluster, id, "200").await;
    assert_eq!(health(&cluster, id, "/readyz?drained=410").await, "400");
    let mut busy = open().await;
    assert!(!busy.random().await.contains("Connection: close"));

    let mut drain = cluster.cli_at(id);
    drain.args(["node", "drain", id]);
    let drain = std::thread::spawn(move || drain.output().unwrap());
    wait_for_health(&cluster, id, "404").await;
    assert_eq!(health(&cluster, id, "/readyz").await, "503");
    assert_serves_and_closes(busy).await;
    run(cluster.cli().args(["node", "undrain", id]));
    let drain = drain.join().unwrap();
    assert_has(&String::from_utf8_lossy(&drain.stderr), "a newer drain or undrain");
    wait_for_health(&cluster, id, "200").await;

    let pid = cluster.pid(id).to_string();
    run(std::process::Command::new("kill").args(["-TERM", &pid]));
    wait_for_health(&cluster, id, "404").await;
    assert_serves_and_closes(open().await).await;
    // A second signal ends the grace.
    cluster.terminate(id);
    assert_has(&cluster.log_of(id), "second signal");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_the_grace_closes_idle_connections() {
    let mut cluster = Cluster::start(3);
    let id = &cluster.follower();
    configure(&mut cluster, id, &format!("{LISTED}\ndrain.grace = '200ms'"));
    wait_for_health(&cluster, id, "200").await;
    let api = cluster.node(id).api.clone();
    let open = async || Session::open(&cluster, &api, BALANCER, V2_CLIENT, "dev").await.unwrap();
    let mut idle = open().await;
    assert_has(&idle.random().await, "200 OK");
    // The command's own connection survives.
    run(cluster.cli_at(id).args(["node", "drain", id]));
    assert_closes(&mut idle.0).await;
    assert_has(&open().await.random().await, "this node is drained");
    assert_eq!(health(&cluster, id, "/readyz?drained=404").await, "404");

    // Only a drain gives 404.
    run(cluster.cli_at(id).args(["node", "undrain", id]));
    cluster.terminate(id);
    cluster.restart(id);
    assert_eq!(health(&cluster, id, "/readyz?drained=404").await, "503");
}

#[test]
fn a_doubtful_setting_is_refused_with_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("conclave.toml");
    let many = format!("proxy_protocol_from = {:?}", ["10.0.0.5"; 65]);
    for (setting, expected) in [
        ("proxy_protocol_from = ['0.0.0.0/0']", "proxy_protocol_from = 0.0.0.0/0: is too wide"),
        ("proxy_protocol_from = ['lb.example.test']", "takes IP addresses"),
        (&many, "at most 64 entries"),
        ("drain.grace = '21s'", "drain.grace = 21s: takes a duration from 0s to 20s"),
    ] {
        let rest = "data_dir = 'data'\napi.listen = '127.0.0.1:1'\npeer.listen = '127.0.0.1:2'\n\
                    tls = { ca = 'ca.pem', cert = 'n1.pem', key = 'n1.key' }";
        std::fs::write(&path, format!("{setting}\n{rest}")).unwrap();
        let output =
            conclave().args(["server", "--check", "--config"]).arg(&path).output().unwrap();
        assert!(!output.status.success());
        assert_has(&String::from_utf8_lossy(&output.stderr), expected);
    }
}
