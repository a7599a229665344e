//! The end of a rotation: old data moves to the new version, and a Deny retires the old one.

use std::fs;
use std::process::Output;

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_aws::sigv4::XKS_SERVICE;
use conclave_kms::ciphertext::Envelope;
use serde_json::{Value, json};

use crate::access::accounts::services::Agent;
use crate::disasters::signed_call::SignedClient;
use crate::harness::keys::key;
use crate::harness::{Cluster, address, json, run_with_input};

const ALIAS: &str = "alias/transit/app";

/// The ciphertexts of one version, in the form of each protocol.
struct Ciphertexts {
    direct: Vec<u8>,
    message: Vec<u8>,
    transit: Value,
    xks: Value,
}

/// Runs a command line with `input`.
fn pipe(cluster: &Cluster, line: &str, input: &[u8]) -> Output {
    run_with_input(cluster.cli().args(line.split(' ')), input)
}

#[track_caller]
fn stdout(output: Output) -> Vec<u8> {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn create_key(cluster: &Cluster, alias: &str) -> String {
    key(cluster, &["create", "--alias", alias]).unwrap()["key_id"].as_str().unwrap().to_owned()
}

/// The JSON object in a successful HTTP response.
#[track_caller]
fn body_of(response: &str) -> Value {
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let object = response.find('{').unwrap()..=response.rfind('}').unwrap();
    serde_json::from_str(&response[object]).unwrap()
}

fn call_xks(client: SignedClient<'_>, key_id: &str, operation: &str, mut body: Value) -> String {
    body["encryptionAlgorithm"] = json!("AES_GCM");
    body["requestMetadata"] = json!({
        "awsPrincipalArn": "arn:aws:iam::111122223333:role/billing",
        "kmsKeyArn": "arn:aws:kms:eu-west-1:111122223333:key/1",
        "kmsOperation": "Decrypt",
        "kmsRequestId": "1",
    });
    let request = http::Request::post(format!("/kms/xks/v1/keys/{key_id}/{operation}"));
    client.send(request, &body.to_string())
}

#[test]
fn a_denied_version_fails_in_every_protocol() {
    let (config, xks_address) = (tempfile::NamedTempFile::new().unwrap(), address());
    let section =
        format!("[xks]\nlisten = {xks_address:?}\ncert = \"node.pem\"\nkey = \"node.key\"\n");
    fs::write(&config, section).unwrap();
    let flags = ["--sigv4", "--node-config", config.path().to_str().unwrap()];
    let cluster = Cluster::start_with(1, &flags);
    let key_id = create_key(&cluster, ALIAS);
    let mut command = cluster.command(Agent::LINE, &[]);
    command.current_dir(cluster.dir.path());
    let agent = Agent::start(command, cluster.dir.path());
    let aws_key = json(&mut cluster.command("access-key create", &[])).unwrap();
    let line = "--output json access-key create --xks";
    let xks_key = json(cluster.cli_as("key-user").args(line.split(' '))).unwrap();
    let status = cluster.status().unwrap();
    let aws = SignedClient {
        cluster: &cluster,
        address: cluster.env()["CONCLAVE_SIGV4_ENDPOINTS"].rsplit("https://").next().unwrap(),
        region: status["domain"].as_str().unwrap(),
        service: "kms",
        key: &aws_key,
    };
    let xks = SignedClient { address: &xks_address, service: XKS_SERVICE, key: &xks_key, ..aws };

    let plaintext = json!({ "plaintext": "AQ==" });
    let encrypt = || {
        let transit = body_of(&agent.try_transit("encrypt/app", &plaintext));
        Ciphertexts {
            direct: stdout(pipe(&cluster, &format!("encrypt {ALIAS}"), b"x")),
            message: stdout(pipe(&cluster, &format!("encrypt {ALIAS} --envelope"), b"x")),
            transit: json!({ "ciphertext": transit["data"]["ciphertext"] }),
            xks: body_of(&call_xks(xks, &key_id, "encrypt", plaintext.clone())),
        }
    };
    let old = encrypt();
    key(&cluster, &["rotate", ALIAS]).unwrap();
    let new = encrypt();
    let policy = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" },
        { "Effect": "Deny", "Principal": "*", "Action": ["kms:Decrypt", "kms:ReEncryptFrom"],
          "Resource": "*", "Condition": { "NumericLessThan": { "conclave:KeyVersion": 2 } } },
    ]});
    let file = cluster.dir.path().join("policy.json");
    fs::write(&file, policy.to_string()).unwrap();
    key(&cluster, &["policy", "put", ALIAS, "--in", file.to_str().unwrap()]).unwrap();

    for (version, ciphertexts, is_allowed) in [(1, old, false), (2, new, true)] {
        let text = STANDARD.encode(&ciphertexts.direct);
        for (line, input) in [
            ("decrypt", &ciphertexts.direct[..]),
            ("decrypt", &ciphertexts.message[..]),
            ("re-encrypt", &ciphertexts.direct[..]),
            ("re-encrypt --lines", text.as_bytes()),
        ] {
            let output = pipe(&cluster, line, input);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), is_allowed, "{line}: {stderr}");
            assert_eq!(stderr.contains("AccessDenied"), !is_allowed, "{line}: {stderr}");
        }
        let blob = json!({ "CiphertextBlob": text });
        let signed = http::Request::post("/").header("x-amz-target", "TrentService.Decrypt");
        for (response, denial) in [
            (aws.send(signed, &blob.to_string()), "AccessDenied"),
            (agent.try_aws("Decrypt", &blob), "AccessDenied"),
            (call_xks(xks, &key_id, "decrypt", ciphertexts.xks.clone()), "AccessDenied"),
            (agent.try_transit("decrypt/app", &ciphertexts.transit), "HTTP/1.1 403"),
            (agent.try_transit("rewrap/app", &ciphertexts.transit), "HTTP/1.1 403"),
        ] {
            let expected = if is_allowed { "HTTP/1.1 200" } else { denial };
            assert!(response.contains(expected), "version {version}: {response}");
        }
        let line = format!(
            "policy simulate --principal dev --action kms:Decrypt --key {ALIAS} --value conclave:KeyVersion={version}"
        );
        assert_eq!(pipe(&cluster, &line, b"").status.success(), is_allowed);
    }
}

