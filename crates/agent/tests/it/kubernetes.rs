//! The KMS v2 provider.

use std::sync::Arc;
use std::time::Duration;

use conclave_agent::kubernetes::v2::key_management_service_server::KeyManagementService;
use conclave_agent::kubernetes::{Provider, ProviderKey, v2};
use conclave_input::time::HOUR;
use conclave_proto::v1;
use futures::future::join_all;
use tonic::{Code, Request};

use crate::common::TestCluster;

const SEED: [u8; 32] = [7; 32];

fn start(interval: Duration) -> (Arc<TestCluster>, String, Provider) {
    let cluster = TestCluster::new(Arc::default(), "key-user");
    let key = cluster.create_key(Default::default());
    let provider = Provider::new(cluster.clone(), key.parse().unwrap(), interval);
    (cluster, key, provider)
}

async fn status(provider: &Provider) -> v2::StatusResponse {
    provider.status(Request::new(Default::default())).await.unwrap().into_inner()
}

async fn encrypt(provider: &Provider) -> v2::DecryptRequest {
    let request = v2::EncryptRequest { plaintext: SEED.into(), ..Default::default() };
    let v2::EncryptResponse { ciphertext, key_id, .. } =
        provider.encrypt(Request::new(request)).await.unwrap().into_inner();
    v2::DecryptRequest { ciphertext, key_id, ..Default::default() }
}

async fn decrypt(provider: &Provider, request: v2::DecryptRequest) -> Result<Vec<u8>, Code> {
    let response = provider.decrypt(Request::new(request)).await;
    response.map(|response| response.into_inner().plaintext).map_err(|status| status.code())
}

#[tokio::test]
async fn many_probes_share_one_check_but_a_disable_stops_the_next_use() {
    let (cluster, key, provider) = start(HOUR);
    for answer in join_all((0..50).map(|_| status(&provider))).await {
        assert_eq!(
            [answer.version, answer.healthz, answer.key_id],
            ["v2", "ok", &format!("{key}/v1")]
        );
    }
    assert_eq!([cluster.count_entries("Encrypt"), cluster.count_entries("Decrypt")], [1, 1]);
    let stored = encrypt(&provider).await;
    cluster.disable(&key);
    assert_eq!(decrypt(&provider, stored).await, Err(Code::FailedPrecondition));
}

#[tokio::test]
async fn a_denied_version_does_not_decrypt() {
    let (cluster, key, provider) = start(HOUR);
    let stored = encrypt(&provider).await;
    for (version, is_allowed) in [(2, true), (1, false)] {
        let policy = serde_json::json!({ "Statement": [
            { "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" },
            { "Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*",
              "Condition": { "NumericEquals": { "conclave:KeyVersion": version } } },
        ]});
        let policy = policy.to_string();
        let request = v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() };
        cluster.domain.call::<v1::PutKeyPolicyResponse>("admin", request).unwrap();
        assert_eq!(decrypt(&provider, stored.clone()).await.is_ok(), is_allowed);
    }
}

#[tokio::test]
async fn a_further_account_uses_its_own_key_and_no_other() {
    let (first, foreign, _) = start(HOUR);
    let operators = vec!["pay.ada".to_owned(), "pay.ben".to_owned()];
    let account = v1::CreateAccountRequest { name: "pay".into(), operators, ..Default::default() };
    first.domain.call::<v1::CreateAccountResponse>("operator", account).unwrap();
    let roles = vec!["key-administrator".to_owned(), "key-user".to_owned()];
    let user = v1::CreatePrincipalRequest { name: "pay.k8s".into(), roles, ..Default::default() };
    first.domain.call::<v1::CreatePrincipalResponse>("pay.ada", user).unwrap();
    let created: v1::CreateKeyResponse =
        first.domain.call("pay.k8s", v1::CreateKeyRequest::default()).unwrap();
    let own = created.key_metadata.unwrap();

    let cluster = TestCluster::new(first.domain.clone(), "pay.k8s");
    let provider = |key: &str| Provider::new(cluster.clone(), key.parse().unwrap(), HOUR);
    let stored = encrypt(&provider(&own.key_id)).await;
    assert_eq!(decrypt(&provider(&own.arn), stored).await.unwrap(), SEED);
    assert_ne!(status(&provider(&first.describe(&foreign).arn)).await.healthz, "ok");
}

#[tokio::test]
async fn the_cached_key_id_never_lags_behind_an_encryption() {
    let (cluster, key, provider) = start(HOUR);
    let old = encrypt(&provider).await;
    assert_eq!(status(&provider).await.key_id, old.key_id);
    let request = v1::RotateKeyOnDemandRequest { key_id: key.clone() };
    cluster.domain.call::<v1::RotateKeyOnDemandResponse>("admin", request).unwrap();
    assert_eq!(encrypt(&provider).await.key_id, format!("{key}/v2"));
    assert_eq!(status(&provider).await.key_id, format!("{key}/v2"));
    assert_eq!(decrypt(&provider, old).await.unwrap(), SEED);
}

#[tokio::test]
async fn the_check_names_an_outage_and_a_missing_right_to_decrypt() {
    let (cluster, key, provider) = start(Duration::ZERO);
    cluster.budget.set(0);
    assert_eq!(status(&provider).await.healthz, "no node");
    cluster.budget.set(usize::MAX);
    assert_eq!(status(&provider).await.healthz, "ok");
    cluster.deny(&key, "kms:Decrypt");
    assert!(status(&provider).await.healthz.starts_with("AccessDeniedException"));
}

#[tokio::test]
async fn only_the_seeds_of_the_one_key_decrypt() {
    let (cluster, key, provider) = start(HOUR);
    let good = encrypt(&provider).await;
    let other = Provider::new(
        cluster.clone(),
        cluster.create_key(Default::default()).parse().unwrap(),
        HOUR,
    );
    let request =
        v1::EncryptRequest { key_id: key.clone(), plaintext: SEED.into(), ..Default::default() };
    let no_seed: v1::EncryptResponse = cluster.domain.call("admin", request).unwrap();
    for request in [
        encrypt(&other).await,
        v2::DecryptRequest { ciphertext: no_seed.ciphertext_blob, ..good.clone() },
        v2::DecryptRequest { key_id: format!("{key}/v2"), ..good.clone() },
        v2::DecryptRequest { annotations: [("a.b".to_owned(), vec![1])].into(), ..good },
    ] {
        assert_eq!(decrypt(&provider, request).await, Err(Code::InvalidArgument));
    }
    for alias in ["k", "alias/k", "arn:aws:kms:local:000000000000:alias/k"] {
        assert!(alias.parse::<ProviderKey>().is_err());
    }
}
