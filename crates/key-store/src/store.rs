//! The node's handle of one key store.

use conclave_crypto::Secret;
use conclave_kms::key_stores::{DeviceCall, DeviceError, Login, ObjectLabel};
use conclave_seal::DomainId;

use crate::kms::KmsDevice;
use crate::process::PROCESS_COMMAND;
use crate::settings::{DeviceSettings, Examination, Program, StoreSettings};
use crate::token::TokenDevice;

/// The device of a key store. Its methods need a Tokio runtime, and none blocks a thread.
pub struct Store {
    settings: StoreSettings,
    device: Device,
}

enum Device {
    Token(TokenDevice),
    Kms(Box<KmsDevice>),
}

impl Store {
    /// Does no I/O. The store process will be this binary, even after an upgrade has replaced its file.
    pub fn new(settings: StoreSettings, node: &str) -> Self {
        let program = Program {
            path: "/proc/self/exe".into(),
            arguments: vec![PROCESS_COMMAND.to_owned(), settings.name.to_string()],
            environment: Default::default(),
        };
        Self::with_program(settings, node, program)
    }

    /// Like [`Self::new`], with another program as the store process.
    pub fn with_program(settings: StoreSettings, node: &str, program: Program) -> Self {
        let name = settings.name.clone();
        let device = match settings.device.clone() {
            DeviceSettings::Token(token) => Device::Token(TokenDevice::new(name, token, program)),
            DeviceSettings::Kms(kms) => Device::Kms(Box::new(KmsDevice::new(name, kms, node))),
        };
        Self { settings, device }
    }

    /// The section of the configuration.
    pub fn settings(&self) -> &StoreSettings {
        &self.settings
    }

    /// The number of concurrent [`Self::call`]s that keeps the device busy.
    pub fn calls_max(&self) -> usize {
        match &self.device {
            Device::Token(token) => token.calls_max(),
            Device::Kms(_) => KmsDevice::CALLS_MAX,
        }
    }

    /// Uses an object once. Cancel-safe, and the caller sets the deadline.
    ///
    /// # Errors
    /// At once, while a store process restarts after a failure.
    pub async fn call(&self, login: &Login, call: &DeviceCall) -> Result<Secret, DeviceError> {
        match &self.device {
            Device::Token(token) => token.call(login, call).await,
            Device::Kms(kms) => kms.call(call).await,
        }
    }

    /// Looks up each label anew, on the path of [`Self::call`]. Ends in bounded time.
    ///
    /// # Errors
    /// If the whole device fails, or refuses the PIN.
    pub async fn probe(
        &self,
        login: &Login,
        labels: &[ObjectLabel],
    ) -> Result<Examination, DeviceError> {
        match &self.device {
            Device::Token(token) => token.probe(login, labels).await,
            Device::Kms(kms) => kms.probe(labels).await,
        }
    }

    /// Like [`Self::probe`], but leaves nothing running that did not run before.
    ///
    /// # Errors
    /// If the whole device fails, or refuses the PIN.
    pub async fn examine(
        &self,
        login: &Login,
        labels: &[ObjectLabel],
    ) -> Result<Examination, DeviceError> {
        match &self.device {
            Device::Token(token) => token.examine(login, labels).await,
            Device::Kms(kms) => kms.examine(labels).await,
        }
    }

    /// The sorted labels of all objects that the store sees, up to 1,000.
    ///
    /// # Errors
    /// If the device fails, or refuses the PIN.
    pub async fn list_labels(&self, login: &Login) -> Result<Vec<ObjectLabel>, DeviceError> {
        match &self.device {
            Device::Token(token) => token.list_labels(login).await,
            Device::Kms(kms) => Ok(kms.labels()),
        }
    }

    /// Tries a PIN that no record has yet, in a process of its own. For a KMS, tests the connection.
    ///
    /// # Errors
    /// [`DeviceError::Pin`] if the token refuses it, or has refused two PINs within 15 minutes.
    pub async fn try_pin(&self, pin: &Secret) -> Result<(), DeviceError> {
        match &self.device {
            Device::Token(token) => token.try_pin(pin).await,
            Device::Kms(kms) => kms.examine(&[ObjectLabel::default_of(kms.name())]).await.map(drop),
        }
    }

    /// For a Conclave domain as the device: its id, and the domains that it needs for its seals or
    /// its own stores. Otherwise empty.
    ///
    /// # Errors
    /// If that domain does not return its status.
    pub async fn needed_domains(&self) -> Result<Vec<DomainId>, DeviceError> {
        match &self.device {
            Device::Token(_) => Ok(Vec::new()),
            Device::Kms(kms) => kms.needed_domains().await,
        }
    }

    /// Ends the store process or the connections, and forgets the PIN, but not that it was refused.
    /// A later call starts anew.
    pub fn stop(&self) {
        match &self.device {
            Device::Token(token) => token.stop(),
            Device::Kms(kms) => kms.stop(),
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.stop();
    }
}