#[test]
fn a_table_of_two_customers_keeps_its_two_keys() {
    let cluster = Cluster::start(1);
    let customers = ["ann", "bob"];
    let mut table = String::new();
    let mut key_ids = Vec::new();
    for name in customers {
        key_ids.push(create_key(&cluster, name));
        let line = format!("encrypt {name} --context table=t --context customer={name}");
        let ciphertext = STANDARD.encode(stdout(pipe(&cluster, &line, name.as_bytes())));
        let row = json!({ "ciphertext": ciphertext, "context": { "customer": name } });
        table += &format!("{row}\n");
        key(&cluster, &["rotate", name]).unwrap();
    }

    let kept = pipe(&cluster, "re-encrypt --lines --context table=t", table.as_bytes());
    assert!(!String::from_utf8_lossy(&kept.stderr).contains("warning"));
    let rows = String::from_utf8(stdout(kept)).unwrap();
    assert_eq!(rows.lines().count(), 2);
    for ((row, name), key_id) in rows.lines().zip(customers).zip(key_ids) {
        let row: Value = serde_json::from_str(row).unwrap();
        let ciphertext = STANDARD.decode(row["ciphertext"].as_str().unwrap()).unwrap();
        let header = Envelope::parse(&ciphertext).unwrap().header;
        assert_eq!((header.key.to_string(), header.version), (key_id, 2));
        let line = format!("decrypt --context table=t --context customer={name}");
        assert_eq!(stdout(pipe(&cluster, &line, &ciphertext)), name.as_bytes());
    }

    let merged = pipe(&cluster, "re-encrypt --lines --to ann --context table=t", table.as_bytes());
    let stderr = String::from_utf8_lossy(&merged.stderr);
    assert!(merged.status.success() && stderr.contains("under several keys"), "{stderr}");

    // The first line has no header, and the second names a key that the account lacks.
    let unknown = format!("0102\nc04e5601{}00000001{}\n", "11".repeat(16), "00".repeat(41));
    let failed = pipe(&cluster, "re-encrypt --lines", unknown.as_bytes());
    let stderr = String::from_utf8_lossy(&failed.stderr);
    assert!(stderr.contains("names no key") && stderr.contains("2 failed"), "{stderr}");
    assert_eq!((failed.status.code(), &failed.stdout[..]), (Some(1), unknown.as_bytes()));
}
