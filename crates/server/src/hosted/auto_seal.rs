//! The *automatic seals* of a node: the seals that unwrap the node's share without people.
//!
//! A stored share names its seal. A node that changes its seal needs the old seal and the new seal,
//! so the node runs every configured seal.
//!
//! Everybody who may encrypt at a KMS can make a share file, with a made-up domain around the file.
//! Only the domain id in the configuration exposes such a disk. So a KMS unwraps nothing without
//! this setting.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_crypto::sharing::Share;
use conclave_crypto::{Secret, SystemEntropy};
use conclave_hsm::PinSource;
use conclave_neighbour::Neighbour;
use conclave_proto::v1::SealedCause;
use conclave_remote_kms::RemoteKms;
use conclave_seal::kms::{KmsContext, KmsKeyArn};
use conclave_seal::shares::wrapped::WrappingKey;
use conclave_seal::{DomainId, EpochNumber, FileKey, RaftId, SealId, WrappedShare};
use conclave_transport::wait_while_isolated;
use parking_lot::Mutex;

use super::hsm_token::HsmToken;
use super::status_texts::{
    HSM_FAILED, KEY_FILE_FAILED, KMS_FAILED, NO_DOMAIN_ID, NO_HSM, NO_KEY_FILE,
};
use crate::config::{Config, KeySource};

/// Why an automatic seal has not wrapped or unwrapped a share.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AutoSealError {
    #[error("the configuration has no [seal.pkcs11] section")]
    NoHsm,
    #[error("{0}")]
    Hsm(String),
    #[error("{0}")]
    Kms(String),
    #[error("{0}")]
    KeyFile(String),
}

impl AutoSealError {
    /// An error of the seal that wraps `share`.
    pub(crate) fn of(share: &WrappedShare, reason: impl ToString) -> Self {
        match share.wrap {
            WrappingKey::Kms(_) => Self::Kms(reason.to_string()),
            WrappingKey::File(_) => Self::KeyFile(reason.to_string()),
            _ => Self::Hsm(reason.to_string()),
        }
    }

    /// The cause in the status of a node that this error keeps sealed.
    pub(crate) fn sealed_cause(&self) -> SealedCause {
        match self {
            Self::NoHsm | Self::Hsm(_) => SealedCause::HsmFails,
            Self::Kms(_) => SealedCause::KmsFails,
            Self::KeyFile(_) => SealedCause::KeyFileFails,
        }
    }

    /// The status of a node that this error keeps sealed.
    pub(crate) fn status_text(&self) -> String {
        match self {
            Self::NoHsm => NO_HSM.to_owned(),
            Self::Hsm(reason) => format!("{HSM_FAILED}: {reason}"),
            Self::Kms(reason) => format!("{KMS_FAILED}: {reason}"),
            Self::KeyFile(reason) => format!("{KEY_FILE_FAILED}: {reason}"),
        }
    }
}

/// The configured automatic seals of a node in a domain.
pub(crate) struct AutoSeals {
    hsm: Option<(HsmToken, PinSource)>,
    kms_keys: Vec<RemoteKms>,
    key_source: Option<KeySource>,
    domain: DomainId,
    name: String,
    /// Whether this process has checked its share files against a configured domain id.
    has_domain_id: bool,
    config_path: PathBuf,
    data_dir: PathBuf,
    /// Whether each KMS's secret file was on the data disk at its last use.
    secret_places: Mutex<BTreeMap<PathBuf, bool>>,
    /// The last result of [`Self::check_domain_id`].
    next_start_lacks_domain_id: AtomicBool,
}

