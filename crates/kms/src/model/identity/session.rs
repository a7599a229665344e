//! Temporary credentials. The *session token* is base64url of a format byte, the id of the issuer's
//! record, and a `record.v1.Session` that is encrypted under the issuer's session key.

#![expect(clippy::disallowed_methods, reason = "decodes a session with its secret access key")]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_audit::subject::{SESSION_NAME, assumed_role_arn, session_role, subject_name};
use conclave_crypto::{Entropy, Secret, aead};
use conclave_proto::audit::{Entry, Pair};
use conclave_proto::record;
use conclave_store::{Kind, RecordId};
use prost::Message;

use super::issuer::Issuer;
use crate::model::key_ref::DomainInfo;

const FORMAT: u8 = 1;
const AAD: &[u8] = b"conclave/session-token/v1";
/// The longest texts make a token of about 1,100 bytes.
const SESSION_TOKEN_BYTES_MAX: usize = 2048;

/// The content of a genuine session token. Each decision checks that the session has not ended.
#[derive(Debug)]
pub struct Session {
    pub(crate) issuer: String,
    /// Without the secret.
    pub(crate) content: record::Session,
}

impl Session {
    /// The caller's name in audit entries.
    pub fn principal(&self) -> String {
        subject_name(&self.issuer, &self.content.subject)
    }

    /// The name for rate limits and connections. All subjects under a wildcard share the name,
    /// because their owner can make any number of subjects.
    pub fn quota_name(&self) -> String {
        quota_name(self.account(), &self.issuer, &self.content.trusted_subject)
    }

    /// The 12 digits of the role's account. `None` for the first account.
    pub fn account(&self) -> Option<&str> {
        Some(self.content.account.as_str()).filter(|digits| !digits.is_empty())
    }

    /// `CT` and 32 hex digits.
    pub fn access_key_id(&self) -> &str {
        &self.content.access_key_id
    }

    /// Whether the time of the credentials is over at the cluster time `now_ms`.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.content.expires_ms <= now_ms
    }

    pub(crate) fn arn(&self, domain: &DomainInfo) -> String {
        assumed_role_arn(&domain.account, &self.content.role, &self.content.name)
    }

    /// Adds the session to the audit entry of a request.
    pub(crate) fn describe(&self, entry: &mut Entry) {
        entry.access_key_id.clone_from(&self.content.access_key_id);
        entry.roles = vec![self.content.role.clone()];
        entry
            .parameters
            .push(Pair { name: SESSION_NAME.to_owned(), value: self.content.name.clone() });
    }
}

/// The name under which the subjects of a trust count towards the limits. In a further account it
/// begins with the account's 12 digits and a slash, because a subject can have roles in two accounts.
pub(crate) fn quota_name(account: Option<&str>, issuer: &str, trusted_subject: &str) -> String {
    let name = subject_name(issuer, trusted_subject);
    match account {
        Some(digits) => format!("{digits}/{name}"),
        None => name,
    }
}

/// A well-formed but unverified session token.
pub(crate) struct SessionToken {
    pub(crate) issuer_record: RecordId,
    ciphertext: Vec<u8>,
}

impl SessionToken {
    pub(crate) fn encrypt(
        content: &record::Session,
        issuer_record: RecordId,
        issuer: &Issuer,
        entropy: &mut dyn Entropy,
    ) -> String {
        let plaintext = Secret::from_vec(content.encode_to_vec());
        let ciphertext = aead::encrypt_secret(&issuer.session_key, entropy, AAD, &plaintext);
        URL_SAFE_NO_PAD.encode([&[FORMAT][..], issuer_record.id(), &ciphertext].concat())
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.len() > SESSION_TOKEN_BYTES_MAX {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (id, ciphertext) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        Some(Self {
            issuer_record: RecordId::new(Kind::Issuer, *id),
            ciphertext: ciphertext.to_vec(),
        })
    }

    /// The session and its secret access key.
    pub(crate) fn decrypt(&self, issuer: &Issuer) -> Option<(Session, Secret)> {
        let plaintext = aead::decrypt(&issuer.session_key, AAD, &self.ciphertext).ok()?;
        let mut content = record::Session::decode(plaintext.expose()).ok()?;
        let secret = Secret::from_vec(std::mem::take(&mut content.secret));
        Some((Session { issuer: issuer.terms.name.clone(), content }, secret))
    }
}

/// How a new grant names the caller of `entry`.
pub(crate) fn grant_issuer(domain: &DomainInfo, entry: &Entry) -> String {
    match session_role(entry) {
        Some(role) => assumed_role_arn(&domain.account, role, &entry.principal),
        None => domain.principal_arn(&entry.principal),
    }
}

/// Whether the caller of `entry` counts as the `issuer` of a grant, and so gains nothing from the
/// grant. One person can have two subjects of a role, or two roles for a subject, so either counts.
/// `domain` has the caller's account: roles of two accounts can have the same name.
pub fn is_own_grant(issuer: &str, domain: &DomainInfo, entry: &Entry) -> bool {
    let Some(own_role) = session_role(entry) else {
        return issuer == domain.principal_arn(&entry.principal);
    };
    let session = issuer.split_once(":assumed-role/").and_then(|(_, rest)| rest.split_once('/'));
    session.is_some_and(|(_, principal)| {
        principal == entry.principal
            || issuer == assumed_role_arn(&domain.account, own_role, principal)
    })
}
