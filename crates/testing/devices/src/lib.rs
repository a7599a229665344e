//! Key stores in memory, which answer the questions of decisions as a domain of one voter would.
//! The cluster tests use real tokens instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_crypto::ec::Curve;
use conclave_crypto::{Key, Secret, SigningInput, SystemEntropy, ecdsa, ed25519, hmac_sha256, rsa};
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, FINGERPRINT_MESSAGE, KeyStore, Login, ObjectFacts,
    ObjectLabel, PinTrial, SignMechanism, StoreName, StoreQuestion, pair_fingerprint,
};
use conclave_kms::{Account, KeySpec};
use parking_lot::Mutex;

/// The PIN of every token.
pub const PIN: &str = "1234-5678";

/// The tokens of a node's configuration, and their objects. Clones share them.
#[derive(Clone, Default)]
pub struct Devices(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    accounts: BTreeMap<StoreName, Account>,
    objects: BTreeMap<ObjectLabel, Object>,
    is_failing: bool,
    uses: usize,
}

enum Object {
    Secret(Key),
    Rsa(Box<rsa::SigningKey>),
    Ecdsa(Box<ecdsa::SigningKey>),
    Ed25519(Box<ed25519::SigningKey>),
}

impl Devices {
    /// Adds the section `[key_stores.NAME]`, for `account`.
    pub fn configure(&self, name: &str, account: Account) {
        self.0.lock().accounts.insert(StoreName::parse(name).expect("a valid name"), account);
    }

    /// Puts an HMAC key under `label`, in place of any other object.
    pub fn add_secret(&self, label: &str, value: [u8; 32]) {
        self.add(label, Object::Secret(Key::from_array(Box::new(value))));
    }

    /// Generates a pair under `label`, in place of any other object.
    pub fn add_pair(&self, label: &str, spec: KeySpec) {
        let generated = "a key pair can be generated";
        let rsa = |size| Object::Rsa(rsa::SigningKey::generate(size).expect(generated).into());
        let ec = |curve| Object::Ecdsa(ecdsa::SigningKey::generate(curve).expect(generated).into());
        let pair = match spec {
            KeySpec::Rsa2048 => rsa(rsa::Size::Rsa2048),
            KeySpec::Rsa3072 => rsa(rsa::Size::Rsa3072),
            KeySpec::Rsa4096 => rsa(rsa::Size::Rsa4096),
            KeySpec::EccNistP256 => ec(Curve::P256),
            KeySpec::EccNistP384 => ec(Curve::P384),
            KeySpec::EccNistP521 => ec(Curve::P521),
            KeySpec::EccSecgP256k1 => ec(Curve::Secp256k1),
            KeySpec::EccNistEdwards25519 => Object::Ed25519(
                ed25519::SigningKey::generate(&mut SystemEntropy).expect(generated).into(),
            ),
            other => panic!("no store holds a pair of {other:?}"),
        };
        self.add(label, pair);
    }

    /// Like [`Self::add_pair`], with the same Ed25519 pair for the same `seed`, which a search needs.
    pub fn add_seeded_pair(&self, label: &str, seed: u64) {
        let mut entropy = conclave_crypto::SeededEntropy::from_number(seed);
        let pair = ed25519::SigningKey::generate(&mut entropy).expect("a pair can be generated");
        self.add(label, Object::Ed25519(pair.into()));
    }

    /// Destroys the object `label`.
    pub fn remove(&self, label: &str) {
        self.0.lock().objects.remove(&ObjectLabel::parse(label).expect("a valid label"));
    }

    /// Lets every token fail, or work again.
    pub fn set_failing(&self, is_failing: bool) {
        self.0.lock().is_failing = is_failing;
    }

    /// How often a decision has asked to use an object.
    pub fn uses(&self) -> usize {
        self.0.lock().uses
    }

    /// Stores the answer in the question's request.
    pub fn answer(&self, question: StoreQuestion) {
        let mut state = self.0.lock();
        match question {
            StoreQuestion::Use(question) => {
                state.uses += 1;
                let answer = state.call(&question.store, &question.call);
                question.answer(answer);
            }
            StoreQuestion::Pin(question) => {
                let is_configured = state.accounts.get(&question.name) == Some(&question.account);
                let outcome = question.suits(false).then(|| state.log_in(&question.login));
                question.answer(is_configured.then_some(PinTrial { is_kms: false, outcome }));
            }
            StoreQuestion::Survey(question) => {
                let facts = state.find(&question.store, &question.label).map(Object::facts);
                question.answer(vec![("n1".to_owned(), facts)]);
            }
        }
    }

    fn add(&self, label: &str, object: Object) {
        self.0.lock().objects.insert(ObjectLabel::parse(label).expect("a valid label"), object);
    }
}

impl State {
    fn log_in(&self, login: &Login) -> Result<(), DeviceError> {
        if self.is_failing {
            return Err(DeviceError::Failed("the token is unplugged".to_owned()));
        }
        match login.pin.ct_eq(PIN.as_bytes()) {
            true => Ok(()),
            false => Err(DeviceError::Pin("the token refused the PIN".to_owned())),
        }
    }

    fn find(&self, store: &KeyStore, label: &ObjectLabel) -> Result<&Object, DeviceError> {
        assert!(label.is_in(&store.name), "{} asks for {label}", store.name);
        if self.accounts.get(&store.name) != Some(&store.account) {
            return Err(DeviceError::Failed("the store is not configured".to_owned()));
        }
        self.log_in(&store.login)?;
        self.objects.get(label).ok_or(DeviceError::Missing)
    }

    fn call(&self, store: &KeyStore, call: &DeviceCall) -> Result<Secret, DeviceError> {
        let object = self.find(store, &call.object.label)?;
        if object.facts().fingerprint != call.object.fingerprint {
            return Err(DeviceError::Differs);
        }
        let signed = "the node has checked the digest's length";
        Ok(Secret::from_vec(match (object, &call.input) {
            (Object::Secret(key), DeviceInput::Mac(challenge)) => {
                hmac_sha256(key, &[challenge]).to_vec()
            }
            (Object::Rsa(key), DeviceInput::Sign(SignMechanism::Rsa(scheme), digest)) => {
                key.sign(*scheme, SigningInput::Digest(digest)).expect(signed)
            }
            (Object::Ecdsa(key), DeviceInput::Sign(SignMechanism::Ecdsa, digest)) => {
                key.sign(SigningInput::Digest(digest)).expect(signed)
            }
            (Object::Ed25519(key), DeviceInput::Sign(SignMechanism::Ed25519, message)) => {
                key.sign(message).to_vec()
            }
            (_, input) => panic!("{} cannot answer {input:?}", call.object.label),
        }))
    }
}

impl Object {
    fn facts(&self) -> ObjectFacts {
        let spki = match self {
            Self::Secret(key) => {
                let fingerprint = hmac_sha256(key, &[FINGERPRINT_MESSAGE]);
                return ObjectFacts { fingerprint, public_key: None, weaknesses: Vec::new() };
            }
            Self::Rsa(key) => key.public().spki().to_vec(),
            Self::Ecdsa(key) => key.public().to_spki(),
            Self::Ed25519(key) => key.verifying_key().to_spki(),
        };
        let fingerprint = pair_fingerprint(&spki);
        ObjectFacts { fingerprint, public_key: Some(spki), weaknesses: Vec::new() }
    }
}
