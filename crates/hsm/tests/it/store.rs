//! The objects of a key store: each mechanism, fingerprints, namesakes and unfit attributes.

use conclave_crypto::ec::Curve;
use conclave_crypto::rsa::{self, Scheme, Size};
use conclave_crypto::{Key, Secret, SigningInput, ecdsa, ed25519, hmac_sha256, sha256};
use conclave_hsm::store::{
    NewObject, Operation, PairKind, SECRET_FINGERPRINT_MESSAGE, StoreError, Token, create_object,
    create_secret,
};
use conclave_hsm::{HsmError, Settings};
use conclave_hsm_faults::control::Faults;
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, KeyType, ObjectClass};
use cryptoki::session::Session;

use crate::keys::logged_in;
use crate::sandbox::{PIN, isolated, label};

const MESSAGE: &[u8] = b"a message";

fn log_in(settings: &Settings) -> Token {
    let pin = Secret::copy_from(PIN.as_bytes());
    Token::log_in(&settings.module, &settings.token, &pin, "key_stores.main").unwrap()
}

fn hmac(value: u8, message: &[u8]) -> [u8; 32] {
    hmac_sha256(&Key::from_slice(&[value; 32]).unwrap(), &[message])
}

fn fingerprint(value: u8) -> [u8; 32] {
    hmac(value, SECRET_FINGERPRINT_MESSAGE)
}

/// Creates a secret as another tool would, fit except for `changed`.
fn plant(session: &Session, name: &str, value: u8, changed: &[Attribute]) {
    let mut template = vec![
        Attribute::Class(ObjectClass::SECRET_KEY),
        Attribute::KeyType(KeyType::GENERIC_SECRET),
        Attribute::Label(name.into()),
        Attribute::Value(vec![value; 32]),
        Attribute::Token(true),
        Attribute::Private(true),
        Attribute::Sensitive(true),
        Attribute::Sign(true),
        Attribute::Extractable(false),
        Attribute::Modifiable(false),
        Attribute::Derive(false),
        Attribute::Decrypt(false),
        Attribute::Unwrap(false),
    ];
    template.retain(|it| changed.iter().all(|new| new.attribute_type() != it.attribute_type()));
    session.create_object(&[&template, changed].concat()).unwrap();
}

#[test]
fn a_created_secret_answers_and_cannot_be_changed() {
    isolated("store::a_created_secret_answers_and_cannot_be_changed", |sandbox| {
        let settings = sandbox.settings("n1");
        let name = label("main.default");
        let value = Secret::copy_from(&[1; 32]);
        assert_eq!(create_secret(&settings, &name, Some(&value)), Ok(fingerprint(1)));
        let taken = HsmError::LabelTaken { label: name.clone() };
        assert_eq!(create_secret(&settings, &name, None), Err(taken));
        let generated = create_object(&settings, &label("main.next"), NewObject::Secret).unwrap();
        assert_eq!(generated.weaknesses, [""; 0]);
        create_secret(&settings, &label("other.default"), None).unwrap();
        {
            let (_module, session) = logged_in("n1");
            for handle in session.find_objects(&[Attribute::Token(true)]).unwrap() {
                session.update_attributes(handle, &[Attribute::Derive(true)]).unwrap_err();
                session.copy_object(handle, &[]).unwrap_err();
                session.destroy_object(handle).unwrap_err();
            }
        }

        let token = log_in(&sandbox.faulty("n1"));
        let session = token.open_session().unwrap();
        let ask = |value| session.perform(&name, &fingerprint(value), Operation::Mac(MESSAGE));
        assert_eq!(ask(2).unwrap_err(), StoreError::Differs);
        let before = sandbox.control.calls().len();
        assert_eq!(ask(1).unwrap().expose(), hmac(1, MESSAGE));
        // The first `C_Sign` asks only for the length.
        assert_eq!(sandbox.control.calls()[before..], ["C_SignInit", "C_Sign", "C_Sign"]);
        assert_eq!(session.examine(&label("main.next")), Ok(generated.report));
        assert_eq!(session.examine(&label("main.absent")), Err(StoreError::Missing));
        assert_eq!(session.list_labels("main.").unwrap(), [name.clone(), label("main.next")]);
        assert_eq!(sandbox.control.changing_calls(), [""; 0]);
    });
}

#[test]
fn each_kind_of_pair_makes_valid_signatures() {
    isolated("store::each_kind_of_pair_makes_valid_signatures", |sandbox| {
        let settings = sandbox.settings("n1");
        let mut kinds = vec![PairKind::Rsa(Size::Rsa2048), PairKind::Ed25519];
        kinds.extend(Curve::ALL.map(PairKind::Ecdsa));
        for (index, kind) in kinds.into_iter().enumerate() {
            let name = label(&format!("main.{index}"));
            let created = create_object(&settings, &name, NewObject::Pair(kind)).unwrap();
            assert_eq!(created.weaknesses, [""; 0]);
            let spki = created.report.public_key.unwrap();
            assert_eq!(PairKind::of_spki(&spki), Some(kind));
            let token = log_in(&settings);
            let session = token.open_session().unwrap();
            let sign = |it: Operation<'_>| session.perform(&name, &sha256(&[&spki]), it);
            let message = SigningInput::Message(MESSAGE);
            match kind {
                PairKind::Rsa(_) => {
                    let key = rsa::VerifyingKey::from_spki(&spki).unwrap();
                    for scheme in Scheme::ALL {
                        let signature = sign(Operation::Rsa(scheme, &scheme.hash.digest(MESSAGE)));
                        key.verify(scheme, message, signature.unwrap().expose()).unwrap();
                    }
                }
                PairKind::Ecdsa(curve) => {
                    let signature = sign(Operation::Ecdsa(&curve.hash().digest(MESSAGE))).unwrap();
                    let key = ecdsa::VerifyingKey::from_spki(curve, &spki).unwrap();
                    key.verify(message, signature.expose()).unwrap();
                }
                PairKind::Ed25519 => {
                    let signature = sign(Operation::Ed25519(MESSAGE)).unwrap();
                    let key = ed25519::VerifyingKey::from_spki(&spki).unwrap();
                    key.verify(MESSAGE, signature.expose()).unwrap();
                }
            }
            assert!(matches!(sign(Operation::Mac(MESSAGE)), Err(StoreError::Unusable(_))));
        }
    });
}

