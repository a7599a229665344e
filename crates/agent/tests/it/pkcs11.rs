//! The tokens of the PKCS#11 library. The lane `short/pkcs11` has the library and every mechanism.

use std::path::PathBuf;
use std::sync::Arc;

use conclave_agent::pkcs11::{KeyOption, Tokens};
use conclave_agent::{CallError, Cluster};
use conclave_pkcs11_wire::{Mechanism, Request, Response, Token};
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

async fn describe(tokens: &Tokens) -> Vec<Token> {
    let response = tokens.execute(&Request::Describe.encode()).await.unwrap();
    // The library must be able to read the description.
    let Ok(Response::Tokens(all)) = Response::decode(&response.encode()) else { panic!() };
    all
}

/// Returns the length of the signature.
async fn sign(
    tokens: &Tokens,
    token: &Token,
    mechanism: Mechanism,
    data_len: usize,
) -> Result<usize, CK_RV> {
    let request =
        Request::Perform { token: token.name.clone(), mechanism, data: vec![1; data_len] };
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
    let token = describe(&tokens).await.remove(0);
    assert_eq!(sign(&tokens, &token, ECDSA, 0).await, Err(CKR_DATA_LEN_RANGE));
    assert_eq!(sign(&tokens, &token, ECDSA, 65).await, Err(CKR_DATA_LEN_RANGE));
    let eddsa = Mechanism::plain(CKM_EDDSA);
    assert_eq!(sign(&tokens, &token, eddsa, 32).await, Err(CKR_MECHANISM_INVALID));
    assert_eq!(cluster.domain.entries().len(), entries);

    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Ok(64));
    assert_eq!(cluster.domain.entries().len(), entries + 1);
    cluster.disable("alias/ca");
    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Err(CKR_FUNCTION_REJECTED));
    cluster.budget.set(0);
    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Err(CKR_DEVICE_ERROR));
}

#[tokio::test]
async fn a_token_keeps_its_key_when_the_alias_moves_and_the_next_agent_refuses_it() {
    let cluster = cluster_with_key();
    let tokens = open(cluster.clone()).await;
    let token = describe(&tokens).await.remove(0);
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
    assert_eq!(describe(&tokens).await.remove(0), token);
    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Ok(64));
    assert!(cluster.domain.last_entry().unwrap().resources.contains(&old_arn));

    let restarted = open(cluster.clone()).await;
    assert_eq!(sign(&restarted, &token, ECDSA, 32).await, Err(CKR_KEY_HANDLE_INVALID));
    assert_eq!(cluster.count_entries("Sign"), 1);
}

#[tokio::test]
async fn an_agent_starts_during_an_outage_or_with_a_disabled_key_and_gets_the_token_later() {
    let cluster = cluster_with_key();
    let token = describe(&open(cluster.clone()).await).await.remove(0);
    cluster.budget.set(0);
    let tokens = open(cluster.clone()).await;
    assert!(describe(&tokens).await.is_empty());
    cluster.budget.set(usize::MAX);
    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Err(CKR_DEVICE_ERROR));
    tokens.load_missing().await;
    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Ok(64));

    cluster.disable("alias/ca");
    let status = open(cluster.clone()).await.statuses().remove(0);
    assert!(status.contains("DisabledException"), "{status}");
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
    let token = describe(&tokens).await.remove(0);
    assert_eq!(sign(&tokens, &token, ECDSA, 32).await, Err(CKR_DEVICE_ERROR));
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
        (with_key(&create_key(&cluster, "ECC_NIST_P256", "KEY_AGREEMENT")), "no mechanism"),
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
        (vec![option(long), option(&format!("{long}-2"))], "would both have the token"),
        (vec![option("alias/ca"); 65], "at most 64 keys"),
    ];
    for (options, problem) in cases {
        let error = Tokens::new(cluster.clone(), options).err().unwrap().to_string();
        assert!(error.contains(problem), "{error}");
    }
}
