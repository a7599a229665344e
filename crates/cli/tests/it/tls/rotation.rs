//! Reloading certificates, keys and CAs under load. Valid files must load without a failed request,
//! and invalid files must be refused.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::harness::tls::{Ca, Certificate, HTTP_1, HTTP_2, Metrics, connect, refused};
use crate::harness::workers::{Worker, Workers};
use crate::harness::{Cluster, LONG, NodeInfo, conclave, json, run, wait_for};
use conclave_client::{Client, ClientConfig};
use conclave_pki::{Identity, IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::v1::{CreateKeyRequest, DecryptRequest, EncryptRequest};
use parking_lot::Mutex;
use serde_json::Value;

/// Clients that call without a pause.
const CLIENTS: usize = 4;
/// Round trips on one connection before a client connects anew.
const ROUNDS_PER_CONNECTION: usize = 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: sustained load"]
async fn certificates_and_ca_are_replaced_under_load_without_a_failed_request() {
    let mut cluster = Cluster::start(3);
    let first = cluster.pki();
    let load = Load::start(&cluster, TlsPaths::of(&first, "dev"));
    load.workers.wait_for_more(50);

    // New certificates and keys from the same CA.
    for node in &cluster.nodes {
        let before = served_serial(&node.api, &first).await;
        renew(node, &first, &cluster.dir.path().join("renewed").join(&node.id));
        until(node, &first, "conclave_tls_files_replaced_total", 1).await;
        assert_ne!(served_serial(&node.api, &first).await, before);
        load.workers.wait_for_more(20);
    }

    // Rotate the CA: trust both CAs, reissue all certificates, then trust only the new CA.
    let second = cluster.dir.path().join("pki-2");
    run(conclave().args(["pki", "init", "--cluster", "dev", "--dir"]).arg(&second));
    let both = cluster.dir.path().join("both.pem");
    bundle(&[&first, &second], &both);
    for node in &cluster.nodes {
        replace(&node_dir(node).join("ca.pem"), &fs::read(&both).unwrap(), 0o644);
        send_sighup(&cluster, node);
        until(node, &first, "conclave_tls_files_replaced_total", 2).await;
    }
    let old = TlsPaths::of(&first, "dev");
    load.use_tls(TlsPaths { ca: both.clone(), ..old });
    load.workers.wait_for_more(50);
    assert_eq!(counted(&cluster.nodes[0], &first, "conclave_trusted_ca_certificates").await, 2);

    issue_client(&second, "dev");
    issue_client(&second, "auditor");
    for node in &cluster.nodes {
        renew(node, &second, &cluster.dir.path().join("issued-2").join(&node.id));
        send_sighup(&cluster, node);
        until_trusting(node, &both, &second, "conclave_tls_files_replaced_total", 3).await;
        load.workers.wait_for_more(20);
    }
    load.use_tls(TlsPaths { ca: both.clone(), ..TlsPaths::of(&second, "dev") });
    load.workers.wait_for_more(50);

    let new_ca = fs::read(second.join("ca.pem")).unwrap();
    for node in &cluster.nodes {
        replace(&node_dir(node).join("ca.pem"), &new_ca, 0o644);
        send_sighup(&cluster, node);
        until_trusting(node, &second, &second, "conclave_tls_files_replaced_total", 4).await;
        load.workers.wait_for_more(20);
    }
    load.use_tls(TlsPaths::of(&second, "dev"));
    load.workers.wait_for_more(200);

    // The old CA is no longer accepted, and connections with old certificates are closed.
    let (old_ca, new_ca) = (Ca::of(&first), Ca::of(&second));
    for node in &cluster.nodes {
        let stale = Certificate::load(&first, "dev");
        refused(&node.api, Some(&stale), &new_ca, "the old CA's", HTTP_1).await;
        let forged = old_ca.issue("spiffe://dev/node/n1");
        refused(&node.peer, Some(&forged), &new_ca, "its node", HTTP_2).await;
        until(node, &second, "conclave_peer_connections_certificate_expired_total", 1).await;
    }
    let finished = load.workers.stop();
    let reconnected: u64 = finished.results.iter().sum();
    println!("{} requests, {reconnected} clients connected anew, none failed", finished.done);

    // All nodes are still open and reach each other.
    let mut status = cluster.cli();
    status
        .env("CONCLAVE_CA_CERT", second.join("ca.pem"))
        .env("CONCLAVE_CLIENT_CERT", second.join("dev.pem"))
        .env("CONCLAVE_CLIENT_KEY", second.join("dev.key"));
    let status = json(status.args(["--output", "json", "status"])).unwrap();
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        assert_eq!(node["state"], "open", "{node}");
        for end in ["certificate_not_after", "ca_not_after"] {
            assert!(node[end].as_str().unwrap().ends_with('Z'), "{node}");
        }
        assert!(node["certificate_not_after"].as_str() < node["ca_not_after"].as_str());
    }

    let files = [("CA_CERT", "ca.pem"), ("CLIENT_CERT", "dev.pem"), ("CLIENT_KEY", "dev.key")];
    cluster.extend_env(
        files.map(|(name, file)| {
            (format!("CONCLAVE_{name}"), second.join(file).display().to_string())
        }),
    );
    cluster.kill("n1");
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_files_are_refused_and_the_old_files_stay_in_use() {
    let mut cluster = Cluster::start(1);
    let (node, pki) = (cluster.nodes[0].clone(), cluster.pki());
    let at = node_dir(&node);
    let good = ["ca.pem", "node.pem", "node.key"].map(|name| fs::read(at.join(name)).unwrap());
    let serial = served_serial(&node.api, &pki).await;
    let put = |[ca, cert, key]: [&[u8]; 3]| {
        replace(&at.join("ca.pem"), ca, 0o644);
        replace(&at.join("node.pem"), cert, 0o644);
        replace(&at.join("node.key"), key, 0o600);
    };
    let good = || [good[0].as_slice(), &good[1], &good[2]];

    let ca = Ca::of(&pki);
    let day = Duration::from_secs(86_400);
    let now = SystemTime::now();
    let n1 = "spiffe://dev/node/n1";
    let elsewhere = Ca::new("dev");
    let other = ca.issue("spiffe://dev/node/n2");
    let fresh = ca.issue_for(n1, now - 9 * day, now + day);
    let client = ca.issue("spiffe://dev/client/n1");
    let (past, future) =
        (ca.issue_for(n1, now - 2 * day, now - day), ca.issue_for(n1, now + day, now + 2 * day));
    let foreign = elsewhere.issue(n1);
    let pem = |certificate: &Certificate| {
        [certificate.cert_pem.clone().into_bytes(), certificate.key_pem.clone().into_bytes()]
    };
    let mut bad: Vec<(&str, [Vec<u8>; 3], &str)> = Vec::new();
    for (what, certificate, words) in [
        ("another node's", &other, "this is"),
        ("a client's", &client, "is a client cert"),
        ("expired", &past, "expired on"),
        ("not yet valid", &future, "valid only from"),
        ("another CA's", &foreign, "does not verify"),
    ] {
        let [cert, key] = pem(certificate);
        bad.push((what, [good()[0].to_vec(), cert, key], words));
    }
    let [cert, _] = pem(&fresh);
    bad.push(("another key", [good()[0].to_vec(), cert, good()[2].to_vec()], "does not match"));
    let [_, cert, key] = good();
    let new_ca = elsewhere.cert_pem.clone().into_bytes();
    bad.push(("a CA too early", [new_ca, cert.into(), key.into()], "does not verify"));
    bad.push(("half a file", [good()[0].into(), cert[..200].into(), key.into()], "no intact PEM"));

    for (number, (what, set, words)) in bad.iter().enumerate() {
        put([&set[0], &set[1], &set[2]]);
        send_sighup(&cluster, &node);
        until(&node, &pki, "conclave_tls_files_refused_total", number as u64 + 1).await;
        assert_eq!(served_serial(&node.api, &pki).await, serial, "{what}");
        let log = cluster.log_of(&node.id);
        let line = log.lines().rfind(|line| line.contains("TLS files refused")).unwrap();
        assert!(line.contains("WARN") && line.contains(words), "{what}: {line}");
        // Restore the valid files, so the cases do not mix.
        put(good());
    }
    assert_eq!(counted(&node, &pki, "conclave_tls_files_replaced_total").await, 0);
    // Without SIGHUP, invalid files are reported only once. A briefly missing file does not stop
    // the node.
    fs::remove_file(at.join("node.key")).unwrap();
    until(&node, &pki, "conclave_tls_files_refused_total", bad.len() as u64 + 1).await;
    put(good());
    let [cert, key] = pem(&fresh);
    put([good()[0], &cert, &key]);
    until(&node, &pki, "conclave_tls_files_replaced_total", 1).await;
    assert_ne!(served_serial(&node.api, &pki).await, serial);
    assert_eq!(
        counted(&node, &pki, "conclave_tls_files_refused_total").await,
        bad.len() as u64 + 1
    );
    let log = cluster.log_of(&node.id);
    assert!(log.contains("expires in less than"), "the last of ten days is warned of");

    let reloaded = served_serial(&node.api, &pki).await;
    cluster.kill(&node.id);
    cluster.restart(&node.id);
    assert_eq!(served_serial(&node.api, &pki).await, reloaded);
}

fn node_dir(node: &NodeInfo) -> PathBuf {
    node.config.parent().unwrap().to_owned()
}

/// Replaces a file atomically, as an operator should.
fn replace(path: &Path, bytes: &[u8], mode: u32) {
    let new = path.with_extension("new");
    fs::write(&new, bytes).unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(mode)).unwrap();
    fs::rename(new, path).unwrap();
}