#[test]
fn only_the_fingerprint_chooses_among_namesakes() {
    isolated("store::only_the_fingerprint_chooses_among_namesakes", |sandbox| {
        {
            let (_module, session) = logged_in("n1");
            plant(&session, "main.default", 1, &[]);
            plant(&session, "main.default", 2, &[]);
            plant(&session, "main.default", 3, &[Attribute::Derive(true)]);
        }
        let token = log_in(&sandbox.settings("n1"));
        let session = token.open_session().unwrap();
        let name = label("main.default");
        let ask = |value| session.perform(&name, &fingerprint(value), Operation::Mac(MESSAGE));
        for value in [1, 2, 1] {
            assert_eq!(ask(value).unwrap().expose(), hmac(value, MESSAGE));
        }
        ask(3).unwrap_err();
        assert!(session.examine(&name).unwrap_err().to_string().contains("3 different objects"));
    });
}

#[test]
fn a_swapped_public_key_is_refused() {
    isolated("store::a_swapped_public_key_is_refused", |sandbox| {
        {
            let (_module, session) = logged_in("n1");
            let curve = Attribute::EcParams(conclave_crypto::spki::curve_oid(Curve::P256).to_vec());
            for (public, private) in [("main.a", "main.b"), ("main.b", "main.a")] {
                let public =
                    [Attribute::Token(true), Attribute::Label(public.into()), curve.clone()];
                let private = [
                    Attribute::Token(true),
                    Attribute::Label(private.into()),
                    Attribute::Sensitive(true),
                    Attribute::Decrypt(false),
                    Attribute::Unwrap(false),
                ];
                session.generate_key_pair(&Mechanism::EccKeyPairGen, &public, &private).unwrap();
            }
        }
        let token = log_in(&sandbox.settings("n1"));
        let error = token.open_session().unwrap().examine(&label("main.a")).unwrap_err();
        assert!(error.to_string().contains("belongs to the private key"), "{error}");
    });
}

#[test]
fn unfit_attributes_are_refused_and_weak_ones_are_named() {
    isolated("store::unfit_attributes_are_refused_and_weak_ones_are_named", |sandbox| {
        let unfit = [
            ("CKA_SENSITIVE", Attribute::Sensitive(false)),
            ("CKA_DERIVE", Attribute::Derive(true)),
            ("CKA_DECRYPT", Attribute::Decrypt(true)),
            ("CKA_UNWRAP", Attribute::Unwrap(true)),
            ("CKA_SIGN", Attribute::Sign(false)),
            ("CKA_PRIVATE", Attribute::Private(false)),
        ];
        {
            let (_module, session) = logged_in("n1");
            for (name, attribute) in &unfit {
                plant(&session, name, 1, std::slice::from_ref(attribute));
            }
            plant(
                &session,
                "weak",
                1,
                &[Attribute::Modifiable(true), Attribute::Extractable(true)],
            );
        }
        let token = log_in(&sandbox.settings("n1"));
        let session = token.open_session().unwrap();
        for (name, _) in unfit {
            let used = session.perform(&label(name), &fingerprint(1), Operation::Mac(MESSAGE));
            assert!(
                matches!(&used, Err(StoreError::Unusable(it)) if it.contains(name)),
                "{used:?}"
            );
        }
        let weak = session.examine(&label("weak")).unwrap();
        assert_eq!(weak.weaknesses, ["modifiable", "extractable"]);
    });
}

#[test]
fn a_stale_handle_is_proved_again_and_a_lost_login_is_no_missing_object() {
    let test = "store::a_stale_handle_is_proved_again_and_a_lost_login_is_no_missing_object";
    isolated(test, |sandbox| {
        let name = label("main.default");
        let known = create_secret(&sandbox.settings("n1"), &name, None).unwrap();
        let token = log_in(&sandbox.faulty("n1"));
        let session = token.open_session().unwrap();
        let ask = || session.perform(&name, &known, Operation::Mac(MESSAGE));
        let answer = ask().unwrap();
        let searches = sandbox.control.count("C_FindObjectsInit");
        let stale = Some(cryptoki_sys::CKR_KEY_HANDLE_INVALID);
        sandbox.control.set(&Faults { fail_once: stale, ..Faults::on("C_SignInit") });
        assert_eq!(ask().unwrap().expose(), answer.expose());
        assert!(sandbox.control.count("C_FindObjectsInit") > searches);

        sandbox.control.set(&Faults { log_out_once: true, ..Faults::default() });
        assert!(matches!(session.examine(&name), Err(StoreError::Failed(_))));
        assert!(matches!(ask(), Err(StoreError::Failed(_))));
    });
}
