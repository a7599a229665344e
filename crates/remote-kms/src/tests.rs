//! The seal with a scripted name server, and a loopback server in the place of AWS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_seal::kms::KmsContext;
use conclave_transport::Resolver;
use serde_json::{Value, json};

use crate::remote::RemoteKms;
use crate::settings::{AwsSettings, CredentialSource, KmsSettings, Provider, ServiceUrl};

const KEY: &str = "arn:aws:kms:eu-west-1:123456789012:key/11111111-2222-4333-8444-555555555555";

/// Gives a response that suits credentials, Encrypt and Decrypt. The ciphertext is the plaintext.
fn respond(mut stream: TcpStream) {
    let mut reader = BufReader::new(&stream);
    let mut head = String::new();
    while reader.read_line(&mut head).unwrap() > "\r\n".len() {}
    let len = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; len.map_or(0, |len| len.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let request: Value = serde_json::from_slice(&body).unwrap_or_default();
    let response = json!({
        "AccessKeyId": "DUMMY", "SecretAccessKey": "dummy", "Token": "dummy",
        "CiphertextBlob": request["Plaintext"], "Plaintext": request["CiphertextBlob"],
    });
    write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{response}").unwrap();
}

#[tokio::test]
async fn a_kept_address_serves_a_rekey_but_passes_no_check() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://localhost:{}", listener.local_addr().unwrap().port());
    std::thread::spawn(move || listener.incoming().flatten().for_each(respond));
    let has_name = Arc::new(AtomicBool::new(true));
    let shared = Arc::clone(&has_name);
    let resolver = Resolver::new(move |_| match shared.load(Ordering::SeqCst) {
        true => Ok(vec![([127, 0, 0, 1], 0).into()]),
        false => Err(io::Error::other("no such name")),
    });
    let endpoint = ServiceUrl::of_api(&url).unwrap();
    let credentials =
        CredentialSource::Container { endpoint: Some(endpoint.clone()), token_file: None };
    let provider = Provider::Aws(Box::new(AwsSettings { endpoint, ca: None, credentials }));
    let settings = KmsSettings { key: KEY.parse().unwrap(), provider };
    let kms = RemoteKms::with_resolver(settings, "n1", resolver);
    kms.test().await.unwrap();

    has_name.store(false, Ordering::SeqCst);
    let context = KmsContext::of_test("n1");
    let (_, encrypted) = kms.new_data_key(&context).await.unwrap();
    let decrypted = kms.decrypt(&encrypted.ciphertext, &context).await.map(drop);
    for checked in [decrypted, kms.test().await] {
        let error = checked.unwrap_err().to_string();
        assert!(error.contains("DNS gives no address for localhost"), "{error}");
    }
    assert!(kms.status().problem.contains("DNS"));

    has_name.store(true, Ordering::SeqCst);
    kms.decrypt(&encrypted.ciphertext, &context).await.unwrap();
}
