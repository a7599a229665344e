//! Tries on a token all that a node does, with a throw-away key and a random secret.
//!
//! Each step has its own connection, as after a restart. So the check also finds a token that
//! forgets a key, or forgets the destruction of a key.

use conclave_crypto::{Entropy, Key, SystemEntropy};

use crate::description::TokenDescription;
use crate::error::HsmError;
use crate::handle::Hsm;
use crate::label::KeyLabel;
use crate::settings::Settings;
use crate::status::HsmState;
use crate::wrapping::WrapMechanism;

/// Nodes have a hexadecimal domain id in place of `check`, so the labels never collide.
const LABEL_PREFIX: &str = "conclave/check/";
/// The length of a node's longest label, because some tokens refuse or shorten long labels.
const LABEL_LEN: usize = 83;
const AAD: &[u8] = b"conclave/check";

/// The result of [`check_token`].
#[derive(Debug, Default)]
pub struct TokenCheck {
    /// The token and its mechanism, after a successful login.
    pub token: Option<(TokenDescription, WrapMechanism)>,
    /// The steps that ran, in order, each with its name and its error.
    pub steps: Vec<(&'static str, Option<HsmError>)>,
    /// The label of the throw-away key, if the key may still be in the token.
    pub leftover_key: Option<KeyLabel>,
    /// Whether a call into the module still hangs. See [`Hsm::stop`].
    pub has_hanging_call: bool,
}

/// Checks a token. Touches no other key, and tries a wrong PIN only once.
pub async fn check_token(settings: &Settings) -> TokenCheck {
    let mut checker = Checker { settings, report: TokenCheck::default() };
    let describe = async |hsm: &Hsm| {
        hsm.submit(|session| Ok((session.description().clone(), session.mechanism()))).await
    };
    checker.report.token = checker.run_step("login", describe).await;
    if checker.report.token.is_some() {
        checker.try_key().await;
    }
    checker.report
}

struct Checker<'a> {
    settings: &'a Settings,
    report: TokenCheck,
}

impl Checker<'_> {
    async fn try_key(&mut self) {
        let label = random_label();
        let share = Key::generate(&mut SystemEntropy);
        let plaintext = share.as_secret().duplicate();
        let wrap = async |hsm: &Hsm| hsm.wrap(label.clone(), AAD.to_vec(), plaintext).await;
        let wrapped = self.run_step("wrap", wrap).await;
        if let Some(wrapped) = &wrapped {
            self.try_unwrap(&label, &share, wrapped).await;
        }
        if let Some((_, Some(HsmError::LabelLost { leftover_id, .. }))) = self.report.steps.last() {
            // A destruction by label would find nothing, and so would seem to succeed.
            self.report.leftover_key = leftover_id.is_some().then_some(label);
            return;
        }
        // A failed wrap may have generated the key too.
        let destroy = async |hsm: &Hsm| {
            let is_listed = hsm.list(LABEL_PREFIX.to_owned()).await.map(|all| all.contains(&label));
            let existed = hsm.destroy(label.clone()).await?;
            let is_listed = is_listed?;
            if wrapped.is_none() {
                return Ok(());
            }
            require(existed, "C_FindObjects", "a search by label misses the key")?;
            require(is_listed, "C_FindObjects", "a search by key type misses the key")
        };
        let confirm = async |hsm: &Hsm| {
            let not_destroyed = HsmError::NotDestroyed { label: label.clone() };
            if hsm.destroy(label.clone()).await? {
                return Err(not_destroyed);
            }
            let Some(wrapped) = &wrapped else { return Ok(()) };
            match hsm.unwrap(label.clone(), AAD.to_vec(), wrapped.clone()).await {
                Err(HsmError::KeyAbsent { .. }) => Ok(()),
                Err(error) => Err(error),
                Ok(_) => Err(not_destroyed),
            }
        };
        let is_gone = self.run_step("destroy", destroy).await.is_some()
            && self.run_step("stay-destroyed", confirm).await.is_some();
        self.report.leftover_key = (!is_gone).then_some(label);
    }

    async fn try_unwrap(&mut self, label: &KeyLabel, share: &Key, wrapped: &[u8]) {
        let unwrap = async |hsm: &Hsm| {
            let found = hsm.unwrap(label.clone(), AAD.to_vec(), wrapped.to_vec()).await?;
            require(
                found.ct_eq_secret(share.as_secret()),
                "C_Decrypt",
                "the data differs from the plaintext",
            )
        };
        if self.run_step("unwrap", unwrap).await.is_none() {
            return;
        }
        let authenticate = async |hsm: &Hsm| match hsm
            .unwrap(label.clone(), b"another node".to_vec(), wrapped.to_vec())
            .await
        {
            Err(HsmError::NotAuthentic { .. }) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => require(false, "C_Decrypt", "the token ignores the associated data"),
        };
        self.run_step("authenticate", authenticate).await;
    }

    /// Runs and records a step, on a new connection.
    async fn run_step<T>(
        &mut self,
        name: &'static str,
        step: impl AsyncFnOnce(&Hsm) -> Result<T, HsmError>,
    ) -> Option<T> {
        let hsm = Hsm::start(self.settings.clone());
        let result = step(&hsm).await;
        // A slow call ends or counts as hanging within the timeout of a call.
        while !hsm.stop().await {
            if matches!(hsm.status().state, HsmState::NotAnswering(_)) {
                self.report.has_hanging_call = true;
                break;
            }
        }
        let error = result.as_ref().err().map(|error| match error {
            HsmError::NotReady { cause } => HsmError::clone(cause),
            other => other.clone(),
        });
        self.report.steps.push((name, error));
        result.ok()
    }
}

fn random_label() -> KeyLabel {
    let mut random = [0; 8];
    SystemEntropy.fill(&mut random);
    let label = format!("{LABEL_PREFIX}{:016x}", u64::from_be_bytes(random));
    format!("{label:0<LABEL_LEN$}").parse().expect("the prefix and the digits are a valid label")
}

fn require(holds: bool, function: &'static str, reason: &'static str) -> Result<(), HsmError> {
    if holds { Ok(()) } else { Err(HsmError::Unusable { function, reason }) }
}
