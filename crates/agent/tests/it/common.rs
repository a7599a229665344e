//! A domain behind the trait `Cluster`, and a client of the transit engine.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_agent::transit::Engine;
use conclave_agent::{CallError, Cluster, EncodedCall, EncodedResult};
use conclave_api::codec::find_codecs;
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Lets a number of calls pass, and fails all later calls.
pub(crate) struct CallBudget(AtomicUsize);

impl CallBudget {
    pub(crate) fn set(&self, calls: usize) {
        self.0.store(calls, Ordering::Relaxed);
    }

    pub(crate) fn spend(&self) -> bool {
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }
}

pub(crate) struct TestCluster {
    pub(crate) domain: Arc<TestDomain>,
    pub(crate) budget: CallBudget,
    /// The number of items in each batch so far.
    pub(crate) batches: Mutex<Vec<usize>>,
    principal: &'static str,
}

impl TestCluster {
    pub(crate) fn new(domain: Arc<TestDomain>, principal: &'static str) -> Arc<Self> {
        Arc::new(Self {
            domain,
            principal,
            batches: Mutex::default(),
            budget: CallBudget(usize::MAX.into()),
        })
    }

    pub(crate) fn create_key(&self, request: v1::CreateKeyRequest) -> String {
        let created: v1::CreateKeyResponse = self.domain.call("admin", request).unwrap();
        created.key_metadata.unwrap().key_id
    }

    pub(crate) fn describe(&self, key: &str) -> v1::KeyMetadata {
        let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
        self.domain.call::<v1::DescribeKeyResponse>("admin", request).unwrap().key_metadata.unwrap()
    }

    pub(crate) fn disable(&self, key: &str) {
        let request = v1::DisableKeyRequest { key_id: self.describe(key).arn };
        self.domain.call::<v1::DisableKeyResponse>("admin", request).unwrap();
    }

    /// Forbids `action` on the key to everybody.
    pub(crate) fn deny(&self, key: &str, action: &str) {
        let statement = |effect, action| json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": "*" });
        let statements = [statement("Allow", "kms:*"), statement("Deny", action)];
        let policy = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
        let request = v1::PutKeyPolicyRequest {
            key_id: self.describe(key).arn,
            policy,
            ..Default::default()
        };
        self.domain.call::<v1::PutKeyPolicyResponse>("admin", request).unwrap();
    }

    pub(crate) fn count_keys(&self) -> usize {
        self.domain
            .call::<v1::ListKeysResponse>("admin", v1::ListKeysRequest::default())
            .unwrap()
            .keys
            .len()
    }

    pub(crate) fn count_entries(&self, action: &str) -> usize {
        self.domain.entries().iter().filter(|entry| entry.action == action).count()
    }
}

impl Cluster for TestCluster {
    fn execute(
        &self,
        operation: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            // Concurrent requests interleave at each call.
            tokio::task::yield_now().await;
            if !self.budget.spend() {
                return Err(CallError::Unavailable("no node".to_owned()));
            }
            let codec = find_codecs(operation).unwrap().grpc;
            let response = (codec.decode)(request.into())
                .and_then(|request| self.domain.run(self.principal, &request));
            response.and_then(codec.encode).map_err(|error| CallError::Refused {
                name: error.name.unwrap().to_owned(),
                cause: error.cause,
                message: error.message,
            })
        })
    }

    fn execute_batch(&self, calls: Vec<EncodedCall>) -> BoxFuture<'_, Vec<EncodedResult>> {
        self.batches.lock().push(calls.len());
        Box::pin(join_all(calls.into_iter().map(|(name, request)| self.execute(name, request))))
    }
}

pub(crate) struct Transit {
    pub(crate) cluster: Arc<TestCluster>,
    pub(crate) engine: Engine,
}

impl Transit {
    pub(crate) fn new(domain: Arc<TestDomain>, principal: &'static str) -> Self {
        let cluster = TestCluster::new(domain, principal);
        Self { engine: Engine::new(cluster.clone(), vec!["transit".parse().unwrap()]), cluster }
    }

    /// A new domain with the key `k`.
    pub(crate) async fn with_key(settings: Value) -> Self {
        let transit = Self::new(Arc::default(), "admin");
        transit.write("keys/k", settings).await;
        transit
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let reply = self
            .engine
            .execute(method, &format!("/v1/transit/{path}"), body.to_string().as_bytes())
            .await;
        (reply.status.as_u16(), reply.body)
    }

    pub(crate) async fn write(&self, path: &str, body: Value) -> Value {
        let (status, mut body) = self.send("PUT", path, body).await;
        assert_eq!(status, 200, "{path}: {body}");
        body["data"].take()
    }

    pub(crate) async fn assert_refused(&self, path: &str, request: Value, status: u16, text: &str) {
        let (found, body) = self.send("POST", path, request).await;
        assert!(
            found == status && body["errors"][0].to_string().contains(text),
            "{path}, {text}: {found} {body}"
        );
    }
}

pub(crate) fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// The bytes of base64, or of `vault:vN:BASE64`.
pub(crate) fn decode(text: &Value) -> Vec<u8> {
    STANDARD.decode(text.as_str().unwrap().rsplit(':').next().unwrap()).unwrap()
}

/// The fields of both objects; those of `changes` win.
pub(crate) fn with(base: &Value, changes: Value) -> Value {
    let mut merged = base.as_object().unwrap().clone();
    merged.extend(changes.as_object().unwrap().clone());
    merged.into()
}
