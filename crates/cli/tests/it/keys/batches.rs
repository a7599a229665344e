//! Batches on a real node, and `re-encrypt --lines`.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_client::{Client, ClientError, ItemRequest, ItemResponse};
use conclave_proto::audit::Outcome;
use conclave_proto::v1::kms_client::KmsClient;
use conclave_proto::v1::{self, BatchItem, BatchRequest, BatchResult};
use serde_json::{Value, json};
use tonic::Code;

use crate::common::{CliFixture, ScriptedResponse};
use crate::harness::keys::key;
use crate::harness::load::{AuditLog, client_as};
use crate::harness::tls::{Ca, Certificate, channel};
use crate::harness::{Cluster, LONG};

const BURST: usize = 400;
/// More than a batch runs at once.
const ITEMS: usize = 300;
const DENIED_ITEM: usize = 7;

#[test]
fn each_item_has_its_own_decision_audit_entry_and_share_of_the_limits() {
    let config = tempfile::NamedTempFile::new().unwrap();
    fs::write(&config, format!("[limits]\nrequests_per_second = 10\nburst = {BURST}\n")).unwrap();
    let cluster = Cluster::start_with(1, &["--node-config", config.path().to_str().unwrap()]);
    key(&cluster, &["create", "--alias", "k"]).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let (admin, user) =
        (client_as(&cluster, "dev", 0, LONG), client_as(&cluster, "key-user", 0, LONG));
    runtime.block_on(deny_row(&admin, DENIED_ITEM));

    let results = runtime.block_on(user.batch((0..ITEMS).map(encrypt_row).collect()));
    let flood = runtime.block_on(user.batch(vec![encrypt_row(0); 1_000]));
    let admitted = flood.iter().filter(|it| it.is_ok()).count();
    assert!((BURST - ITEMS..1_000).contains(&admitted), "{admitted}");
    assert!(flood.iter().filter_map(|it| it.as_ref().err()).all(ClientError::is_throttled));

    let log = AuditLog::export(&cluster);
    let mut lines = String::new();
    let mut revisions = BTreeSet::new();
    for (row, result) in results.iter().enumerate() {
        let (request_id, revision, outcome) = match result {
            Ok(reply) => (&reply.request_id, &reply.revision, Outcome::Success),
            Err(ClientError::Refused(it)) => (&it.request_id, &it.revision, Outcome::Denied),
            Err(other) => panic!("{other}"),
        };
        assert_eq!(result.is_err(), row == DENIED_ITEM);
        let revision = revision.as_ref().map(|it| (it.log_index, it.position)).unwrap();
        assert!(revisions.insert(revision));
        let entry = log.entry(revision).unwrap();
        assert_eq!((entry.request_id.as_str(), entry.outcome()), (request_id.as_str(), outcome));
        assert_eq!(entry.encryption_context[0].value, row.to_string());
        if let (..10, Ok(ItemResponse::Encrypt(it))) = (row, result.as_ref().map(|it| &it.value)) {
            // The line after the denied row claims a wrong context.
            let claimed = if row == DENIED_ITEM + 1 { 0 } else { row };
            let context = json!({ "row": claimed.to_string() });
            let line =
                json!({ "ciphertext": STANDARD.encode(&it.ciphertext_blob), "context": context });
            lines += &format!("{line}\n");
        }
    }

    runtime.block_on(assert_oversized_calls_are_refused(&cluster));
    runtime.block_on(assert_lines_move_to_a_new_key(&cluster, &admin, &lines));
}

fn encrypt_row(row: usize) -> ItemRequest {
    ItemRequest::Encrypt(v1::EncryptRequest {
        key_id: "alias/k".to_owned(),
        plaintext: row.to_string().into_bytes(),
        encryption_context: [("row".to_owned(), row.to_string())].into(),
        ..Default::default()
    })
}

async fn deny_row(admin: &Client, row: usize) {
    let described = v1::DescribeKeyRequest { key_id: "alias/k".to_owned(), ..Default::default() };
    let key_id = admin.describe_key(described).await.unwrap().value.key_metadata.unwrap().arn;
    let policy = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" },
        { "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
          "Condition": { "StringEquals": { "kms:EncryptionContext:row": row.to_string() } } },
    ]});
    let request =
        v1::PutKeyPolicyRequest { key_id, policy: policy.to_string(), ..Default::default() };
    admin.put_key_policy(request).await.unwrap();
}

async fn assert_oversized_calls_are_refused(cluster: &Cluster) {
    let own = Certificate::load(&cluster.pki(), "dev");
    let mut client =
        KmsClient::new(channel(&cluster.node("n1").api, &own, &Ca::of(&cluster.pki())));
    for (len, id_bytes, limit) in [(1_001, 1, "1000 items"), (20, 60_000, "1048576 bytes")] {
        let item = BatchItem { request_id: "a".repeat(id_bytes), request: Some(encrypt_row(0)) };
        let status = client.batch(BatchRequest { items: vec![item; len] }).await.unwrap_err();
        assert!(
            status.code() == Code::InvalidArgument && status.message().contains(limit),
            "{status}"
        );
    }
}

