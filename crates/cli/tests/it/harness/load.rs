//! Records the history of client operations, and checks the history against the audit log.
//!
//! Every operation has a unique request id and ends in one of four outcomes. The check is linear in
//! the number of operations, because every decided operation carries its revision.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::time::{Duration, Instant, SystemTime};

use conclave_audit::export::Line;
use conclave_client::{Client, ClientConfig, ClientError, Endpoint, Reply, RequestId};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::audit::{Entry, Outcome as AuditOutcome};
use conclave_proto::v1;

use super::{Cluster, run};

/// Log index and position.
pub type Revision = (u64, u32);

/// Creates a client with all built-in roles and separate connections. The client starts at node index
/// `first` (modulo the number of nodes) and fails over to the following nodes.
pub fn client(cluster: &Cluster, first: usize, timeout: Duration) -> Client {
    client_as(cluster, "dev", first, timeout)
}

/// Like [`client`], with the certificate of `principal`.
pub fn client_as(cluster: &Cluster, principal: &str, first: usize, timeout: Duration) -> Client {
    let file = |extension| cluster.pki().join(format!("{principal}.{extension}"));
    let ca = cluster.env()["CONCLAVE_CA_CERT"].clone().into();
    let files = TlsFiles { ca, cert: file("pem"), key: file("key") };
    let tls = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).unwrap();
    let mut endpoints: Vec<Endpoint> =
        cluster.nodes.iter().map(|node| node.api.parse().unwrap()).collect();
    let count = endpoints.len();
    endpoints.rotate_left(first % count);
    Client::new(ClientConfig { endpoints, domain: None, tls, timeout }).unwrap()
}

/// A request. Keys are named by ARN, as in the audit log.
#[derive(Clone, Debug)]
pub enum Action {
    CreateKey,
    DisableKey { key: String },
    EnableKey { key: String },
    Encrypt { key: String, plaintext: Vec<u8> },
    Decrypt { key: String, ciphertext: Vec<u8> },
}

impl Action {
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateKey => "CreateKey",
            Self::DisableKey { .. } => "DisableKey",
            Self::EnableKey { .. } => "EnableKey",
            Self::Encrypt { .. } => "Encrypt",
            Self::Decrypt { .. } => "Decrypt",
        }
    }

    pub fn is_mutation(&self) -> bool {
        matches!(self, Self::CreateKey | Self::DisableKey { .. } | Self::EnableKey { .. })
    }

    pub fn key(&self) -> Option<&str> {
        match self {
            Self::CreateKey => None,
            Self::DisableKey { key }
            | Self::EnableKey { key }
            | Self::Encrypt { key, .. }
            | Self::Decrypt { key, .. } => Some(key),
        }
    }
}

/// The result of an acknowledged operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Key { arn: String, state: String },
    Ciphertext(Vec<u8>),
    Plaintext(Vec<u8>),
}

/// The outcome of an operation, as seen by the client.
#[derive(Clone, Debug)]
pub enum Outcome {
    Acknowledged {
        revision: Revision,
        response: Response,
    },
    /// The cluster refused the operation.
    Refused {
        name: String,
        revision: Option<Revision>,
    },
    /// The operation certainly had no effect.
    NotApplied,
    /// The operation may have been applied once, or may still be applied.
    Unknown,
}

/// A completed operation, including all retries.
#[derive(Clone, Debug)]
pub struct Operation {
    pub action: Action,
    pub request_id: RequestId,
    pub began: Instant,
    pub ended: Instant,
    pub outcome: Outcome,
}

impl Operation {
    pub fn acknowledged(&self) -> Option<(Revision, &Response)> {
        match &self.outcome {
            Outcome::Acknowledged { revision, response } => Some((*revision, response)),
            _ => None,
        }
    }

    /// The revision of the decision, if the client received it.
    pub fn revision(&self) -> Option<Revision> {
        match &self.outcome {
            Outcome::Acknowledged { revision, .. } => Some(*revision),
            Outcome::Refused { revision, .. } => *revision,
            Outcome::NotApplied | Outcome::Unknown => None,
        }
    }

    #[allow(dead_code, reason = "only the tests of the promises call it")]
    pub fn is_refused_as(&self, expected: &str) -> bool {
        matches!(&self.outcome, Outcome::Refused { name, .. } if name == expected)
    }
}

