//! A node that cannot serve closes the connections of the clients that it refuses, so that a retry
//! reaches another node behind a TCP load balancer.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use conclave_client::{Client, ClientConfig};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::v1::kms_client::KmsClient;
use conclave_proto::v1::{AwsRequest, GenerateRandomRequest};
use http::{Request, StatusCode};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use crate::harness::tls::{Ca, Certificate, HTTP_1, HTTP_2, LONG, channel, connect};
use crate::harness::{Cluster, run};

const RANDOM: &str = r#"{"NumberOfBytes":1}"#;
/// A request for random bytes. The signature is well-formed, and names an unknown access key.
const HEADERS: [(&str, &str); 4] = [
    ("host", "127.0.0.1"),
    ("x-amz-target", "TrentService.GenerateRandom"),
    ("x-amz-date", "20260101T000000Z"),
    (
        "authorization",
        "AWS4-HMAC-SHA256 Credential=AKIAUNKNOWN/20260101/local/kms/aws4_request, \
         SignedHeaders=host;x-amz-date;x-amz-target, Signature=00",
    ),
];

/// A listener of a node, and the credentials for the listener.
struct Target {
    address: String,
    certificate: Option<Certificate>,
    ca: Ca,
}

impl Target {
    fn api(cluster: &Cluster, id: &str) -> Self {
        let certificate = Some(Certificate::load(&cluster.pki(), "dev"));
        Self { address: cluster.node(id).api.clone(), certificate, ca: Ca::of(&cluster.pki()) }
    }

    fn only_sigv4(cluster: &Cluster) -> Self {
        let address = cluster.env()["CONCLAVE_SIGV4_ENDPOINTS"].replace("https://", "");
        Self { address, certificate: None, ca: Ca::of(&cluster.pki()) }
    }

    async fn connect(&self, protocol: &[u8]) -> TlsStream<TcpStream> {
        connect(&self.address, self.certificate.as_ref(), &self.ca, protocol).await.unwrap()
    }

    async fn assert_closes_http_1(&self, stream: &mut BufReader<TlsStream<TcpStream>>) {
        let head = call_http_1(stream, "POST /").await;
        assert!(head.contains(" 503 ") && head.contains("Connection: close"), "{head}");
        let end = timeout(LONG, stream.read(&mut [0])).await.expect("the connection closes");
        assert_eq!(end.unwrap_or(0), 0);
    }

    async fn assert_closes_http_2(&self) {
        let (client, connection) = h2::client::handshake(self.connect(HTTP_2).await).await.unwrap();
        let connection = tokio::spawn(connection);
        let mut client = client.ready().await.unwrap();
        let mut request = Request::post("https://127.0.0.1/");
        for (name, value) in HEADERS {
            request = request.header(name, value);
        }
        let (response, mut body) = client.send_request(request.body(()).unwrap(), false).unwrap();
        body.send_data(Bytes::from_static(RANDOM.as_bytes()), true).unwrap();
        assert_eq!(response.await.unwrap().status(), StatusCode::SERVICE_UNAVAILABLE);
        // `client` is alive, so only the node can end the connection.
        let _ = timeout(LONG, connection).await.expect("the connection closes");
    }
}

/// Sends a request, reads the whole response, and returns its head.
async fn call_http_1(stream: &mut BufReader<TlsStream<TcpStream>>, start: &str) -> String {
    let headers = HEADERS.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
    let body = if start.starts_with("POST") { RANDOM } else { "" };
    let request =
        format!("{start} HTTP/1.1\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "closed after {head:?}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();
    stream.read_exact(&mut vec![0; length.parse().unwrap()]).await.unwrap();
    head
}

/// A TCP load balancer that gives its first connection to `first`, and all others to `later`.
async fn balance(first: &str, later: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (mut next, later) = (first.to_owned(), later.to_owned());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut node = TcpStream::connect(&next).await.unwrap();
            next.clone_from(&later);
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut node).await });
        }
    });
    address
}

#[test]
fn a_sealed_node_closes_connections_on_both_listeners() {
    let cluster = Cluster::start_with(1, &["--sigv4"]);
    let targets = [Target::api(&cluster, "n1"), Target::only_sigv4(&cluster)];
    Runtime::new().unwrap().block_on(async {
        let mut streams = Vec::new();
        for target in &targets {
            let mut stream = BufReader::new(target.connect(HTTP_1).await);
            let head = call_http_1(&mut stream, "POST /").await;
            assert!(head.contains(if target.certificate.is_some() { " 200 " } else { " 400 " }));
            assert!(!head.contains("Connection: close"), "a ready node keeps it: {head}");
            streams.push(stream);
        }
        run(cluster.cli().args(["operator", "seal"]));

        // A health check means this node, so its connection stays.
        let head = call_http_1(&mut streams[0], "GET /readyz").await;
        assert!(head.contains(" 503 ") && !head.contains("Connection: close"), "{head}");
        for (target, stream) in targets.iter().zip(&mut streams) {
            target.assert_closes_http_1(stream).await;
        }
        // The SigV4 listener offers no HTTP/2.
        targets[0].assert_closes_http_2().await;
    });
    cluster.unseal("n1");
}

#[test]
fn grpc_clients_behind_a_load_balancer_leave_a_drained_node() {
    let cluster = Cluster::start(3);
    let drained = cluster.follower();
    let serving = cluster.nodes.iter().find(|node| node.id != drained).unwrap();
    run(cluster.cli().args(["node", "drain", &drained]));
    let (first, later) = (&cluster.node(&drained).api, &serving.api);
    Runtime::new().unwrap().block_on(async {
        // A plain gRPC client, with retries of its own.
        let (certificate, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
        let mut plain = KmsClient::new(channel(&balance(first, later).await, &certificate, &ca));
        let request = GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() };
        let refusal = plain.generate_random(request.clone()).await.unwrap_err();
        assert!(refusal.message().contains("drained"), "{refusal}");
        let retries = async {
            while plain.generate_random(request.clone()).await.is_err() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(LONG, retries).await.expect("a retry reaches the other node");

        // The call of `conclave agent`, whose only endpoint is the load balancer.
        let file = |name| cluster.pki().join(name);
        let files = TlsFiles { ca: file("ca.pem"), cert: file("dev.pem"), key: file("dev.key") };
        let tls = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).unwrap();
        let endpoints = vec![balance(first, later).await.parse().unwrap()];
        let agent = Client::new(ClientConfig { endpoints, domain: None, tls, timeout: LONG });
        let target = "TrentService.GenerateRandom".to_owned();
        let request = AwsRequest { target, body: RANDOM.into(), ..AwsRequest::default() };
        agent.unwrap().call_aws(request).await.unwrap();
    });
    run(cluster.cli_at(&drained).args(["node", "undrain", &drained]));
}