async fn assert_lines_move_to_a_new_key(cluster: &Cluster, admin: &Client, lines: &str) {
    key(cluster, &["create", "--alias", "new"]).unwrap();
    let file = cluster.dir.path().join("lines");
    fs::write(&file, lines).unwrap();
    let move_to = |key: &str| {
        let mut command = cluster.cli();
        command.args(["re-encrypt", "--lines", "--to", key, "--in"]).arg(&file);
        command.arg("--out").arg(&file).output().unwrap()
    };
    key(cluster, &["create", "--alias", "off"]).unwrap();
    key(cluster, &["disable", "off"]).unwrap();
    for (key, problem) in [("typo", "does not exist"), ("off", "has the state Disabled")] {
        let output = move_to(key);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), stderr.lines().count()), (Some(2), 1), "{stderr}");
        assert!(stderr.contains(&format!("alias/{key} {problem}")), "{stderr}");
    }
    let forgotten = cluster.cli().args(["re-encrypt", "--to", "new", "--in"]).arg(&file).output();
    assert!(String::from_utf8(forgotten.unwrap().stderr).unwrap().contains("give --lines"));

    let output = move_to("new");
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains("line 8: InvalidCiphertextException\n8 re-encrypted, 1 failed"),
        "{stderr}"
    );

    let moved = fs::read_to_string(&file).unwrap();
    assert_eq!((moved.lines().count(), moved.lines().nth(7)), (9, lines.lines().nth(7)));
    let last: Value = serde_json::from_str(moved.lines().last().unwrap()).unwrap();
    let request = v1::DecryptRequest {
        key_id: "alias/new".to_owned(),
        ciphertext_blob: STANDARD.decode(last["ciphertext"].as_str().unwrap()).unwrap(),
        encryption_context: [("row".to_owned(), "9".to_owned())].into(),
        ..Default::default()
    };
    assert_eq!(admin.decrypt(request).await.unwrap().value.plaintext, b"9");
}

/// A node that appends a byte to each ciphertext. `admit` gets the number of the call, and returns
/// the number of items within the rate limit, or `None` for a sealed node.
fn appending_node(admit: fn(usize) -> Option<usize>) -> CliFixture {
    let calls = AtomicUsize::new(0);
    CliFixture::with_node(move |call| {
        let Some(admitted) = admit(calls.fetch_add(1, Ordering::Relaxed)) else {
            return ScriptedResponse::Error(Code::Unavailable, "KMSInternalException", "");
        };
        let throttled = v1::BatchError {
            code: Code::ResourceExhausted.into(),
            name: "ThrottlingException".to_owned(),
            ..Default::default()
        };
        let mut results = Vec::new();
        for item in call.decode::<BatchRequest>().items {
            let Some(ItemRequest::ReEncrypt(request)) = item.request else { panic!("{item:?}") };
            let ciphertext_blob = [request.ciphertext_blob, vec![0xff]].concat();
            let response = v1::ReEncryptResponse { ciphertext_blob, ..Default::default() };
            results.push(match results.len() < admitted {
                true => BatchResult {
                    response: Some(ItemResponse::ReEncrypt(response)),
                    ..Default::default()
                },
                false => BatchResult { error: Some(throttled.clone()), ..Default::default() },
            });
        }
        ScriptedResponse::of(&v1::BatchResponse { results })
    })
}

#[test]
fn lines_keep_their_places_and_wait_for_the_rate_limit() {
    let world = appending_node(|_| Some(2));
    let conflict = r#"{"ciphertext":"05","context":{"a":"2"}}"#;
    fs::write(world.path("in"), format!("\n01\r\n02\n\n\n%\n03\n{conflict}\n04\n\n")).unwrap();
    let line = "re-encrypt --lines --to k --to-context a=1 --in in --out out --output json";
    let output = world.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(1));
    let written = fs::read_to_string(world.path("out")).unwrap();
    assert_eq!(written, format!("\n01ff\n02ff\n\n\n%\n03ff\n{conflict}\n04ff\n\n"));
    let report = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let report: Vec<_> = report.map(Result::unwrap).collect();
    assert_eq!((&report[0]["line"], &report[1]["line"]), (&json!(6), &json!(8)));
    assert_eq!(report[2..], [json!({ "re_encrypted": 4, "failed": 2, "skipped": 0, "nulls": 0 })]);
}

#[test]
fn null_rows_pass_through_and_are_counted() {
    let world = appending_node(|_| Some(usize::MAX));
    fs::write(world.path("in"), "\\N\n\\x01\n{\"ciphertext\":null}\n").unwrap();
    let output = world.run(&["re-encrypt", "--lines", "--to", "k", "--in", "in"]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(0), "{stderr}");
    assert!(stderr.contains("1 re-encrypted, 0 failed, 2 null"), "{stderr}");
    assert_eq!(output.stdout, b"\\N\n\\x01ff\n{\"ciphertext\":null}\n");
}

#[test]
fn lines_after_an_outage_stay_unchanged() {
    let world = appending_node(|call| (call == 0).then_some(usize::MAX));
    fs::write(world.path("in"), "01\n".repeat(2_001) + "02").unwrap();
    let output = world.run(&["re-encrypt", "--lines", "--to", "k", "--in", "in", "--timeout", "2"]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("1002 ciphertexts, from line 1001 on, are unchanged"), "{stderr}");
    assert!(output.stdout == ("01ff\n".repeat(1_000) + &"01\n".repeat(1_001) + "02").as_bytes());
}
