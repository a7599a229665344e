//! The files and the log output of a node reveal no secret.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use crate::harness::scanner::{Marker, Scanner};
use crate::harness::{Cluster, LONG, json, run, run_with_input, wait_for};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use conclave_client::{Client, ClientConfig};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::seal::OperatorShare;
use conclave_proto::v1::{EncryptRequest, Tag};
use prost::Message;
use uuid::Uuid;

/// The number of log entries between snapshots. [`CALLS`] is well above this number.
const SNAPSHOT_ENTRIES: &str = "50";
const CALLS: usize = 80;

#[test]
fn no_plaintext_in_any_file_or_log() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", SNAPSHOT_ENTRIES]);
    let mut workload = Workload::new();
    workload.admit_principal(&cluster);
    workload.create_keys(&cluster);
    workload.use_keys(&cluster, "n1");
    workload.encrypt_often(&cluster);
    workload.mark_operator_shares(&cluster);
    let first = wait_for("a snapshot at every node", LONG, || all_snapshots(&cluster));

    // Repeat after restarting every node with debug logging.
    for id in ["n1", "n2", "n3"] {
        cluster.kill(id);
        let config = cluster.node(id).config.clone();
        let mut config = OpenOptions::new().append(true).open(config).unwrap();
        config.write_all(b"\n[log]\nlevel = \"debug\"\n").unwrap();
        cluster.restart(id);
        cluster.unseal(id);
        workload.use_keys(&cluster, id);
    }
    workload.encrypt_often(&cluster);
    wait_for("a newer snapshot at every node", LONG, || {
        let now = all_snapshots(&cluster)?;
        now.is_disjoint(&first).then_some(())
    });
    // The principal's name must not leak through `operator seal` either.
    run(cluster.cli_as(&workload.principal).args(["operator", "seal"]));

    let scanner = Scanner::new(&workload.markers);
    let mut files = Vec::new();
    for node in &cluster.nodes {
        let dir = cluster.dir.path().join(&node.id);
        let log = fs::read_to_string(dir.join("log")).unwrap();
        assert!(log.contains(" DEBUG "), "{} does not log what it could", node.id);
        let (scanned, found) = scanner.scan_dir(&dir);
        assert!(
            found.is_empty(),
            "{} places, such as {:#?}",
            found.len(),
            &found[..found.len().min(20)]
        );
        files.extend(scanned);
    }
    for name in ["raft", "log", "snapshot", "audit", "index", "shares"] {
        let is_there = files.iter().any(|file| file.iter().any(|part| part == name));
        assert!(is_there, "no {name} among the files scanned: {files:?}");
    }
}

#[test]
fn the_scanner_finds_every_spelling_of_every_marker() {
    let markers = [
        Marker { what: "text", bytes: marker("marker-").into_bytes() },
        Marker { what: "bytes", bytes: (0..32).map(|n: u8| n.wrapping_mul(251)).collect() },
    ];
    let scanner = Scanner::new(&markers);
    let dir = tempfile::tempdir().unwrap();
    let inner = dir.path().join("a/b");
    fs::create_dir_all(&inner).unwrap();
    let file = inner.join("planted");
    for pattern in scanner.patterns() {
        fs::write(&file, [b"\0before", &*pattern.bytes, b"after\xff"].concat()).unwrap();
        let (_, found) = scanner.scan_dir(dir.path());
        assert!(
            found.iter().any(|found| found.contains(pattern.what)),
            "{} as {} was not found",
            pattern.what,
            pattern.encoding
        );
    }
    // The marker inside a longer Base64 text, at every alignment.
    for before in 0..6 {
        for marker in &markers {
            let text = [&b"prefix"[..before], &marker.bytes, b"suffix"].concat();
            fs::write(&file, STANDARD.encode(&text)).unwrap();
            assert!(!scanner.scan_dir(dir.path()).1.is_empty(), "{} bytes before", before);
        }
    }
    fs::write(&file, b"nothing of interest").unwrap();
    assert!(scanner.scan_dir(dir.path()).1.is_empty());
    fs::write(inner.join(std::str::from_utf8(&markers[0].bytes).unwrap()), b"").unwrap();
    assert!(!scanner.scan_dir(dir.path()).1.is_empty(), "in the name of a file");
}