/// Sends an operation under a new request id, with the retries of the client library.
pub async fn send(client: &Client, action: Action) -> Operation {
    let request_id = RequestId::random();
    let client = client.with_request_id(request_id.clone());
    let began = Instant::now();
    let result = call(&client, &action).await;
    let ended = Instant::now();
    let at = |it: conclave_client::Revision| (it.log_index, it.position);
    let outcome = match result {
        Ok(reply) => Outcome::Acknowledged {
            revision: reply.revision.map(at).expect("every answer carries its revision"),
            response: reply.value,
        },
        Err(ClientError::Refused(refusal)) => {
            Outcome::Refused { revision: refusal.revision.map(at), name: refusal.name }
        }
        Err(ClientError::Unreachable { .. }) => Outcome::NotApplied,
        Err(ClientError::OutcomeUnknown { .. }) => Outcome::Unknown,
        Err(error) => panic!("{} could not be sent: {error}", action.name()),
    };
    Operation { action, request_id, began, ended, outcome }
}

async fn call(client: &Client, action: &Action) -> Result<Reply<Response>, ClientError> {
    let changed = |key: Option<v1::KeyChange>| {
        let key = key.unwrap_or_default();
        Response::Key { arn: key.arn, state: key.key_state }
    };
    match action.clone() {
        Action::CreateKey => {
            let reply = client.create_key(v1::CreateKeyRequest::default()).await?;
            let created =
                |key: v1::KeyMetadata| Response::Key { arn: key.arn, state: key.key_state };
            Ok(reply.map(|value| created(value.key_metadata.unwrap_or_default())))
        }
        Action::DisableKey { key } => {
            let reply = client.disable_key(v1::DisableKeyRequest { key_id: key }).await?;
            Ok(reply.map(|value| changed(value.key)))
        }
        Action::EnableKey { key } => {
            let reply = client.enable_key(v1::EnableKeyRequest { key_id: key }).await?;
            Ok(reply.map(|value| changed(value.key)))
        }
        Action::Encrypt { key, plaintext } => {
            let request = v1::EncryptRequest { key_id: key, plaintext, ..Default::default() };
            Ok(client
                .encrypt(request)
                .await?
                .map(|value| Response::Ciphertext(value.ciphertext_blob)))
        }
        Action::Decrypt { key, ciphertext } => {
            let request = v1::DecryptRequest {
                ciphertext_blob: ciphertext,
                key_id: key,
                ..Default::default()
            };
            Ok(client.decrypt(request).await?.map(|value| Response::Plaintext(value.plaintext)))
        }
    }
}

/// An export of the audit log, accepted by `audit verify`.
pub struct AuditLog {
    entries: Vec<(Revision, Entry)>,
    /// The cluster time of every revision, in Unix milliseconds.
    stamps_ms: HashMap<Revision, u64>,
    /// The log index and commitment of every audit entry, in order.
    commitments: Vec<(u64, [u8; 32])>,
}

