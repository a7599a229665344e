//! The tokens of the PKCS#11 library. The lane `short/pkcs11` has the library and every mechanism.

use std::path::PathBuf;
use std::sync::Arc;

use conclave_agent::pkcs11::{KeyOption, Tokens};
use conclave_agent::{CallError, Cluster};
use conclave_pkcs11_wire::{Key, Mechanism, Request, Response, Slot};
use conclave_proto::v1;
use cryptoki_sys::{
    CK_RV, CKM_ECDSA, CKM_EDDSA, CKR_DATA_LEN_RANGE, CKR_DEVICE_ERROR, CKR_FUNCTION_REJECTED,
    CKR_KEY_HANDLE_INVALID, CKR_MECHANISM_INVALID,
};
use futures::future::BoxFuture;
use prost::Message;

use crate::common::TestCluster;

const ECDSA: Mechanism = Mechanism::plain(CKM_ECDSA);

fn create_key(cluster: &TestCluster, spec: &str, usage: &str) -> String {
    let request = v1::CreateKeyRequest {
        key_spec: spec.to_owned(),
        key_usage: usage.to_owned(),
        ..Default::default()
    };
    cluster.create_key(request)
}

/// A domain with the signing key `alias/ca`.
fn cluster_with_key() -> Arc<TestCluster> {
    let cluster = TestCluster::new(Arc::default(), "key-user");
    let request = v1::CreateAliasRequest {
        alias_name: "alias/ca".to_owned(),
        target_key_id: create_key(&cluster, "ECC_NIST_P256", "SIGN_VERIFY"),
    };
    cluster.domain.call::<v1::CreateAliasResponse>("admin", request).unwrap();
    cluster
}

fn option(key: &str) -> KeyOption {
    KeyOption::new(key.to_owned(), None).unwrap()
}

async fn open(cluster: Arc<dyn Cluster>) -> Tokens {
    let tokens = Tokens::new(cluster, vec![option("alias/ca")]).unwrap();
    tokens.load_missing().await;
    tokens
}

async fn describe(tokens: &Tokens) -> Vec<Key> {
    let response = tokens.execute(&Request::DescribeKeys.encode()).await.unwrap();
    // The library must be able to read the description.
    let Ok(Response::Keys(all)) = Response::decode(&response.encode()) else { panic!() };
    all
}

async fn describe_slots(tokens: &Tokens) -> Vec<Slot> {
    let response = tokens.execute(&Request::DescribeSlots.encode()).await.unwrap();
    let Ok(Response::Slots(all)) = Response::decode(&response.encode()) else { panic!() };
    all
}

/// Returns the length of the signature.
async fn sign(
    tokens: &Tokens,
    key: &Key,
    mechanism: Mechanism,
    data_len: usize,
) -> Result<usize, CK_RV> {
    let request = Request::Perform { key: key.name.clone(), mechanism, data: vec![1; data_len] };
    match tokens.execute(&request.encode()).await {
        Ok(Response::Output(signature)) => Ok(signature.len()),
        Ok(other) => panic!("{other:?}"),
        Err(failure) => Err(failure.code),
    }
}

#[tokio::test]
async fn only_a_valid_request_reaches_the_cluster_and_a_disable_applies_at_once() {
    let cluster = cluster_with_key();
    let tokens = open(cluster.clone()).await;
    let entries = cluster.domain.entries().len();
    let key = describe(&tokens).await.remove(0);
    assert_eq!(sign(&tokens, &key, ECDSA, 0).await, Err(CKR_DATA_LEN_RANGE));
    assert_eq!(sign(&tokens, &key, ECDSA, 65).await, Err(CKR_DATA_LEN_RANGE));
    let eddsa = Mechanism::plain(CKM_EDDSA);
    assert_eq!(sign(&tokens, &key, eddsa, 32).await, Err(CKR_MECHANISM_INVALID));
    assert_eq!(cluster.domain.entries().len(), entries);

    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Ok(64));
    assert_eq!(cluster.domain.entries().len(), entries + 1);
    cluster.disable("alias/ca");
    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Err(CKR_FUNCTION_REJECTED));
    cluster.budget.set(0);
    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Err(CKR_DEVICE_ERROR));
}

#[tokio::test]
async fn a_token_keeps_its_key_when_the_alias_moves_and_the_next_agent_refuses_it() {
    let cluster = cluster_with_key();
    let tokens = open(cluster.clone()).await;
    let key = describe(&tokens).await.remove(0);
    tokens.check_aliases().await;
    assert_eq!(tokens.statuses(), ["pkcs11: ca is pkcs11:token=ca;object=ca"]);

    let old_arn = cluster.describe("alias/ca").arn;
    let new_key = create_key(&cluster, "ECC_NIST_P256", "SIGN_VERIFY");
    let request = v1::UpdateAliasRequest {
        alias_name: "alias/ca".to_owned(),
        target_key_id: new_key.clone(),
    };
    cluster.domain.call::<v1::UpdateAliasResponse>("admin", request).unwrap();
    tokens.check_aliases().await;
    let status = tokens.statuses().remove(0);
    assert!(status.starts_with("warning") && status.contains(&new_key), "{status}");
    assert_eq!(describe(&tokens).await.remove(0), key);
    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Ok(64));
    assert!(cluster.domain.last_entry().unwrap().resources.contains(&old_arn));

    let restarted = open(cluster.clone()).await;
    assert_eq!(sign(&restarted, &key, ECDSA, 32).await, Err(CKR_KEY_HANDLE_INVALID));
    assert_eq!(cluster.count_entries("Sign"), 1);
}

