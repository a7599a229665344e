//! The served keys: their lookup in the cluster, and the requests of the library.

use std::sync::{Arc, OnceLock};

use conclave_kms::Exception;
use conclave_pkcs11_wire::{Request, Response, TOKENS_MAX, Token, TokenName};
use conclave_proto::v1;
use cryptoki_sys::{CKR_DEVICE_ERROR, CKR_KEY_HANDLE_INVALID};
use futures::future::join_all;
use parking_lot::Mutex;

use super::certificates::{Certificate, read_chain};
use super::failure::Failure;
use super::key_option::KeyOption;
use super::mechanisms::perform;
use super::objects::describe_token;
use super::public_key::PublicKey;
use crate::cluster::{CallError, Cluster};
use crate::error::SetupError;

/// The tokens of an agent.
pub struct Tokens {
    cluster: Arc<dyn Cluster>,
    keys: Vec<ServedKey>,
}

struct ServedKey {
    option: KeyOption,
    chain: Vec<Certificate>,
    /// Set by the first successful lookup, and never changed, so a token keeps its key.
    loaded: OnceLock<LoadedKey>,
    /// The result of the last lookup, as a line for the log.
    status: Mutex<String>,
}

struct LoadedKey {
    public: PublicKey,
    token: Token,
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the key has no public key; give an asymmetric key")]
    NoPublicKey,
    #[error("no mechanism fits {0}; give an RSA key, or an ECC key with the usage SIGN_VERIFY")]
    Unsuitable(String),
    #[error(
        "the first certificate of the chain is for another public key; put the key's own first"
    )]
    ForeignChain,
    #[error("the name now leads to another key, {0}; to use it, restart the agent and the program")]
    Moved(String),
}

impl Tokens {
    /// Reads the chains, and looks up each key. Fails for a mistake in `options`. A key that is
    /// disabled, forbidden or out of reach only lacks its token for now, because the agent's other
    /// keys and protocols must not depend on it.
    pub async fn open(
        cluster: Arc<dyn Cluster>,
        options: Vec<KeyOption>,
    ) -> Result<Self, SetupError> {
        if options.len() > TOKENS_MAX {
            return Err(SetupError::Invalid(format!(
                "an agent serves at most {TOKENS_MAX} keys through PKCS#11; start a second agent"
            )));
        }
        let mut keys: Vec<ServedKey> = Vec::new();
        for option in options {
            if let Some(other) = keys.iter().find(|other| other.option.label == option.label) {
                return Err(SetupError::Invalid(format!(
                    "{} and {} would both have the token {}; name one of them by its id or another alias",
                    other.option.key, option.key, option.label
                )));
            }
            let chain = option.chain.as_deref().map(read_chain).transpose()?.unwrap_or_default();
            keys.push(ServedKey {
                option,
                chain,
                loaded: OnceLock::new(),
                status: Mutex::default(),
            });
        }
        let results = join_all(keys.iter().map(|key| key.refresh(&*cluster))).await;
        for (key, result) in keys.iter().zip(results) {
            if let Some(error) = result.err().filter(LookupError::is_mistake) {
                let name = &key.option.key;
                return Err(SetupError::Invalid(format!("cannot serve {name}: {error}")));
            }
        }
        Ok(Self { cluster, keys })
    }

    /// One line for each key: its URI, or a warning.
    pub fn statuses(&self) -> Vec<String> {
        self.keys.iter().map(|key| key.status.lock().clone()).collect()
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
            Request::Describe => {
                return Ok(Response::Tokens(self.loaded().map(|key| key.token.clone()).collect()));
            }
            Request::Perform { token, mechanism, data } => (token, mechanism, data),
        };
        let key = self.find(&name)?;
        match perform(&*self.cluster, &key.public, mechanism, data).await {
            Ok(output) => Ok(Response::Output(output.into())),
            Err(Failure { code, reason }) => {
                Err(Failure::new(code, format!("cannot use {}: {reason}", name.label)))
            }
        }
    }

    async fn refresh(&self, is_due: fn(&ServedKey) -> bool) {
        let due = self.keys.iter().filter(|key| is_due(key));
        join_all(due.map(|key| key.refresh(&*self.cluster))).await;
    }

    fn loaded(&self) -> impl Iterator<Item = &LoadedKey> {
        self.keys.iter().filter_map(|key| key.loaded.get())
    }

    fn find(&self, name: &TokenName) -> Result<&LoadedKey, Failure> {
        let served = self.keys.iter().find(|key| key.option.label == name.label);
        match served.map(|key| key.loaded.get()) {
            Some(Some(key)) if key.token.name == *name => Ok(key),
            Some(None) => Err(Failure::new(
                CKR_DEVICE_ERROR,
                format!("cannot use {} before its lookup succeeds; see above", name.label),
            )),
            _ => Err(Failure::new(
                CKR_KEY_HANDLE_INVALID,
                format!(
                    "a program uses the token {:?} of an earlier agent, whose key this agent lacks; restart the program",
                    name.label
                ),
            )),
        }
    }
}

impl ServedKey {
    /// Looks up the key, and records the result in the status.
    async fn refresh(&self, cluster: &dyn Cluster) -> Result<(), LookupError> {
        let result = self.look_up(cluster).await;
        let label = &self.option.label;
        let status = match (&result, self.loaded.get()) {
            (Ok(()), _) => format!("pkcs11: {label} is {}", self.option.uri()),
            (Err(error), None) => format!("warning: pkcs11: {label} has no token yet: {error}"),
            // An outage says nothing about the alias, and has its own warnings.
            (Err(LookupError::Call(CallError::Unavailable(_))), Some(_)) => return Ok(()),
            (Err(error), Some(key)) => {
                format!("warning: pkcs11: {label} stays {}, but: {error}", key.public.arn)
            }
        };
        *self.status.lock() = status;
        result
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
        if self.chain.first().is_some_and(|certificate| certificate.spki != public.spki) {
            return Err(LookupError::ForeignChain);
        }
        let token = describe_token(&self.option.label, &public, &self.chain);
        let token = token.ok_or_else(CallError::malformed)?;
        self.loaded.get_or_init(|| LoadedKey { public, token });
        Ok(())
    }
}

impl LookupError {
    /// Whether the operator has to change the agent's flags.
    fn is_mistake(&self) -> bool {
        match self {
            Self::Call(error) => error.is_wrong_key(),
            Self::NoPublicKey | Self::Unsuitable(_) | Self::ForeignChain | Self::Moved(_) => true,
        }
    }
}