impl AuditLog {
    /// Exports the log as the auditor and verifies the export.
    pub fn export(cluster: &Cluster) -> Self {
        let file = cluster.dir.path().join("export.jsonl");
        run(cluster.cli_as("auditor").args(["audit", "export", "--out"]).arg(&file));
        run(cluster.cli_as("auditor").args(["audit", "verify", "--in"]).arg(&file));
        let text = fs::read(&file).unwrap();
        let (mut entries, mut stamps_ms, mut commitments) =
            (Vec::new(), HashMap::new(), Vec::new());
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            if let Line::Entry(step) = Line::parse(line).unwrap() {
                let revision = (step.data.log_index, step.data.position);
                stamps_ms.insert(revision, step.data.time_ms);
                commitments.push((step.data.log_index, step.data.commitment));
                entries.push((revision, step.entry));
            }
        }
        Self { entries, stamps_ms, commitments }
    }

    pub fn entry(&self, revision: Revision) -> Option<&Entry> {
        self.entries.iter().find(|(at, _)| *at == revision).map(|(_, entry)| entry)
    }

    /// The cluster time of a revision, in Unix milliseconds.
    pub fn stamp_ms(&self, revision: Revision) -> Option<u64> {
        self.stamps_ms.get(&revision).copied()
    }

    /// The log index and commitment of every audit entry. A commitment serves to locate a log entry
    /// in a file.
    pub fn commitments(&self) -> &[(u64, [u8; 32])] {
        &self.commitments
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Asserts that the log matches the outcome of every operation, and contains no mutation twice.
    pub fn assert_matches(&self, ops: &[Operation]) {
        let by_revision: HashMap<Revision, &Entry> =
            self.entries.iter().map(|(revision, entry)| (*revision, entry)).collect();
        assert_eq!(by_revision.len(), self.entries.len(), "a revision names two entries");
        let mut by_request: HashMap<&str, Vec<&Entry>> = HashMap::new();
        for (_, entry) in &self.entries {
            by_request.entry(&entry.request_id).or_default().push(entry);
        }

        for op in ops {
            let entries =
                by_request.get(op.request_id.as_str()).map(Vec::as_slice).unwrap_or_default();
            let done =
                entries.iter().filter(|entry| entry.outcome() == AuditOutcome::Success).count();
            let at = op.revision().map(|revision| {
                let entry = by_revision.get(&revision);
                let entry = entry.unwrap_or_else(|| panic!("no entry at {revision:?}: {op:?}"));
                assert_eq!(entry.request_id, op.request_id.as_str(), "{op:?}");
                assert_eq!(entry.action, op.action.name(), "{op:?}");
                *entry
            });
            match (&op.outcome, at) {
                (Outcome::Acknowledged { response, .. }, Some(entry)) => {
                    assert_eq!(entry.outcome(), AuditOutcome::Success, "{op:?}");
                    let key = match (response, op.action.key()) {
                        (Response::Key { arn, .. }, _) => arn,
                        (_, key) => key.unwrap(),
                    };
                    assert_eq!(entry.resources, [key], "{op:?}");
                }
                (Outcome::Refused { name, .. }, Some(entry)) => {
                    assert_eq!(entry.outcome(), AuditOutcome::Refused, "{op:?}");
                    assert!(entry.reason.starts_with(name), "{op:?}: {}", entry.reason);
                }
                (Outcome::Refused { .. }, None) => panic!("refused and not audited: {op:?}"),
                (Outcome::NotApplied, _) => {
                    assert!(entries.is_empty(), "told that nothing was done: {op:?}\n{entries:?}");
                }
                (Outcome::Unknown, _) => {}
                (Outcome::Acknowledged { .. }, None) => unreachable!("its revision is looked up"),
            }
            if op.action.is_mutation() {
                let is_acknowledged = op.acknowledged().is_some();
                let refused = matches!(op.outcome, Outcome::Refused { .. });
                assert!(done <= usize::from(!refused), "done {done} times: {op:?}\n{entries:?}");
                assert!(!is_acknowledged || done == 1, "acknowledged and not done: {op:?}");
                assert!(entries.len() <= 1, "decided more than once: {op:?}\n{entries:?}");
            }
        }
    }

    /// Replays the log and asserts that every use agrees with the key's state. Returns for every
    /// created key whether the key ends up enabled.
    pub fn replay(&self) -> BTreeMap<String, bool> {
        let mut keys = BTreeMap::new();
        let mut last = (0, 0);
        for (revision, entry) in &self.entries {
            assert!(last < *revision, "the log's order is not that of revisions: {revision:?}");
            last = *revision;
            let Some(key) = entry.resources.first() else { continue };
            let disabled = entry.reason.starts_with("DisabledException");
            match (entry.action.as_str(), entry.outcome()) {
                ("CreateKey" | "EnableKey", AuditOutcome::Success) => {
                    keys.insert(key.clone(), true);
                }
                ("DisableKey", AuditOutcome::Success) => {
                    keys.insert(key.clone(), false);
                }
                ("Encrypt" | "Decrypt", AuditOutcome::Success) => {
                    assert!(keys[key], "used while disabled, at {revision:?}: {entry:?}");
                }
                ("Encrypt" | "Decrypt", AuditOutcome::Refused) if disabled => {
                    assert!(!keys[key], "refused while enabled, at {revision:?}: {entry:?}");
                }
                _ => {}
            }
        }
        keys
    }
}

/// Asserts that the revision order respects the real-time order of non-overlapping operations.
pub fn assert_real_time(ops: &[Operation]) {
    let decided = || ops.iter().filter_map(|op| op.revision().map(|revision| (op, revision)));
    let mut by_end: Vec<_> = decided().collect();
    by_end.sort_by_key(|(op, _)| op.ended);
    let mut by_begin: Vec<_> = decided().collect();
    by_begin.sort_by_key(|(op, _)| op.began);

    let mut ended = by_end.into_iter().peekable();
    let mut latest: Option<(&Operation, Revision)> = None;
    for (op, revision) in by_begin {
        while let Some(earlier) = ended.next_if(|(earlier, _)| earlier.ended < op.began) {
            latest = latest.filter(|known| known.1 > earlier.1).or(Some(earlier));
        }
        if let Some((earlier, at)) = latest {
            assert!(at < revision, "{earlier:?}\nwas over before this began: {op:?}");
        }
    }
}
