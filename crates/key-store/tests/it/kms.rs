//! A store at a loopback server that speaks GenerateMac as AWS KMS does.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_key_store::{DeviceSettings, KmsStoreSettings, Store, StoreSettings};
use conclave_kms::key_stores::{DeviceError, DeviceInput, SignMechanism, StoreName};
use conclave_remote_kms::{AwsSettings, CredentialSource, KmsSettings, Provider, ServiceUrl};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixture::{ask, hmac, label, login, mac_call, wait_for};

const KEY: &str = "arn:aws:kms:eu-west-1:123456789012:key/1111";
const SHORT_KEY: &str = "arn:aws:kms:eu-west-1:123456789012:key/2222";

#[derive(Default)]
struct Server {
    connections: usize,
    requests: usize,
    access_key: &'static str,
    refusal: Option<(u16, &'static str)>,
}

fn serve(stream: &TcpStream, server: &Mutex<Server>) {
    server.lock().connections += 1;
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while reader.read_line(&mut head).unwrap_or(0) > "\r\n".len() {}
        let Some(len) = head.lines().find_map(|line| line.strip_prefix("content-length: ")) else {
            return;
        };
        let mut body = vec![0; len.parse().unwrap()];
        reader.read_exact(&mut body).unwrap();
        let request: Value = serde_json::from_slice(&body).unwrap();
        assert!(head.contains("TrentService.GenerateMac"));
        assert_eq!(request["MacAlgorithm"], "HMAC_SHA_256");
        let mac = hmac(&STANDARD.decode(request["Message"].as_str().unwrap()).unwrap());
        let mac = if request["KeyId"] == KEY { &mac[..] } else { &mac[..28] };
        let mut server = server.lock();
        server.requests += 1;
        let is_known = head.contains(&format!("Credential={}/", server.access_key));
        let unknown = (!is_known).then_some((400, "UnrecognizedClientException"));
        let (status, body) = match server.refusal.or(unknown) {
            Some((status, name)) => (status, json!({ "__type": name }).to_string()),
            None => (200, json!({ "Mac": STANDARD.encode(mac) }).to_string()),
        };
        let response =
            format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        reader.get_mut().write_all(response.as_bytes()).unwrap();
    }
}

fn write_credentials(dir: &TempDir, access_key: &str) {
    let path = dir.path().join("credentials");
    let text = format!("[default]\naws_access_key_id={access_key}\naws_secret_access_key=dummy\n");
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

fn start() -> (Store, Arc<Mutex<Server>>, TempDir) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = ServiceUrl::of_api(&format!("http://{}", listener.local_addr().unwrap()));
    let server = Arc::new(Mutex::new(Server { access_key: "FIRST", ..Server::default() }));
    let shared = Arc::clone(&server);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || serve(&stream, &shared));
        }
    });
    let dir = TempDir::new().unwrap();
    write_credentials(&dir, "FIRST");
    let path = dir.path().join("credentials");
    let credentials = CredentialSource::File { path, profile: "default".to_owned() };
    let aws = AwsSettings { endpoint: endpoint.unwrap(), ca: None, credentials };
    let device = DeviceSettings::Kms(KmsStoreSettings {
        kms: KmsSettings { key: KEY.parse().unwrap(), provider: Provider::Aws(Box::new(aws)) },
        other_keys: [(label("main.short"), SHORT_KEY.parse().unwrap())].into(),
    });
    let name = StoreName::parse("main").unwrap();
    (Store::new(StoreSettings { name, account: None, device }, "n1"), server, dir)
}

#[tokio::test]
async fn each_use_is_one_request_on_a_kept_connection() {
    let (store, server, _dir) = start();
    let login = login("", 0);
    for _ in 0..10 {
        ask(&store, &login, 1).await.unwrap();
    }
    assert_eq!(server.lock().requests, 11);
    assert!(server.lock().connections < 5);

    let fail = async |call| store.call(&login, &call).await.unwrap_err();
    let mut wrong = mac_call("main.default", 0);
    wrong.object.fingerprint[0] ^= 1;
    assert_eq!(fail(wrong).await, DeviceError::Differs);
    assert_eq!(fail(mac_call("main.absent", 0)).await, DeviceError::Missing);
    let mut sign = mac_call("main.default", 0);
    sign.input = DeviceInput::Sign(SignMechanism::Ecdsa, vec![0; 32]);
    assert!(fail(sign).await.to_string().contains("cannot sign"));
    assert_eq!(server.lock().requests, 11);
    assert!(fail(mac_call("main.short", 0)).await.to_string().contains("28 bytes"));
}

#[tokio::test]
async fn a_refusal_concerns_the_object_and_an_outage_the_store() {
    let (store, server, dir) = start();
    let login = login("", 0);
    ask(&store, &login, 0).await.unwrap();
    server.lock().refusal = Some((400, "DisabledException"));
    let refused = ask(&store, &login, 0).await.unwrap_err();
    assert!(matches!(&refused, DeviceError::Unusable(text) if text.contains("DisabledException")));
    let labels = [label("main.default")];
    assert_eq!(store.probe(&login, &labels).await.unwrap().objects, [Err(refused)]);

    server.lock().refusal = Some((500, "KMSInternalException"));
    let failed = store.probe(&login, &labels).await.unwrap_err();
    assert!(matches!(failed, DeviceError::Failed(text) if text.starts_with("key_stores.main")));

    *server.lock() = Server { access_key: "SECOND", ..Server::default() };
    ask(&store, &login, 0).await.unwrap_err();
    write_credentials(&dir, "SECOND");
    wait_for("the new credentials", async || ask(&store, &login, 0).await.is_ok()).await;
}
