//! Finds the objects of a key store, proves their fingerprints, and uses them.

#![expect(clippy::disallowed_methods, reason = "takes a token's MAC as a fingerprint")]

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use conclave_crypto::{Secret, sha256};
use cryptoki::object::{Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, SessionState};
use parking_lot::{Mutex, RwLock};

use super::attributes::judge_object;
use super::error::StoreError;
use super::login::FoundToken;
use super::public_key::PublicKey;
use super::search::{find_handles, label_attribute, read_label};
use super::signing::{Operation, SignError, sign};
use crate::description::TokenDescription;
use crate::label::KeyLabel;
use crate::settings::TokenSelector;

/// The HMAC of [`SECRET_FINGERPRINT_MESSAGE`], or the SHA-256 of a pair's SubjectPublicKeyInfo.
pub type Fingerprint = [u8; 32];

/// The message whose HMAC identifies a secret.
pub const SECRET_FINGERPRINT_MESSAGE: &[u8] = b"conclave/hsm-fingerprint/v1";

/// The objects of one class and label that a search considers. Each costs a signature.
const NAMESAKES_MAX: usize = 8;
/// The objects of one class that a listing reads.
const LISTED_MAX: usize = 100_000;

/// A fit object that has passed a trial use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectReport {
    /// Identifies the object in any token.
    pub fingerprint: Fingerprint,
    /// The SubjectPublicKeyInfo of a pair, in DER. `None` for a secret.
    pub public_key: Option<Vec<u8>>,
    /// `modifiable` and `extractable`, if they apply.
    pub weaknesses: Vec<&'static str>,
}

/// One login to a token. The handles of objects end with it, so none survives a reconnect.
pub struct Token {
    handles: RwLock<HashMap<KeyLabel, Vec<(Fingerprint, ObjectHandle)>>>,
    /// Keeps the login alive. It closes before `found` finalizes the module.
    _first_session: Mutex<Session>,
    pub(super) found: FoundToken,
}

impl Token {
    /// Loads the module, and tries the PIN once. Errors send the reader to `settings`.
    ///
    /// # Errors
    /// [`StoreError::PinRefused`], [`StoreError::PinNotTried`] or [`StoreError::Failed`].
    pub fn log_in(
        module: &Path,
        selector: &TokenSelector,
        pin: &Secret,
        settings: &str,
    ) -> Result<Self, StoreError> {
        let explain = |error| StoreError::of_login(&error, settings);
        let found = FoundToken::find(module, selector).map_err(explain)?;
        if found.has_one_try_left {
            return Err(StoreError::last_try());
        }
        let session = found.module.library().open_ro_session(found.slot)?;
        match found.log_in(&session, pin).map_err(explain)? {
            true => Ok(Self::new(found, session)),
            false => Err(StoreError::PinRefused),
        }
    }

    pub(super) fn new(found: FoundToken, logged_in: Session) -> Self {
        Self { handles: RwLock::default(), _first_session: Mutex::new(logged_in), found }
    }

    /// The token's own description at the time of the login.
    pub fn description(&self) -> &TokenDescription {
        &self.found.description
    }

    /// Opens a read-only session for one thread.
    ///
    /// # Errors
    /// If the token fails, or allows no further session.
    pub fn open_session(&self) -> Result<StoreSession<'_>, StoreError> {
        let session = self.found.module.library().open_ro_session(self.found.slot)?;
        Ok(StoreSession { token: self, session })
    }

    fn handle(&self, label: &KeyLabel, fingerprint: &Fingerprint) -> Option<ObjectHandle> {
        let handles = self.handles.read();
        handles.get(label)?.iter().find(|(known, _)| known == fingerprint).map(|(_, it)| *it)
    }
}

/// A read-only session of a [`Token`].
pub struct StoreSession<'a> {
    token: &'a Token,
    session: Session,
}

/// The verdict on one of the objects with a label.
type Candidate = Result<(ObjectReport, ObjectHandle), StoreError>;

