//! Targets for data kept by users: operator shares, their statements, ciphertexts and token files.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_client::EnrolmentToken;
use conclave_crypto::{Key, Secret, sha256};
use conclave_kms::KeyId;
use conclave_kms::ciphertext::{Envelope, Header, encrypt};
use conclave_kms::params::EncryptionContext;
use conclave_proto::seal::SignedApproval;
use conclave_seal::operator::resume;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{FileKey, OperatorKeyRecord};
use conclave_store::{Kind, RecordId, View};
use prost::Message;

use crate::Target;
use crate::fixture::{DOMAIN, FIXTURE, NOW_MS, entropy};
use crate::input::{split_selector, with_selector};

pub(super) const OPERATOR_SHARE: Target = Target {
    name: "operator_share",
    run: operator_share,
    valid: operator_shares,
    smoke_cases: 18_000,
};

pub(super) const RESUME_STATEMENT: Target = Target {
    name: "resume_statement",
    run: resume_statement,
    valid: resume_statements,
    smoke_cases: 4_000,
};

pub(super) const CIPHERTEXT: Target =
    Target { name: "ciphertext", run: ciphertext, valid: ciphertexts, smoke_cases: 18_000 };

pub(super) const ENROLMENT_TOKEN: Target =
    Target { name: "enrolment_token", run: token, valid: tokens, smoke_cases: 5_000 };

pub(super) const SEAL_KEY: Target =
    Target { name: "seal_key", run: seal_key, valid: seal_keys, smoke_cases: 18_000 };

const PREFIX: &str = "conclave-operator-share-1:";

/// Each key has only one spelling.
fn seal_key(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let Ok(key) = FileKey::parse(&text) else { return false };
    assert_eq!(key.to_text().trim(), text.trim());
    true
}

fn seal_keys() -> Vec<Vec<u8>> {
    vec![FileKey::generate(&mut entropy()).to_text().as_bytes().to_vec()]
}

/// The input is the text of a share, or a binary body that gets the prefix and a valid checksum.
fn operator_share(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let text = match selector % 2 {
        0 => String::from_utf8_lossy(bytes).into_owned(),
        _ => {
            let covered = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
            let sum = sha256(&[covered.as_bytes()]);
            let digits: String = sum.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
            format!("{covered}:{digits}")
        }
    };
    match OperatorShare::from_text(&text) {
        Ok(share) => {
            let written = share.to_text();
            let again = OperatorShare::from_text(written.expose()).expect("a share's own text");
            assert!(again.share.x == share.share.x && again.share.y.ct_eq(&share.share.y));
            assert_eq!(again.generation, share.generation);
            assert_eq!(again.to_text().expose(), written.expose());
            true
        }
        Err(refused) => {
            assert!(refused.to_string().len() < 300, "the error quotes the input");
            false
        }
    }
}

fn operator_shares() -> Vec<Vec<u8>> {
    let text = FIXTURE.init.operator_shares[0].expose();
    let body = text.strip_prefix(PREFIX).and_then(|rest| rest.split(':').next());
    let body = body.and_then(|body| URL_SAFE_NO_PAD.decode(body).ok()).unwrap_or_default();
    vec![with_selector(0, text.as_bytes()), with_selector(1, &body)]
}

/// Only the signed content may pass the check.
fn resume_statement(input: &[u8]) -> bool {
    let Ok(signed) = SignedApproval::decode(input) else { return false };
    let blob = FIXTURE.store.blob(&RecordId::singleton(Kind::OperatorKey)).ok().flatten();
    let record = OperatorKeyRecord::parse(&blob.expect("a record")).expect("a valid record");
    let Ok(statement) = resume::check(&signed, DOMAIN, &record) else { return false };
    assert_eq!((statement.principal.as_str(), statement.share), ("olga", 1));
    assert_eq!(statement.challenges, [[1; 32], [2; 32]]);
    true
}

fn resume_statements() -> Vec<Vec<u8>> {
    let share = OperatorShare::from_text(FIXTURE.init.operator_shares[0].expose());
    let challenges = vec![vec![1; 32], vec![2; 32]];
    vec![resume::sign(&share.expect("a share"), "olga", challenges, NOW_MS).encode_to_vec()]
}

fn key() -> Key {
    Key::generate(&mut entropy())
}

fn context(pairs: &[(&str, &str)]) -> EncryptionContext {
    let owned = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    EncryptionContext::parse(owned).expect("a context")
}

/// Encrypts a fixed plaintext with the encryption context `pairs`.
pub(super) fn ciphertext_of(pairs: &[(&str, &str)]) -> Vec<u8> {
    let header = Header { key: KeyId::new([0x42; 16]), version: 1 };
    let plaintext = Secret::copy_from(b"plaintext");
    encrypt(header, &key(), &context(pairs), &plaintext, &mut entropy())
}

/// Only the unmodified ciphertext may decrypt.
fn ciphertext(input: &[u8]) -> bool {
    let Some(envelope) = Envelope::parse(input) else { return false };
    let encrypted = ciphertext_of(&[]);
    let opened = envelope.decrypt(&key(), &context(&[]));
    assert_eq!(opened.is_some(), input == encrypted, "another ciphertext opened");
    assert!(envelope.decrypt(&key(), &context(&[("a", "b")])).is_none());
    true
}

fn ciphertexts() -> Vec<Vec<u8>> {
    vec![ciphertext_of(&[]), ciphertext_of(&[("purpose", "test")])]
}

/// The target `certificate` covers the PEM parts.
fn token(input: &[u8]) -> bool {
    let text = EnrolmentToken::clean_text(input);
    assert_eq!(EnrolmentToken::clean_text(text.as_bytes()), text);
    let Ok(token) = EnrolmentToken::parse(&text) else { return false };
    assert!(!token.endpoints.is_empty());
    assert_eq!(EnrolmentToken::parse(&token.to_text()).as_ref(), Ok(&token));
    true
}

fn tokens() -> Vec<Vec<u8>> {
    let endpoints = ["n1.example:7400", "[::1]:7400"].map(|it| it.parse().expect("an endpoint"));
    let token = EnrolmentToken {
        endpoints: endpoints.to_vec(),
        domain: conclave_pki::domain::DomainId([7; 16]),
        ca_pem: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        credential_pem: "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n",
    };
    let text = token.to_text();
    vec![format!("\u{feff}{}", text.replace('\n', "\r\n  ")).into_bytes(), text.into_bytes()]
}