impl AutoSeals {
    /// Starts connecting to the HSM, in the background.
    pub(crate) fn start(config: &Config, domain: DomainId, raft_id: RaftId, name: &str) -> Self {
        let hsm = config.seal.pkcs11.clone().map(|settings| {
            let pin = settings.pin.clone();
            (HsmToken::start(settings, domain, raft_id, name.to_owned()), pin)
        });
        let kms_keys = config.seal.kms_keys().map(|(_, it)| RemoteKms::new(it.clone(), name));
        Self {
            hsm,
            kms_keys: kms_keys.collect(),
            key_source: config.seal.file.clone(),
            domain,
            name: name.to_owned(),
            has_domain_id: config.domain.is_some(),
            config_path: config.path.clone(),
            data_dir: config.data_dir.clone(),
            secret_places: Mutex::default(),
            next_start_lacks_domain_id: AtomicBool::new(false),
        }
    }

    /// The node's HSM, if configured.
    pub(crate) fn hsm(&self) -> Option<&HsmToken> {
        self.hsm.as_ref().map(|(token, _)| token)
    }

    /// The configured KMS with this key.
    pub(crate) fn kms(&self, key: &KmsKeyArn) -> Result<&RemoteKms, AutoSealError> {
        self.kms_keys.iter().find(|kms| kms.settings().key == *key).ok_or_else(|| {
            AutoSealError::Kms(format!(
                "the share is under the key {key}; name this key in [seal.kms] or [seal.previous_kms]"
            ))
        })
    }

    /// Reads the key of the seal `file`.
    pub(crate) async fn file_key(&self) -> Result<FileKey, AutoSealError> {
        self.key_source()?.fetch().await.map_err(AutoSealError::KeyFile)
    }

    fn key_source(&self) -> Result<&KeySource, AutoSealError> {
        self.key_source.as_ref().ok_or_else(|| AutoSealError::KeyFile(NO_KEY_FILE.to_owned()))
    }

    /// Whether an attacker with the data disk would also get the credentials for `kms`.
    pub(crate) fn has_secret_on_data_disk(&self, kms: &RemoteKms) -> bool {
        kms.settings()
            .secret_file()
            .is_some_and(|file| self.secret_places.lock().get(file) == Some(&true))
    }

    async fn locate_secret(&self, kms: &RemoteKms) {
        let Some(file) = kms.settings().secret_file() else { return };
        let secret = file.to_owned();
        let data_dir = self.data_dir.clone();
        let compare = move || {
            let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
            device(&secret).is_some_and(|it| Some(it) == device(&data_dir))
        };
        if let Ok(is_same) = Neighbour::at("the seal's file", file).call(compare).await {
            self.secret_places.lock().insert(file.to_owned(), is_same);
        }
    }

    /// Encrypts a share of this node with an automatic `seal`.
    pub(crate) async fn wrap(
        &self,
        seal: &SealId,
        epoch: EpochNumber,
        share: &Share,
    ) -> Result<WrappedShare, AutoSealError> {
        if *seal == SealId::File {
            let key = self.file_key().await?;
            let own = (self.name.as_str(), share);
            return Ok(WrappedShare::wrap_for_file(
                &key,
                self.domain,
                epoch,
                own,
                &mut SystemEntropy,
            ));
        }
        let Some(key) = seal.kms_key() else {
            let wrapped = self.hsm().ok_or(AutoSealError::NoHsm)?.wrap(epoch, share).await;
            return wrapped.map_err(|error| AutoSealError::Hsm(error.to_string()));
        };
        wait_while_isolated().await;
        let context = KmsContext::of_share(self.domain, &self.name, epoch);
        self.locate_secret(self.kms(key)?).await;
        let made = self.kms(key)?.new_data_key(&context).await;
        let (data_key, encrypted) = made.map_err(|error| AutoSealError::Kms(error.to_string()))?;
        let (keys, own) = ((&data_key, encrypted), (self.name.as_str(), share));
        Ok(WrappedShare::wrap_for_kms(keys, self.domain, epoch, own, &mut SystemEntropy))
    }