#[tokio::test]
async fn an_agent_starts_during_an_outage_or_with_a_disabled_key_and_gets_the_token_later() {
    let cluster = cluster_with_key();
    let key = describe(&open(cluster.clone()).await).await.remove(0);
    cluster.budget.set(0);
    let tokens = open(cluster.clone()).await;
    assert!(describe(&tokens).await.is_empty());
    cluster.budget.set(usize::MAX);
    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Err(CKR_DEVICE_ERROR));
    tokens.load_missing().await;
    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Ok(64));

    cluster.disable("alias/ca");
    let status = open(cluster.clone()).await.statuses().remove(0);
    assert!(status.contains("DisabledException"), "{status}");
}

#[tokio::test]
async fn the_options_alone_fix_the_slots_and_the_serial_number_of_a_shared_token() {
    let cluster = cluster_with_key();
    let [ksk, zsk, disk] = ["SIGN_VERIFY", "SIGN_VERIFY", "KEY_AGREEMENT"]
        .map(|usage| create_key(&cluster, "ECC_NIST_P256", usage));
    let shared = |key: &str| option(key).in_token("dns").unwrap();
    let options = vec![option("alias/ca"), shared(&ksk), option(&disk), shared(&zsk)];
    let count_keys = |slots: &[Slot]| slots.iter().map(|it| it.keys.len()).collect::<Vec<_>>();

    let tokens = Tokens::new(cluster.clone(), options.clone()).unwrap();
    assert_eq!(count_keys(&describe_slots(&tokens).await), [0, 0, 0]);
    tokens.load_missing().await;
    let before = describe_slots(&tokens).await;
    assert_eq!(count_keys(&before), [1, 2, 1]);
    // A library of 0.4 gets each key that it can use.
    assert_eq!(describe(&tokens).await, [&before[0].keys[..], &before[1].keys[..]].concat());

    cluster.disable("alias/ca");
    cluster.disable(&ksk);
    let restarted = Tokens::new(cluster.clone(), options).unwrap();
    restarted.load_missing().await;
    let after = describe_slots(&restarted).await;
    assert_eq!(count_keys(&after), [0, 1, 1]);
    assert_eq!(after[1], Slot { keys: before[1].keys[1..].to_vec(), ..before[1].clone() });
    assert_eq!(after[2], before[2]);
    assert_eq!(sign(&restarted, &after[1].keys[0], ECDSA, 32).await, Ok(64));
}

/// Signs with another key than the requested one, like a key that has got new material.
struct SwappedKey {
    cluster: Arc<TestCluster>,
    other_key: String,
}

impl Cluster for SwappedKey {
    fn execute(
        &self,
        operation: &'static str,
        mut request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        if operation == "Sign" {
            let sign = v1::SignRequest::decode(request.as_slice()).unwrap();
            request = v1::SignRequest { key_id: self.other_key.clone(), ..sign }.encode_to_vec();
        }
        self.cluster.execute(operation, request)
    }
}

#[tokio::test]
async fn a_signature_of_another_key_never_reaches_the_program() {
    let cluster = cluster_with_key();
    let other_key = create_key(&cluster, "ECC_NIST_P256", "SIGN_VERIFY");
    let tokens = open(Arc::new(SwappedKey { cluster: cluster.clone(), other_key })).await;
    let key = describe(&tokens).await.remove(0);
    assert_eq!(sign(&tokens, &key, ECDSA, 32).await, Err(CKR_DEVICE_ERROR));
    assert_eq!(cluster.count_entries("Sign"), 1);
}

#[tokio::test]
async fn an_unusable_key_or_chain_fails_the_check_and_disables_only_itself() {
    let cluster = cluster_with_key();
    let with_chain = |file: &str| {
        let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../testing/fuzz/certificates");
        KeyOption::new("alias/ca".to_owned(), Some(dir.join(file))).unwrap()
    };
    let plain = describe(&open(cluster.clone()).await).await;
    let with_key = |key: &str| vec![option(key), option("alias/ca")];
    let cases = [
        (with_key("alias/missing"), "NotFoundException"),
        (with_key(&create_key(&cluster, "", "")), "give an asymmetric key"),
        (with_key(&create_key(&cluster, "ML_DSA_44", "SIGN_VERIFY")), "no mechanism"),
        (vec![with_chain("ca.pem")], "for another public key"),
        (vec![with_chain("n1.key")], "is not a chain"),
        (vec![with_chain("deleted.pem")], "deleted.pem"),
    ];
    for (options, problem) in cases {
        let tokens = Tokens::new(cluster.clone(), options).unwrap();
        // As after a start during an outage, the chain is read before its key is known.
        tokens.load_chains().await;
        let problems = tokens.check().await;
        assert!(matches!(&problems[..], [line] if line.contains(problem)), "{problems:?}");
        assert_eq!(describe(&tokens).await, plain);
        assert_eq!(sign(&tokens, &plain[0], ECDSA, 32).await, Ok(64));
    }
}

#[test]
fn flags_that_can_never_work_keep_the_agent_from_starting() {
    let cluster = cluster_with_key();
    let long = "alias/the-release-key-of-the-first-team";
    let cases = [
        (vec![option(long), option(&format!("{long}-2"))], "would both have the label"),
        (vec![option("alias/ca"), option("alias/b").in_token("ca").unwrap()], "@ca after both"),
        (vec![option("alias/ca"); 65], "at most 64 keys"),
    ];
    for (options, problem) in cases {
        let error = Tokens::new(cluster.clone(), options).err().unwrap().to_string();
        assert!(error.contains(problem), "{error}");
    }
}