/// A workload that collects every secret it creates, for the search.
struct Workload {
    markers: Vec<Marker>,
    principal: String,
    plaintext: String,
    context: (String, String),
    alias: String,
    key: String,
}

impl Workload {
    fn new() -> Self {
        Self {
            markers: Vec::new(),
            principal: marker("principal-"),
            plaintext: marker("plaintext-"),
            context: (marker("context-name-"), marker("context-value-")),
            alias: marker("alias/a-"),
            key: String::new(),
        }
    }

    fn must_not_show(&mut self, what: &'static str, bytes: impl Into<Vec<u8>>) {
        self.markers.push(Marker { what, bytes: bytes.into() });
    }

    /// Creates a principal with every role, for all further requests.
    fn admit_principal(&mut self, cluster: &Cluster) {
        let pki = cluster.pki();
        let name = self.principal.clone();
        run(cluster
            .cli()
            .args(["pki", "issue", "client", &name, "--days", "2", "--dir"])
            .arg(&pki));
        let roles = ["operator", "key-administrator", "key-user", "auditor"];
        let roles = roles.iter().flat_map(|role| ["--role", role]);
        run(cluster.cli().args(["principal", "create", &name]).args(roles));
        run(cluster.cli_as(&name).args(["principal", "list"]));
        self.must_not_show("principal", name);
    }

    fn create_keys(&mut self, cluster: &Cluster) {
        let (tag, value) = (marker("tag-key-"), marker("tag-value-"));
        let description = marker("description-");
        let created = json(cluster.cli_as(&self.principal).args([
            "--output",
            "json",
            "key",
            "create",
            "--alias",
            &self.alias,
            "--description",
            &description,
            "--tag",
            &format!("{tag}={value}"),
        ]))
        .unwrap();
        self.key = created["key_id"].as_str().unwrap().to_owned();
        run(cluster.cli_as(&self.principal).args(["key", "rotate", &self.alias]));
        run(cluster.cli_as(&self.principal).args(["key", "disable", &self.alias]));
        run(cluster.cli_as(&self.principal).args(["key", "enable", &self.alias]));
        for (what, text) in [
            ("alias", self.alias.strip_prefix("alias/").unwrap().to_owned()),
            ("description", description),
            ("tag key", tag),
            ("tag value", value),
            ("plaintext", self.plaintext.clone()),
            ("context name", self.context.0.clone()),
            ("context value", self.context.1.clone()),
        ] {
            self.must_not_show(what, text);
        }
    }

    /// Sends node `at` every kind of request that carries a secret, including requests that fail.
    fn use_keys(&mut self, cluster: &Cluster, at: &str) {
        let endpoint = format!("https://{}", cluster.node(at).api);
        let cli = || {
            let mut command = cluster.cli_as(&self.principal);
            command.env("CONCLAVE_ENDPOINTS", &endpoint).args(["--output", "json"]);
            command
        };
        let context = format!("{}={}", self.context.0, self.context.1);
        let ciphertext = cluster.dir.path().join("ciphertext");
        let mut encrypt = cli();
        encrypt.args(["encrypt", "--key", &self.alias, "--context", &context, "--out"]);
        let done = run_with_input(encrypt.arg(&ciphertext), self.plaintext.as_bytes());
        assert!(done.status.success(), "{done:?}");

        let decrypted =
            json(cli().args(["decrypt", "--context", &context, "--in"]).arg(&ciphertext)).unwrap();
        let decrypted = STANDARD.decode(decrypted["plaintext"].as_str().unwrap()).unwrap();
        assert_eq!(decrypted, self.plaintext.as_bytes());
        run(cli()
            .args(["re-encrypt", "--to", &self.key, "--context", &context])
            .args(["--to-context", &context, "--in"])
            .arg(&ciphertext));
        let wrong = cli().args(["decrypt", "--in"]).arg(&ciphertext).output().unwrap();
        assert_eq!(wrong.status.code(), Some(1), "{wrong:?}");
        let mut wrong = cli();
        wrong.args([
            "encrypt",
            "--context",
            &context,
            "--key",
            &format!("alias/{}", self.plaintext),
        ]);
        let wrong = run_with_input(&mut wrong, self.plaintext.as_bytes());
        assert_eq!(wrong.status.code(), Some(1), "{wrong:?}");

        let data_key =
            json(cli().args(["data-key", "--key", &self.alias, "--context", &context])).unwrap();
        let random = json(cli().args(["random", "--bytes", "32"])).unwrap();
        let data_key = STANDARD.decode(data_key["plaintext"].as_str().unwrap()).unwrap();
        let random = hex::decode(random["random"].as_str().unwrap()).unwrap();
        self.must_not_show("data key", data_key);
        self.must_not_show("random bytes", random);
    }