/// Reissues and installs a node's certificate.
fn renew(node: &NodeInfo, pki: &Path, out: &Path) {
    fs::create_dir_all(out.parent().unwrap()).unwrap();
    run(conclave()
        .args(["pki", "issue", "node", &node.id, "--host", "127.0.0.1", "--days", "20"])
        .args(["--region", "local", "--dir"])
        .arg(pki)
        .arg("--out")
        .arg(out));
    for (suffix, mode) in [("pem", 0o644), ("key", 0o600)] {
        let issued = fs::read(out.join(&node.id).with_extension(suffix)).unwrap();
        replace(&node_dir(node).join("node").with_extension(suffix), &issued, mode);
    }
}

fn issue_client(pki: &Path, name: &str) {
    run(conclave().args(["pki", "issue", "client", name, "--days", "20", "--dir"]).arg(pki));
}

fn bundle(pkis: &[&Path], out: &Path) {
    let mut command = conclave();
    command.args(["--output", "json", "pki", "bundle"]);
    pkis.iter().for_each(|pki| {
        command.arg("--in").arg(pki.join("ca.pem"));
    });
    let created: Value = json(command.arg("--out").arg(out)).unwrap();
    assert_eq!(created["certificates"].as_array().unwrap().len(), pkis.len());
}

/// Makes the node reload its TLS files now.
fn send_sighup(cluster: &Cluster, node: &NodeInfo) {
    let pid = cluster.node(&node.id).pid;
    assert!(Command::new("kill").args(["-HUP", &pid.to_string()]).status().unwrap().success());
}

