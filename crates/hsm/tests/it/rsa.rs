//! RSA-OAEP on SoftHSM, behind a proxy that hides AES-GCM.

use std::process::Command;
use std::time::Duration;

use conclave_crypto::Secret;
use conclave_crypto::rsa::{EncryptingKey, Oaep};
use conclave_hsm::{Connector, HsmError, HsmState, Timing, TokenSession, WrapMechanism};
use conclave_hsm_faults::control::Faults;
use conclave_hsm_faults::softhsm;
use cryptoki::mechanism::Mechanism;
use cryptoki::object::Attribute;
use cryptoki_sys::CKM_AES_GCM;

use crate::keys::logged_in;
use crate::sandbox::{PIN, RunningHsm, Sandbox, block_on, fast_timing, isolated, label};

const SHARE: &[u8; 32] = b"a share of some root key, y of x";
const GOLDEN_KEY: &str = include_str!("../golden/rsa-test-key.pem");
/// Computed with Python's `cryptography` from the description in `docs/formats.md`.
const GOLDEN_WRAPPED: &[u8] = include_bytes!("../golden/rsa-wrapped.bin");

fn without_gcm() -> Faults {
    Faults { hidden_mechanisms: vec![CKM_AES_GCM], ..Faults::default() }
}

fn connect(sandbox: &Sandbox, token: &str) -> TokenSession {
    sandbox.control.set(&without_gcm());
    Connector::new(sandbox.faulty(token)).connect().unwrap()
}

#[test]
fn a_token_without_gcm_unwraps_only_what_it_has_wrapped() {
    isolated("rsa::a_token_without_gcm_unwraps_only_what_it_has_wrapped", |sandbox| {
        let session = connect(sandbox, "n1");
        assert_eq!(session.mechanism(), WrapMechanism::RsaOaep);
        let name = label("conclave/d/n1/1");
        let wrapped = session.wrap(&name, b"aad", SHARE).unwrap();
        assert_eq!(wrapped.len(), 306);
        assert_eq!(session.unwrap(&name, b"aad", &wrapped).unwrap().expose(), SHARE);
        let too_long = session.wrap(&name, b"", &[0; 191]).unwrap_err();
        assert_eq!(too_long, HsmError::TooLong { bytes: 191 });

        let decryptions = sandbox.control.count("C_DecryptInit");
        let not_authentic = HsmError::NotAuthentic { label: name.clone() };
        let absent = HsmError::KeyAbsent { label: name.clone() };
        let malformed = HsmError::Malformed { bytes: 306 };
        assert_eq!(session.unwrap(&name, b"aae", &wrapped).unwrap_err(), not_authentic);
        // The format, the hash (unknown and known), and both ends of id, ciphertext and tag.
        for (at, bits, expected) in [
            (0, 1, &malformed),
            (0, 3, &absent),
            (1, 4, &malformed),
            (1, 3, &not_authentic),
            (2, 1, &absent),
            (17, 1, &absent),
            (18, 1, &not_authentic),
            (273, 1, &not_authentic),
            (274, 1, &not_authentic),
            (305, 1, &not_authentic),
        ] {
            let mut altered = wrapped.clone();
            altered[at] ^= bits;
            assert_eq!(&session.unwrap(&name, b"aad", &altered).unwrap_err(), expected, "{at}");
        }
        let short = session.unwrap(&name, b"aad", &wrapped[..305]).unwrap_err();
        assert_eq!(short, HsmError::Malformed { bytes: 305 });
        assert_eq!(sandbox.control.count("C_DecryptInit"), decryptions);
        drop(session);
        assert_eq!(connect(sandbox, "n2").unwrap(&name, b"aad", &wrapped).unwrap_err(), absent);

        // A token that gains AES-GCM still opens the share, and destroys both halves of the key.
        let session = sandbox.connector("n1").connect().unwrap();
        assert_eq!(session.mechanism(), WrapMechanism::AesGcm);
        assert_eq!(session.unwrap(&name, b"aad", &wrapped).unwrap().expose(), SHARE);
        assert_eq!(session.list("conclave/").unwrap(), std::slice::from_ref(&name));
        assert!(session.destroy(&name).unwrap());
        assert_eq!(session.unwrap(&name, b"aad", &wrapped).unwrap_err(), absent);
        drop(session);
        let (_library, session) = logged_in("n1");
        assert!(session.find_objects(&[]).unwrap().is_empty());
    });
}

