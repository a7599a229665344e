//! What a further account gets from a node outside the table of operations.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use conclave_audit::accounts::{OTHER_ACCOUNT, caller_account};
use conclave_audit::encode_entry;
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::audit_client::AuditClient;
use conclave_proto::v1::cluster_client::ClusterClient;
use conclave_proto::v1::{self, kms_client::KmsClient};
use futures::TryStreamExt;
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Request};

use super::team::{Team, dial};
use crate::harness::tls::{self, Ca, Certificate};
use crate::harness::{Cluster, LONG};

/// The methods whose handlers limit themselves to the caller's account.
const ACCOUNT_METHODS: [&str; 4] =
    ["Cluster/Status", "Cluster/GiveRole", "Audit/List", "Audit/Head"];
/// The closed methods that have no audit action: two reads, and those of linked domains.
const UNAUDITED_METHODS: usize = 5;

#[tokio::test(flavor = "multi_thread")]
async fn a_further_account_gets_only_its_own_part_of_the_node() {
    let config = tempfile::NamedTempFile::new().unwrap();
    fs::write(&config, "[limits]\naccount_requests_per_second = 100\n").unwrap();
    let cluster = Cluster::start_with(1, &["--node-config", config.path().to_str().unwrap()]);
    let payments = Team::create(&cluster, "payments", "111111111111").await;
    let search = Team::create(&cluster, "search", "222222222222").await;
    let resources = ["*".to_owned(), format!("arn:aws:kms:local:{}:key/*", search.id)];
    let everything = json!({ "Effect": "Allow", "Action": "*", "Resource": resources });
    payments.add_role("everything", everything).await;
    let kim = payments.add("kim", &["operator", "auditor", "everything"]).await;
    let lee = search.add("lee", &["key-administrator", "key-user", "auditor"]).await;
    let dev = Certificate::load(&cluster.pki(), "dev");

    for (path, status) in [("/metrics", "403"), ("/healthz", "200"), ("/readyz", "200")] {
        let ca = Ca::of(&cluster.pki());
        let response = tls::get(&cluster.nodes[0].api, Some(&kim), &ca, path).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {response}");
    }
    let [kim, lee, dev] = [kim, lee, dev].map(|certificate| dial(&cluster, &certificate));
    check_closed_methods(&kim).await;
    check_status(&kim, &dev, payments.id).await;
    check_listings([&kim, &lee, &dev], &payments, &search).await;
    check_rate_limit(&kim, &dev).await;
}

async fn check_closed_methods(kim: &Channel) {
    let mut closed = all_methods();
    closed.retain(|path| !ACCOUNT_METHODS.iter().any(|method| path.ends_with(method)));
    for path in &closed {
        let mut grpc = tonic::client::Grpc::new(kim.clone());
        grpc.ready().await.unwrap();
        let called = grpc.unary(Request::new(Bytes::new()), path.parse().unwrap(), BytesCodec);
        let denial = called.await.unwrap_err();
        assert_eq!(denial.code(), Code::PermissionDenied, "{path}: {denial}");
        assert!(denial.message().contains("only the first account"), "{path}: {denial}");
    }
    let denials = v1::ListAuditRequest { outcome: "denied".into(), ..Default::default() };
    assert_eq!(list(kim, denials).await.len(), closed.len() - UNAUDITED_METHODS);
}