impl StoreSession<'_> {
    /// Uses the object with this label and this fingerprint. Only the first use searches for it.
    ///
    /// # Errors
    /// If no fit object has both, or the token fails.
    pub fn perform(
        &self,
        label: &KeyLabel,
        fingerprint: &Fingerprint,
        operation: Operation<'_>,
    ) -> Result<Secret, StoreError> {
        if let Some(handle) = self.token.handle(label, fingerprint) {
            let error = match sign(&self.session, handle, operation) {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            // A module that reconnects by itself may give the handle to another object.
            self.token.handles.write().remove(label);
            if let SignError::Other(error) = error {
                return Err(error);
            }
        }
        let mut error = StoreError::Differs;
        for candidate in self.look_up(label)? {
            match candidate {
                Ok((report, handle)) if report.fingerprint == *fingerprint => {
                    return Ok(sign(&self.session, handle, operation)?);
                }
                Ok(_) => {}
                Err(unfit) => error = unfit,
            }
        }
        Err(error)
    }

    /// Searches for the object anew, and judges it. Later uses follow this search.
    ///
    /// # Errors
    /// If the object is missing or unfit, different objects share the label, or the token fails.
    pub fn examine(&self, label: &KeyLabel) -> Result<ObjectReport, StoreError> {
        let verdicts: Vec<_> =
            self.look_up(label)?.into_iter().map(|it| it.map(|(report, _)| report)).collect();
        match verdicts.split_first() {
            Some((first, others)) if others.iter().all(|other| other == first) => first.clone(),
            _ => Err(StoreError::Unusable(format!(
                "{} different objects have this label; remove or rename all but the one in use",
                verdicts.len()
            ))),
        }
    }

    /// The sorted labels of the secrets and private keys that begin with `prefix`.
    ///
    /// # Errors
    /// If the token fails.
    pub fn list_labels(&self, prefix: &str) -> Result<Vec<KeyLabel>, StoreError> {
        let mut labels = BTreeSet::new();
        for class in [ObjectClass::SECRET_KEY, ObjectClass::PRIVATE_KEY] {
            for handle in find_handles(&self.session, class, &[], LISTED_MAX)? {
                let label = read_label(&self.session, handle)?;
                labels.extend(label.filter(|label| label.as_str().starts_with(prefix)));
            }
        }
        self.require_login()?;
        Ok(labels.into_iter().collect())
    }

    /// Judges every object with the label, and replaces the label's handles. Returns at least one.
    fn look_up(&self, label: &KeyLabel) -> Result<Vec<Candidate>, StoreError> {
        let mut candidates = Vec::new();
        for class in [ObjectClass::SECRET_KEY, ObjectClass::PRIVATE_KEY] {
            for handle in self.find(class, label_attribute(label))? {
                match self.judge(label, class, handle) {
                    Err(failure @ StoreError::Failed(_)) => return Err(failure),
                    verdict => candidates.push(verdict.map(|report| (report, handle))),
                }
            }
        }
        let fit = candidates.iter().flatten().map(|(report, handle)| (report.fingerprint, *handle));
        let fit: Vec<_> = fit.collect();
        if fit.is_empty() {
            self.token.handles.write().remove(label);
            self.require_login()?;
        } else {
            self.token.handles.write().insert(label.clone(), fit);
        }
        if candidates.is_empty() { Err(StoreError::Missing) } else { Ok(candidates) }
    }

    fn judge(
        &self,
        label: &KeyLabel,
        class: ObjectClass,
        handle: ObjectHandle,
    ) -> Result<ObjectReport, StoreError> {
        let weaknesses = judge_object(&self.session, class, handle)?;
        if class == ObjectClass::PRIVATE_KEY {
            let spki = self.find_public_key(label, handle)?;
            let fingerprint = sha256(&[&spki]);
            return Ok(ObjectReport { fingerprint, public_key: Some(spki), weaknesses });
        }
        let mac = sign(&self.session, handle, Operation::Mac(SECRET_FINGERPRINT_MESSAGE))?;
        let fingerprint = mac.expose().try_into().expect("`sign` checks the length of an HMAC");
        Ok(ObjectReport { fingerprint, public_key: None, weaknesses })
    }

    /// The public key of `private`, from an object with the same label or id. A pair signs only
    /// once in each login to prove this, because its HSM may count or report signatures.
    fn find_public_key(
        &self,
        label: &KeyLabel,
        private: ObjectHandle,
    ) -> Result<Vec<u8>, StoreError> {
        let mut handles = self.find(ObjectClass::PUBLIC_KEY, label_attribute(label))?;
        if let Some(id) = self.session.get_attributes(private, &[AttributeType::Id])?.pop()
            && id != Attribute::Id(Vec::new())
        {
            let mut by_id = self.find(ObjectClass::PUBLIC_KEY, id)?;
            handles.retain(|handle| !by_id.contains(handle));
            by_id.append(&mut handles);
            handles = by_id;
        }
        let mut error = StoreError::unusable(
            "no public key with the same label or CKA_ID belongs to the private key",
        );
        for handle in handles {
            let proven = PublicKey::read(&self.session, handle).and_then(|key| {
                let spki = key.to_spki();
                let is_known = self.token.handle(label, &sha256(&[&spki])) == Some(private);
                Ok((is_known || key.belongs_to(&self.session, private)?).then_some(spki))
            });
            match proven {
                Ok(Some(spki)) => return Ok(spki),
                Ok(None) => {}
                Err(failure @ StoreError::Failed(_)) => return Err(failure),
                Err(other) => error = other,
            }
        }
        Err(error)
    }

    fn find(&self, class: ObjectClass, name: Attribute) -> Result<Vec<ObjectHandle>, StoreError> {
        Ok(find_handles(&self.session, class, &[name], NAMESAKES_MAX)?)
    }

    /// A session without a login sees no private object, and gets no error.
    fn require_login(&self) -> Result<(), StoreError> {
        match self.session.get_session_info()?.session_state() {
            SessionState::RoUser | SessionState::RwUser => Ok(()),
            _ => Err(StoreError::Failed("the token has ended the login".to_owned())),
        }
    }
}