    /// Decrypts a wrapped share of this node. The caller must verify the result.
    pub(crate) async fn unwrap(&self, share: &WrappedShare) -> Result<Secret, AutoSealError> {
        if matches!(share.wrap, WrappingKey::Kms(_)) && !self.has_domain_id {
            return Err(AutoSealError::Kms(format!("{NO_DOMAIN_ID}, and restart the node")));
        }
        self.decrypt(share).await
    }

    /// Like [`Self::unwrap`], but needs what a new process would need.
    pub(crate) async fn unwrap_as_at_start(
        &self,
        share: &WrappedShare,
    ) -> Result<Secret, AutoSealError> {
        if matches!(share.wrap, WrappingKey::Kms(_)) {
            self.check_domain_id().await?;
        } else if let (WrappingKey::Pkcs11, Some((_, pin))) = (&share.wrap, &self.hsm) {
            // The session outlives a deleted PIN file, but a restart needs the PIN.
            let source = Neighbour::new(format!("the PIN in {pin}"));
            let pin = pin.clone();
            let read = source.call(move || pin.read().map(drop).map_err(|it| it.to_string())).await;
            read.unwrap_or_else(|hanging| Err(hanging.to_string())).map_err(AutoSealError::Hsm)?;
        }
        self.decrypt(share).await
    }

    /// Fails if the next start would find no domain id. Operators add the id after init, while the
    /// node runs. An unreadable file is a finding of its own.
    pub(crate) async fn check_domain_id(&self) -> Result<(), AutoSealError> {
        let path = self.config_path.clone();
        let loaded = Config::neighbour(&path).call(move || Config::load(&path).ok()).await;
        let has_id = loaded.ok().flatten().map_or(self.has_domain_id, |it| it.domain.is_some());
        self.next_start_lacks_domain_id.store(!has_id, Ordering::Relaxed);
        if has_id { Ok(()) } else { Err(AutoSealError::Kms(NO_DOMAIN_ID.to_owned())) }
    }

    /// Whether the last [`Self::check_domain_id`] has failed.
    pub(crate) fn lacks_domain_id(&self) -> bool {
        self.next_start_lacks_domain_id.load(Ordering::Relaxed)
    }

    /// Whether `seal` is usable, as far as the node knows without a call.
    pub(crate) fn is_ready(&self, seal: &SealId) -> bool {
        match seal.kms_key() {
            Some(key) => {
                let works = self.kms(key).is_ok_and(|kms| kms.status().problem.is_empty());
                works && !self.lacks_domain_id()
            }
            None if *seal == SealId::File => self.key_source.is_some(),
            None => self.hsm().is_some_and(HsmToken::is_ready),
        }
    }

    /// Closes the session with the HSM. Returns false if a call still hangs.
    pub(crate) async fn stop(&self) -> bool {
        match self.hsm() {
            Some(token) => token.stop().await,
            None => true,
        }
    }

    async fn decrypt(&self, share: &WrappedShare) -> Result<Secret, AutoSealError> {
        if matches!(share.wrap, WrappingKey::File(_)) {
            let source = self.key_source()?;
            let decrypted = share.decrypt_with_file_key(&self.file_key().await?, &self.name);
            return decrypted
                .map_err(|error| AutoSealError::of(share, format!("{source}: {error}")));
        }
        let WrappingKey::Kms(encrypted) = &share.wrap else {
            let unwrapped = self.hsm().ok_or(AutoSealError::NoHsm)?.unwrap(share).await;
            return unwrapped.map_err(|error| AutoSealError::of(share, error));
        };
        wait_while_isolated().await;
        let context = KmsContext::of_share(self.domain, &self.name, share.epoch);
        self.locate_secret(self.kms(&encrypted.key)?).await;
        let data_key = self.kms(&encrypted.key)?.decrypt(&encrypted.ciphertext, &context).await;
        let data_key = data_key.map_err(|error| AutoSealError::of(share, error))?;
        share.decrypt_with(&data_key, &self.name).map_err(|error| AutoSealError::of(share, error))
    }
}