async fn check_status(kim: &Channel, dev: &Channel, account: &str) {
    let status = async |channel: &Channel| {
        let request = v1::StatusRequest { local_only: false };
        ClusterClient::new(channel.clone()).status(request).await.unwrap().into_inner()
    };
    let whole = status(dev).await;
    assert_eq!((whole.further_accounts, whole.caller_account.as_str()), (2, ""));
    assert!(whole.operator_shares > 0 && whole.nodes[0].audit_size > 0);

    // The node takes its first sample a second after its start.
    let deadline = Instant::now() + LONG;
    while status(dev).await.nodes[0].activity.is_none() {
        assert!(Instant::now() < deadline, "the node reports no activity");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let reduced = status(kim).await;
    assert_eq!(reduced.nodes[0].activity, None);
    assert_eq!([&reduced.caller_account, &reduced.caller_account_name], [account, "payments"]);
    assert_eq!((reduced.further_accounts, reduced.operator_shares), (0, 0));
    assert_eq!((&reduced.domain_id, &reduced.leader), (&whole.domain_id, &whole.leader));
    let node = &reduced.nodes[0];
    assert!(node.has_quorum && node.api == whole.nodes[0].api);
    assert!(node.audit_size == 0 && node.applied_index == 0 && node.findings.is_empty());

    let head = AuditClient::new(kim.clone()).head(v1::AuditHeadRequest::default()).await;
    assert!(head.unwrap().into_inner().size > 0);
}

/// Both teams have `alias/app`. `search` shares its key, but denies the use without a context.
async fn check_listings([kim, lee, dev]: [&Channel; 3], payments: &Team<'_>, search: &Team<'_>) {
    let root = |team: &Team<'_>| json!({ "AWS": format!("arn:aws:iam::{}:root", team.id) });
    let statement = |sid: &str, effect: &str, team: &Team<'_>, action: &str| {
        json!({
            "Sid": sid, "Effect": effect, "Principal": root(team), "Action": action, "Resource": "*",
        })
    };
    let mut deny = statement("HiddenDeny", "Deny", payments, "kms:Encrypt");
    deny["Condition"] = json!({ "Null": { "kms:EncryptionContext:invoice": "true" } });
    let statements = [
        statement("Own", "Allow", search, "kms:*"),
        statement("HiddenAllow", "Allow", payments, "kms:Encrypt"),
        deny,
    ];
    let policy = json!({ "Version": "2012-10-17", "Statement": statements });
    let mut arns = Vec::new();
    for (channel, policy) in [(kim, String::new()), (dev, String::new()), (lee, policy.to_string())]
    {
        let mut kms = KmsClient::new(channel.clone());
        let created = kms.create_key(v1::CreateKeyRequest { policy, ..Default::default() }).await;
        let arn = created.unwrap().into_inner().key_metadata.unwrap().arn;
        let alias =
            v1::CreateAliasRequest { alias_name: "alias/app".into(), target_key_id: arn.clone() };
        kms.create_alias(alias).await.unwrap();
        arns.push(arn);
    }
    for (channel, arn) in [kim, dev, lee].into_iter().zip(&arns) {
        let request = v1::ListAuditRequest { resource: "alias/app".into(), ..Default::default() };
        let entries = list(channel, request).await;
        assert!(entries.len() == 1 && entries[0].resources.contains(arn), "{}", to_text(&entries));
    }

    let mut kms = KmsClient::new(kim.clone());
    let mut request = encryption(&arns[2]);
    assert_eq!(kms.encrypt(request.clone()).await.unwrap_err().code(), Code::PermissionDenied);
    request.encryption_context.insert("invoice".into(), "7".into());
    kms.encrypt(request).await.unwrap();

    let uses = v1::ListAuditRequest { action: "Encrypt".into(), ..Default::default() };
    for (channel, sees_role, sees_key_policy) in
        [(kim, true, false), (lee, false, true), (dev, true, true)]
    {
        let [denied, allowed] = list(channel, uses.clone()).await.try_into().unwrap();
        assert_eq!((denied.outcome(), allowed.outcome()), (Outcome::Denied, Outcome::Success));
        assert_eq!(allowed.principal, "payments.kim");
        assert_eq!(caller_account(&allowed), Some(payments.id));
        assert_eq!(denied.checks[0].explanation.contains("HiddenDeny"), sees_key_policy);
        let decided_by = allowed.decided_by.join(" ");
        assert_eq!(decided_by.contains("everything"), sees_role, "{decided_by}");
        assert_eq!(decided_by.contains("HiddenAllow"), sees_key_policy, "{decided_by}");
        assert_eq!(decided_by.contains(OTHER_ACCOUNT), sees_role != sees_key_policy);
    }
    let first_key = arns[1].as_str();
    for (channel, hidden) in
        [(kim, ["search.", "Hidden", first_key]), (lee, ["payments.ada", "everything", first_key])]
    {
        let entries = list(channel, v1::ListAuditRequest::default()).await;
        assert!(entries.iter().all(|entry| entry.principal != "dev"));
        let text = to_text(&entries);
        assert!(text.contains("CreateAccount"), "{text}");
        hidden.iter().for_each(|name| assert!(!text.contains(name), "{name} in {text}"));
    }
}

/// Each item of a batch counts, and only a further account has a common limit.
async fn check_rate_limit(kim: &Channel, dev: &Channel) {
    let request = Some(v1::batch_item::Request::Encrypt(encryption("alias/app")));
    let items = vec![v1::BatchItem { request_id: String::new(), request }; 400];
    for (channel, is_throttled) in [(kim, true), (dev, false)] {
        let batch = v1::BatchRequest { items: items.clone() };
        let results = KmsClient::new(channel.clone()).batch(batch).await.unwrap().into_inner();
        let error = results.results.into_iter().find_map(|result| result.error);
        assert_eq!(error.is_some(), is_throttled, "{error:?}");
        assert!(error.is_none_or(|error| error.message.contains("requests of this account")));
    }
}

/// `Debug` hides the fields of an entry.
fn to_text(entries: &[Entry]) -> String {
    String::from_utf8_lossy(&entries.iter().flat_map(encode_entry).collect::<Vec<_>>()).into_owned()
}

fn encryption(key: &str) -> v1::EncryptRequest {
    v1::EncryptRequest { key_id: key.into(), plaintext: vec![1], ..Default::default() }
}

async fn list(channel: &Channel, request: v1::ListAuditRequest) -> Vec<Entry> {
    let stream = AuditClient::new(channel.clone()).list(request).await.unwrap().into_inner();
    stream.map_ok(|response| response.entry.unwrap()).try_collect().await.unwrap()
}

/// The path of each gRPC method whose requests are not operations.
fn all_methods() -> Vec<String> {
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto");
    let mut paths = Vec::new();
    for package in ["conclave.v1", "conclave.link.v1"] {
        for file in fs::read_dir(protos.join(package.replace('.', "/"))).unwrap() {
            let text = fs::read_to_string(file.unwrap().path()).unwrap();
            let mut service = "";
            for line in text.lines() {
                match line.trim_start().split([' ', '(']).collect::<Vec<_>>()[..] {
                    ["service", name, ..] => service = name,
                    ["rpc", method, ..] if !["Kms", "Aws", "Sts"].contains(&service) => {
                        paths.push(format!("/{package}.{service}/{method}"));
                    }
                    _ => {}
                }
            }
        }
    }
    assert!(paths.len() >= 39, "{paths:?}");
    paths
}
