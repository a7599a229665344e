//! The served keys: their lookup in the cluster, and the requests of the library.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use conclave_crypto::sha256;
use conclave_kms::Exception;
use conclave_pkcs11_wire::{KEYS_MAX, Key, KeyName, Request, Response, Slot};
use conclave_proto::v1;
use cryptoki_sys::{CKF_DERIVE, CKR_DEVICE_ERROR, CKR_KEY_HANDLE_INVALID};
use futures::future::join_all;
use parking_lot::Mutex;

use super::certificates::{Certificate, read_chain};
use super::failure::Failure;
use super::key_option::KeyOption;
use super::mechanisms::perform;
use super::objects::{describe_key, drop_repeated_issuers};
use super::public_key::PublicKey;
use crate::cluster::{CallError, Cluster};
use crate::error::SetupError;
use crate::followed_file::{FileRole, FollowedFile};

/// Most programs need only the key, so a token does not depend on its chain.
const CHAIN: FileRole<Vec<Certificate>> = FileRole {
    protocol: "pkcs11",
    without: "a token has no certificates",
    kept_as: Some("chain"),
    inspect: |_| None,
};

/// The tokens of an agent.
pub struct Tokens {
    cluster: Arc<dyn Cluster>,
    keys: Vec<ServedKey>,
}

struct ServedKey {
    option: KeyOption,
    chain: Option<FollowedFile<Vec<Certificate>>>,
    /// Set by the first successful lookup, and never changed, so a token keeps its key.
    loaded: Arc<OnceLock<LoadedKey>>,
    /// Why the last lookup has failed.
    problem: Mutex<Option<String>>,
}

struct LoadedKey {
    public: PublicKey,
    name: KeyName,
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the key has no public key; give an asymmetric key")]
    NoPublicKey,
    #[error("no mechanism fits {0}; give an RSA or an ECC key")]
    Unsuitable(String),
    #[error("the name now leads to another key, {0}; to use it, restart the agent and the program")]
    Moved(String),
}

impl Tokens {
    /// Fails only for `options` that no state of the cluster or of the files could make right.
    /// There is no token before [`Self::load_missing`].
    pub fn new(cluster: Arc<dyn Cluster>, options: Vec<KeyOption>) -> Result<Self, SetupError> {
        if options.len() > KEYS_MAX {
            return Err(SetupError::Invalid(format!(
                "an agent serves at most {KEYS_MAX} keys through PKCS#11; start a second agent"
            )));
        }
        let mut keys: Vec<ServedKey> = Vec::new();
        for option in options {
            for other in &keys {
                check_labels(&other.option, &option)?;
            }
            keys.push(ServedKey::new(option));
        }
        Ok(Self { cluster, keys })
    }

    /// One line for each key: its URI, or a warning.
    pub fn statuses(&self) -> Vec<String> {
        let status = |key: &ServedKey| match &*key.problem.lock() {
            Some(problem) => format!("warning: {problem}"),
            None => format!("pkcs11: {} is {}", key.option.label, key.option.uri()),
        };
        self.keys.iter().map(status).collect()
    }

    /// Looks up the keys and reads the chains. Returns the problems that a start would warn of.
    pub async fn check(&self) -> Vec<String> {
        self.load_missing().await;
        self.load_chains().await;
        let of_keys = self.keys.iter().filter_map(|key| key.problem.lock().clone());
        of_keys.chain(self.chains().flat_map(FollowedFile::problems)).collect()
    }

    /// Reads the files with the certificates.
    pub async fn load_chains(&self) {
        join_all(self.chains().map(FollowedFile::reload)).await;
    }

    pub(super) async fn follow_chains(&self, log: &dyn Fn(&str)) {
        join_all(self.chains().map(|chain| chain.follow(log))).await;
    }

    /// Looks up the keys that have no token yet.
    pub async fn load_missing(&self) {
        self.refresh(|key| key.loaded.get().is_none()).await;
    }

    /// Finds out whether an alias has moved. Changes no token.
    pub async fn check_aliases(&self) {
        self.refresh(|key| key.option.is_alias && key.loaded.get().is_some()).await;
    }

    /// Answers a whole message of the library.
    pub async fn execute(&self, message: &[u8]) -> Result<Response, Failure> {
        let (name, mechanism, data) = match Request::decode(message)? {
            Request::DescribeKeys => return Ok(Response::Keys(self.describe_keys())),
            Request::DescribeSlots => return Ok(Response::Slots(self.describe_slots())),
            Request::Perform { key, mechanism, data } => (key, mechanism, data),
        };
        let key = self.find(&name)?;
        match perform(&*self.cluster, &key.public, mechanism, data).await {
            Ok(output) => Ok(Response::Output(output.into())),
            Err(Failure { code, reason }) => {
                Err(Failure::new(code, format!("cannot use {}: {reason}", name.label)))
            }
        }
    }

    /// The library that asks for this description cannot derive.
    fn describe_keys(&self) -> Vec<Key> {
        let loaded = self.keys.iter().filter_map(ServedKey::describe);
        loaded.filter(|key| key.mechanism_flags & CKF_DERIVE == 0).collect()
    }

    /// A shared token stands at the place of its first option.
    fn describe_slots(&self) -> Vec<Slot> {
        let mut slots: Vec<Slot> = Vec::new();
        for served in &self.keys {
            let label = served.option.token_label();
            let index = slots.iter().position(|slot| slot.label == label).unwrap_or(slots.len());
            if index == slots.len() {
                slots.push(empty_slot(label));
            }
            match served.describe() {
                Some(key) if served.option.shared_token.is_some() => slots[index].keys.push(key),
                Some(key) => slots[index] = Slot::of_key(key),
                None => {}
            }
        }
        for slot in slots.iter_mut().filter(|slot| slot.keys.len() > 1) {
            drop_repeated_issuers(&mut slot.keys);
        }
        slots
    }