    /// Writes enough entries for a snapshot. Every request has the plaintext, alias and context.
    fn encrypt_often(&self, cluster: &Cluster) {
        let request = EncryptRequest {
            key_id: self.alias.clone(),
            plaintext: self.plaintext.clone().into_bytes(),
            encryption_context: [self.context.clone()].into(),
            ..Default::default()
        };
        let make = conclave_proto::v1::CreateKeyRequest {
            description: self.plaintext.clone(),
            tags: vec![Tag { tag_key: self.context.0.clone(), tag_value: self.plaintext.clone() }],
            ..Default::default()
        };
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = client(cluster, &self.principal);
            for _ in 0..CALLS {
                client.encrypt(request.clone()).await.unwrap();
            }
            client.create_key(make).await.unwrap();
        });
    }

    /// Adds the operator shares to the markers, both as text and decoded.
    fn mark_operator_shares(&mut self, cluster: &Cluster) {
        for number in 1..=5 {
            let text = fs::read_to_string(cluster.share_file(number)).unwrap().trim().to_owned();
            let encoded = text.split(':').nth(1).unwrap();
            let decoded = URL_SAFE_NO_PAD.decode(encoded).unwrap();
            let share = OperatorShare::decode(decoded.as_slice()).unwrap().share;
            assert_eq!(share.len(), 32);
            self.must_not_show("operator share", share);
            self.must_not_show("operator share's text", text);
        }
    }
}

/// A unique string that is valid in every kind of name.
fn marker(prefix: &str) -> String {
    format!("{prefix}{}", Uuid::new_v4().simple())
}

fn client(cluster: &Cluster, principal: &str) -> Client {
    let pki = cluster.pki();
    let files = TlsFiles {
        ca: pki.join("ca.pem"),
        cert: pki.join(format!("{principal}.pem")),
        key: pki.join(format!("{principal}.key")),
    };
    let tls =
        TlsMaterial::load(&files, &[IdentityKind::Client], std::time::SystemTime::now()).unwrap();
    let endpoints =
        cluster.nodes.iter().map(|node| format!("https://{}", node.api).parse().unwrap()).collect();
    Client::new(ClientConfig { endpoints, domain: None, tls, timeout: Duration::from_secs(30) })
        .unwrap()
}

/// The snapshot files of all nodes, if every node has one.
fn all_snapshots(cluster: &Cluster) -> Option<BTreeSet<PathBuf>> {
    let mut all = BTreeSet::new();
    for node in &cluster.nodes {
        let domains = fs::read_dir(node.data_dir.join("domains")).ok()?;
        let before = all.len();
        for domain in domains {
            let files = fs::read_dir(domain.ok()?.path().join("snapshot")).ok()?;
            all.extend(files.filter_map(|file| Some(file.ok()?.path())));
        }
        if all.len() == before {
            return None;
        }
    }
    Some(all)
}