#[test]
fn golden_bytes_unwrap_and_the_public_key_cannot_wrap() {
    isolated("rsa::golden_bytes_unwrap_and_the_public_key_cannot_wrap", |sandbox| {
        let key = sandbox.path("key.pem");
        std::fs::write(&key, GOLDEN_KEY).unwrap();
        let imported = Command::new("softhsm2-util")
            .args(["--token", "n1", "--label", "golden", "--id", &"07".repeat(16), "--pin", PIN])
            .arg("--module")
            .arg(softhsm::module())
            .arg("--import")
            .arg(&key)
            .output()
            .unwrap();
        assert!(imported.status.success(), "{imported:?}");
        let (session, name) = (connect(sandbox, "n1"), label("golden"));
        let share = session.unwrap(&name, b"golden aad", GOLDEN_WRAPPED).unwrap();
        assert_eq!(share.expose(), b"golden share bytes");

        // Even the right share is refused in a new ciphertext.
        let public = EncryptingKey::from_spki(include_bytes!("../golden/rsa-public-key.der"));
        let mut forged = GOLDEN_WRAPPED.to_vec();
        forged[18..274]
            .copy_from_slice(&public.unwrap().encrypt(Oaep::Sha1, share.expose()).unwrap());
        let error = session.unwrap(&name, b"golden aad", &forged).unwrap_err();
        assert_eq!(error, HsmError::NotAuthentic { label: name.clone() });

        // An imported key wraps no new share.
        let error = session.wrap(&name, b"", SHARE).unwrap_err();
        assert!(matches!(error, HsmError::KeyUnsuitable { .. }), "{error}");
    });
}

#[test]
fn a_key_pair_that_somebody_else_made_is_not_used() {
    isolated("rsa::a_key_pair_that_somebody_else_made_is_not_used", |sandbox| {
        let cases = [("extractable", true, "CKA_EXTRACTABLE"), ("short", false, "2048 bits")];
        {
            let (_library, session) = logged_in("n1");
            for (name, is_extractable, _) in cases {
                let public = [Attribute::ModulusBits(1024.into())];
                let private = [
                    Attribute::Token(true),
                    Attribute::Sensitive(true),
                    Attribute::Extractable(is_extractable),
                    Attribute::Label(name.into()),
                    Attribute::Id(vec![1; 16]),
                ];
                session
                    .generate_key_pair(&Mechanism::RsaPkcsKeyPairGen, &public, &private)
                    .unwrap();
            }
        }
        let session = connect(sandbox, "n1");
        for (name, _, cause) in cases {
            let error = session.wrap(&label(name), b"", SHARE).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    });
}

#[test]
fn a_slow_key_generation_is_no_hang() {
    isolated("rsa::a_slow_key_generation_is_no_hang", |sandbox| {
        let functions = vec!["C_GenerateKeyPair".to_owned()];
        sandbox.control.set(&Faults { functions, delay_ms: 2_200, ..without_gcm() });
        let timing = Timing { request: Duration::from_secs(2), ..fast_timing() };
        let hsm = RunningHsm::start(sandbox.faulty("n1"), timing);
        let name = label("conclave/d/n1/1");
        let wrapped =
            block_on(hsm.wrap(name.clone(), Vec::new(), Secret::copy_from(SHARE))).unwrap();
        // The next request gets a new session, and the status does not show the change.
        assert_eq!(hsm.status().state, HsmState::Ready);
        assert_eq!(block_on(hsm.unwrap(name, Vec::new(), wrapped)).unwrap().expose(), SHARE);
        assert!(sandbox.control.count("C_Login") >= 2);
    });
}