    async fn refresh(&self, is_due: fn(&ServedKey) -> bool) {
        let due = self.keys.iter().filter(|key| is_due(key));
        join_all(due.map(|key| key.refresh(&*self.cluster))).await;
    }

    fn chains(&self) -> impl Iterator<Item = &FollowedFile<Vec<Certificate>>> {
        self.keys.iter().filter_map(|key| key.chain.as_ref())
    }

    fn find(&self, name: &KeyName) -> Result<&LoadedKey, Failure> {
        let served = self.keys.iter().find(|key| key.option.label == name.label);
        match served.map(|key| key.loaded.get()) {
            Some(Some(key)) if key.name == *name => Ok(key),
            Some(None) => Err(Failure::new(
                CKR_DEVICE_ERROR,
                format!("cannot use {} before its lookup succeeds; see above", name.label),
            )),
            _ => Err(Failure::new(
                CKR_KEY_HANDLE_INVALID,
                format!(
                    "a program uses the key {:?} of an earlier agent, which this agent lacks; restart the program",
                    name.label
                ),
            )),
        }
    }
}

impl ServedKey {
    fn new(option: KeyOption) -> Self {
        let loaded = Arc::new(OnceLock::new());
        let key = Arc::clone(&loaded);
        // Blocking: a followed file runs its loader on a neighbour's thread.
        let chain = option
            .chain
            .clone()
            .map(|path| FollowedFile::new(path, CHAIN, move |path| read_chain_of(key.get(), path)));
        let problem = format!("pkcs11: {} has no token yet: no node has answered", option.label);
        Self { option, chain, loaded, problem: Mutex::new(Some(problem)) }
    }

    fn describe(&self) -> Option<Key> {
        let key = self.loaded.get()?;
        let chain = self.chain.as_ref().and_then(FollowedFile::content);
        // The chain may have been read before the key was known.
        let chain = chain.filter(|chain| key.owns(chain)).unwrap_or_default();
        describe_key(&self.option.label, &key.public, &chain)
    }

    /// Looks up the key, and records any problem.
    async fn refresh(&self, cluster: &dyn Cluster) {
        let result = self.look_up(cluster).await;
        let label = &self.option.label;
        *self.problem.lock() = match (result, self.loaded.get()) {
            (Ok(()), _) => None,
            (Err(error), None) => Some(format!("pkcs11: {label} has no token yet: {error}")),
            // An outage says nothing about the alias, and has its own warnings.
            (Err(LookupError::Call(CallError::Unavailable(_))), Some(_)) => return,
            (Err(error), Some(key)) => {
                Some(format!("pkcs11: {label} stays {}, but: {error}", key.public.arn))
            }
        };
    }

    async fn look_up(&self, cluster: &dyn Cluster) -> Result<(), LookupError> {
        let request =
            v1::GetPublicKeyRequest { key_id: self.option.key.clone(), ..Default::default() };
        let response = match cluster.call(request).await {
            Err(error) if error.is(Exception::UnsupportedOperation) => {
                return Err(LookupError::NoPublicKey);
            }
            result => result?,
        };
        if let Some(key) = self.loaded.get() {
            let is_same = key.public.arn == response.key_id;
            return if is_same { Ok(()) } else { Err(LookupError::Moved(response.key_id)) };
        }
        let unsuitable =
            || LookupError::Unsuitable(format!("{} for {}", response.key_spec, response.key_usage));
        let public = PublicKey::parse(&response).ok_or_else(unsuitable)?;
        let key = describe_key(&self.option.label, &public, &[]);
        let name = key.ok_or_else(CallError::malformed)?.name;
        self.loaded.get_or_init(|| LoadedKey { public, name });
        Ok(())
    }
}

impl LoadedKey {
    fn owns(&self, chain: &[Certificate]) -> bool {
        chain.first().is_some_and(|certificate| certificate.spki == self.public.spki)
    }
}

/// The serial number follows from the label, so it stays while the keys of a shared token change.
fn empty_slot(label: &str) -> Slot {
    let hash = sha256(&[label.as_bytes()]);
    Slot {
        label: label.to_owned(),
        serial: std::array::from_fn(|index| hash[index]),
        keys: Vec::new(),
    }
}

fn check_labels(first: &KeyOption, second: &KeyOption) -> Result<(), SetupError> {
    let token = first.token_label();
    let problem = if first.label == second.label {
        format!("label {}; name one of them by its id or another alias", first.label)
    } else if token == second.token_label() && first.shared_token != second.shared_token {
        format!("token {token}; to share it, write @{token} after both")
    } else {
        return Ok(());
    };
    Err(SetupError::Invalid(format!(
        "{} and {} would both have the {problem}",
        first.key, second.key
    )))
}

/// `key` is `None` until its lookup succeeds.
fn read_chain_of(key: Option<&LoadedKey>, path: &Path) -> Result<Vec<Certificate>, SetupError> {
    let chain = read_chain(path)?;
    if key.is_some_and(|key| !key.owns(&chain)) {
        return Err(SetupError::Invalid(format!(
            "the first certificate of {} is for another public key; put the key's own first",
            path.display()
        )));
    }
    Ok(chain)
}
