//! Questions for a key store, which the server answers between two decisions.
//!
//! A decision authorizes the request, and returns a [`StoreQuestion`]. The server asks the device,
//! and the request keeps the answer. The next decision repeats all checks on newer records, so a key
//! that was disabled meanwhile is refused. No answer outlives its request.

use std::sync::{Arc, OnceLock};

use conclave_crypto::{Entropy, Secret};
use parking_lot::Mutex;

use crate::ciphertext::{SALT_LEN, Salt};
use crate::model::account::Account;
use crate::model::key_store::{
    DeviceCall, DeviceError, KeyStore, Login, ObjectFacts, ObjectLabel, StoreName,
};

/// What must be known before a request can be decided.
#[derive(Debug)]
pub enum StoreQuestion {
    /// One use of an object, at this node's device.
    Use(UseQuestion),
    /// Whether this node has a store for the account, and whether it accepts a new PIN.
    Pin(PinQuestion),
    /// What the device of each voter has under a label.
    Survey(SurveyQuestion),
}

/// See [`StoreQuestion::Use`].
#[derive(Debug)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct UseQuestion {
    pub store: Arc<KeyStore>,
    pub call: DeviceCall,
    answers: Arc<Answers>,
}

/// See [`StoreQuestion::Pin`].
#[derive(Debug)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct PinQuestion {
    pub name: StoreName,
    pub account: Account,
    pub login: Arc<Login>,
    answers: Arc<Answers>,
}

/// See [`StoreQuestion::Survey`].
#[derive(Debug)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct SurveyQuestion {
    pub store: Arc<KeyStore>,
    pub label: ObjectLabel,
    answers: Arc<Answers>,
}

/// The store that a node's configuration has for the account of a [`PinQuestion`].
#[derive(Debug, Clone)]
pub struct PinTrial {
    /// Whether the device is another KMS instead of a token.
    pub is_kms: bool,
    /// `None` if the PIN does not [suit](PinQuestion::suits) the device, and was not tried.
    pub outcome: Option<Result<(), DeviceError>>,
}

/// The name of each voter, with what it has found. A silent voter has an error.
pub type Survey = Vec<(String, Result<ObjectFacts, DeviceError>)>;

impl StoreQuestion {
    /// Answers that no device can be reached.
    pub fn fail(self, reason: &str) {
        let error = DeviceError::Failed(reason.to_owned());
        match self {
            Self::Use(question) => question.answer(Err(error)),
            Self::Pin(question) => question.answer(None),
            Self::Survey(question) => question.answer(vec![(String::new(), Err(error))]),
        }
    }
}

impl UseQuestion {
    /// Keeps the answer for the next decision.
    pub fn answer(self, answer: Result<Secret, DeviceError>) {
        self.answers.uses.lock().push((self.call, answer.map(Arc::new)));
    }
}

impl PinQuestion {
    /// A token needs a PIN, and a KMS takes none.
    pub fn suits(&self, is_kms: bool) -> bool {
        self.login.pin.is_empty() == is_kms
    }

    /// Keeps the answer for the next decision. `None`: this node has no such store for the account.
    pub fn answer(self, answer: Option<PinTrial>) {
        // A request tries its PIN only once.
        let _ = self.answers.pin.set(answer);
    }
}

impl SurveyQuestion {
    /// Keeps the answer for the next decision.
    pub fn answer(self, survey: Survey) {
        self.answers.surveys.lock().push((self.label, survey));
    }
}

/// The field of a request that keeps the answers. It allocates nothing for an ordinary key.
#[derive(Debug, Default)]
pub(crate) struct StoreAnswers(OnceLock<Arc<Answers>>);

#[derive(Debug, Default)]
struct Answers {
    salt: OnceLock<Salt>,
    uses: Mutex<Vec<(DeviceCall, UseAnswer)>>,
    pin: OnceLock<Option<PinTrial>>,
    surveys: Mutex<Vec<(ObjectLabel, Survey)>>,
}

type UseAnswer = Result<Arc<Secret>, DeviceError>;

/// Each lookup returns the kept answer, or else the question to ask.
impl StoreAnswers {
    /// The salt of the request's one encryption. It stays, so that the answer still fits the next
    /// decision.
    pub(crate) fn salt(&self, entropy: &mut dyn Entropy) -> Salt {
        *self.shared().salt.get_or_init(|| {
            let mut salt = [0; SALT_LEN];
            entropy.fill(&mut salt);
            salt
        })
    }

    pub(crate) fn has_used_device(&self) -> bool {
        self.0.get().is_some_and(|answers| !answers.uses.lock().is_empty())
    }

    pub(crate) fn of_use(
        &self,
        store: &Arc<KeyStore>,
        call: DeviceCall,
    ) -> Result<UseAnswer, Box<StoreQuestion>> {
        let answers = self.shared();
        if let Some((_, answer)) = answers.uses.lock().iter().find(|(asked, _)| *asked == call) {
            return Ok(answer.clone());
        }
        let question = UseQuestion { store: Arc::clone(store), call, answers: Arc::clone(answers) };
        Err(Box::new(StoreQuestion::Use(question)))
    }

    pub(crate) fn of_pin(
        &self,
        name: &StoreName,
        account: Account,
        login: &Arc<Login>,
    ) -> Result<Option<PinTrial>, Box<StoreQuestion>> {
        let answers = Arc::clone(self.shared());
        if let Some(answer) = answers.pin.get() {
            return Ok(answer.clone());
        }
        let question = PinQuestion { name: name.clone(), account, login: login.clone(), answers };
        Err(Box::new(StoreQuestion::Pin(question)))
    }

    pub(crate) fn of_survey(
        &self,
        store: &Arc<KeyStore>,
        label: &ObjectLabel,
    ) -> Result<Survey, Box<StoreQuestion>> {
        let answers = Arc::clone(self.shared());
        if let Some((_, survey)) = answers.surveys.lock().iter().find(|(asked, _)| asked == label) {
            return Ok(survey.clone());
        }
        let question = SurveyQuestion { store: Arc::clone(store), label: label.clone(), answers };
        Err(Box::new(StoreQuestion::Survey(question)))
    }

    fn shared(&self) -> &Arc<Answers> {
        self.0.get_or_init(Arc::default)
    }
}