/// The serial number of the certificate that a node shows to a new connection.
async fn served_serial(address: &str, pki: &Path) -> String {
    let auditor = Certificate::load(pki, "auditor");
    let stream = connect(address, Some(&auditor), &Ca::of(pki), HTTP_1).await.unwrap();
    let shown = stream.get_ref().1.peer_certificates().unwrap()[0].clone();
    Identity::from_der(&shown).unwrap().serial().to_owned()
}

async fn counted(node: &NodeInfo, pki: &Path, name: &str) -> u64 {
    let auditor = Certificate::load(pki, "auditor");
    Metrics::read(&node.api, &auditor, &Ca::of(pki)).await.value(name)
}

async fn until(node: &NodeInfo, pki: &Path, name: &str, value: u64) {
    let began = Instant::now();
    while counted(node, pki, name).await < value {
        assert!(began.elapsed() < LONG, "{}: no {name} of {value}", node.id);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Like [`until`], during a CA rotation. Uses a client certificate from `pki`, and trusts
/// `trusted`: a CA file or a directory with `ca.pem`.
async fn until_trusting(node: &NodeInfo, trusted: &Path, pki: &Path, name: &str, value: u64) {
    let trusted = if trusted.is_dir() { trusted.join("ca.pem") } else { trusted.to_owned() };
    let ca = Ca { cert_pem: fs::read_to_string(trusted).unwrap(), key_pem: String::new() };
    let auditor = Certificate::load(pki, "auditor");
    let began = Instant::now();
    while Metrics::read(&node.api, &auditor, &ca).await.value(name) < value {
        assert!(began.elapsed() < LONG, "{}: no {name} of {value}", node.id);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The paths of a client's TLS files.
#[derive(Clone)]
struct TlsPaths {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl TlsPaths {
    fn of(pki: &Path, name: &str) -> Self {
        Self {
            ca: pki.join("ca.pem"),
            cert: pki.join(format!("{name}.pem")),
            key: pki.join(format!("{name}.key")),
        }
    }

    fn load(&self) -> TlsMaterial {
        let files =
            TlsFiles { ca: self.ca.clone(), cert: self.cert.clone(), key: self.key.clone() };
        TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).unwrap()
    }
}

/// Clients that encrypt and decrypt until stopped. Any failure, after the client's own retries,
/// ends the test.
struct Load {
    shared: Arc<Shared>,
    workers: Workers<u64>,
}

struct Shared {
    endpoints: Vec<String>,
    tls: Mutex<Arc<TlsMaterial>>,
    /// A client that is never recreated, as in a service that runs for months.
    lasting: Client,
}

impl Load {
    fn start(cluster: &Cluster, paths: TlsPaths) -> Self {
        let endpoints: Vec<String> = cluster.nodes.iter().map(|node| node.api.clone()).collect();
        let tls = paths.load();
        let lasting = client(&endpoints, 0, &tls);
        let shared = Arc::new(Shared { endpoints, tls: Mutex::new(Arc::new(tls)), lasting });
        let workers = Workers::start(CLIENTS, |worker| call(Arc::clone(&shared), worker));
        Self { shared, workers }
    }

    /// Switches to new TLS files, and waits until no client uses the old files.
    fn use_tls(&self, paths: TlsPaths) {
        let tls = paths.load();
        self.shared.lasting.replace_tls(&tls).unwrap();
        let former =
            Arc::downgrade(&std::mem::replace(&mut *self.shared.tls.lock(), Arc::new(tls)));
        wait_for("the clients to drop the old TLS files", LONG, || {
            self.workers.assert_running();
            (former.strong_count() == 0).then_some(())
        });
    }
}

fn client(endpoints: &[String], first: usize, tls: &TlsMaterial) -> Client {
    let mut endpoints: Vec<_> = endpoints.iter().map(|it| it.parse().unwrap()).collect();
    let count = endpoints.len();
    endpoints.rotate_left(first % count);
    Client::new(ClientConfig { endpoints, domain: None, tls: tls.clone(), timeout: LONG / 2 })
        .unwrap()
}

/// Returns how often the worker has connected anew.
async fn call(shared: Arc<Shared>, worker: Worker) -> u64 {
    let created = shared.lasting.create_key(CreateKeyRequest::default()).await.unwrap();
    let key = created.value.key_metadata.unwrap().key_id;
    let mut connections = 0;
    loop {
        // The first worker keeps using the long-lived client.
        let (client, _tls) = if worker.number == 0 {
            (shared.lasting.clone(), None)
        } else {
            let first = worker.number + connections;
            connections += 1;
            let tls = Arc::clone(&shared.tls.lock());
            (client(&shared.endpoints, first, &tls), Some(tls))
        };
        for _ in 0..ROUNDS_PER_CONNECTION {
            if worker.is_stopped() {
                return connections as u64;
            }
            round_trip(&client, &key).await;
            worker.count(2);
        }
    }
}

async fn round_trip(client: &Client, key: &str) {
    let request = EncryptRequest {
        key_id: key.to_owned(),
        plaintext: b"load".to_vec(),
        ..Default::default()
    };
    let ciphertext_blob = client.encrypt(request).await.unwrap().value.ciphertext_blob;
    let request = DecryptRequest { ciphertext_blob, ..Default::default() };
    assert_eq!(client.decrypt(request).await.unwrap().value.plaintext, b"load");
}
