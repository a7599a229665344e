//! The record of an issuer.

#![expect(clippy::disallowed_methods, reason = "stores and loads an issuer's session key")]

use conclave_crypto::{Key, Secret};
use conclave_proto::{record, v1};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::key_set::Jwk;
use super::key_source::following_info;
use super::text::{check_issuer_name, check_plain, require};
use super::trust_terms::TrustTerms;
use crate::model::records::RecordError;
use crate::model::refusal::identity::IdentityRefusal;

/// The beginnings of the audiences under which AWS, Azure and Kubernetes get tokens.
const FOREIGN_AUDIENCES: [&str; 5] = [
    "sts.amazonaws.com",
    "pods.eks.amazonaws.com",
    "api://AzureADTokenExchange",
    "https://kubernetes.default.svc",
    "kubernetes.default.svc",
];

/// The properties of an issuer that stay fixed until its removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerTerms {
    pub(crate) name: String,
    pub(crate) url: String,
    pub(crate) audience: String,
}

impl IssuerTerms {
    /// Checks the three texts.
    ///
    /// # Errors
    /// If a text is malformed, or the audience is known to belong to another service.
    pub fn parse(name: String, url: String, audience: String) -> Result<Self, IdentityRefusal> {
        check_issuer_name(&name)?;
        check_plain("URL", &url)?;
        check_plain("audience", &audience)?;
        // By default, the audience of a Kubernetes API server is its own URL.
        let is_own =
            audience != url && !FOREIGN_AUDIENCES.iter().any(|it| audience.starts_with(it));
        let rule = "another service gets such tokens, and could replay them here; choose an \
                    audience for this domain alone";
        require(is_own, "audience", &audience, rule)?;
        Ok(Self { name, url, audience })
    }
}

/// A registered or removed issuer. `record.v1.Issuer` explains the fields.
#[derive(Debug)]
pub struct Issuer {
    pub(crate) terms: IssuerTerms,
    pub(crate) keys: Vec<IssuerKey>,
    pub(crate) registration: u64,
    pub(crate) changed_ms: u64,
    pub(crate) session_key: Key,
    pub(crate) theft_ms: u64,
    pub(crate) following: Option<record::Following>,
    pub(crate) trust_terms: TrustTerms,
}

#[derive(Debug, Clone)]
pub(crate) struct IssuerKey {
    pub(crate) id: u64,
    pub(crate) jwk: Jwk,
}

impl Issuer {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = record::Issuer::decode(plaintext.expose())?;
        let record::Issuer { name, url, audience, registration, changed_ms, theft_ms, .. } = stored;
        let damaged = || {
            let problem = IdentityRefusal::KeySet("a stored key is damaged".to_owned());
            RecordError::Access(Box::new(problem.into()))
        };
        let session_key = Secret::from_vec(stored.session_key);
        let session_key = Key::from_secret(&session_key).map_err(|_| damaged())?;
        let mut keys = Vec::new();
        for record::IssuerKey { id, jwk } in stored.keys {
            keys.push(IssuerKey { id, jwk: serde_json::from_str(&jwk).map_err(|_| damaged())? });
        }
        let following = stored.following;
        let trust_terms = stored.delegation.map(TrustTerms::from_stored).unwrap_or_default();
        let terms = IssuerTerms { name, url, audience };
        Ok(Self {
            terms,
            keys,
            registration,
            changed_ms,
            session_key,
            theft_ms,
            following,
            trust_terms,
        })
    }

    pub(crate) fn encode(&self) -> Secret {
        let IssuerTerms { name, url, audience } = self.terms.clone();
        let stored_key = |key: &IssuerKey| record::IssuerKey {
            id: key.id,
            jwk: serde_json::to_string(&key.jwk).expect("texts always are JSON"),
        };
        let stored = record::Issuer {
            name,
            url,
            audience,
            keys: self.keys.iter().map(stored_key).collect(),
            registration: self.registration,
            changed_ms: self.changed_ms,
            session_key: self.session_key.expose().to_vec(),
            theft_ms: self.theft_ms,
            following: self.following.clone(),
            delegation: self.trust_terms.to_stored(),
        };
        Secret::from_vec(stored.encode_to_vec())
    }

    /// Creates a copy for editing and writing back.
    pub(crate) fn duplicate(&self) -> Self {
        let session_key = self.session_key.duplicate();
        let following = self.following.clone();
        Self {
            terms: self.terms.clone(),
            keys: self.keys.clone(),
            session_key,
            following,
            trust_terms: self.trust_terms.clone(),
            ..*self
        }
    }

    pub(crate) fn is_registered(&self) -> bool {
        !self.keys.is_empty() || self.following.is_some()
    }

    pub(crate) fn has_key(&self, id: u64) -> bool {
        self.keys.iter().any(|key| key.id == id)
    }

    /// Whether the trust was made for the present registration of this issuer.
    pub(crate) fn backs(&self, trust: &record::Trust) -> bool {
        self.is_registered()
            && trust.issuer == self.terms.name
            && trust.registration == self.registration
    }

    /// Without the terms for trusts, which depend on the reader.
    pub(crate) fn info(&self) -> v1::IssuerInfo {
        let IssuerTerms { name, url, audience } = self.terms.clone();
        let keys = self.keys.iter().map(|key| (key.jwk.kid.clone(), key.jwk.thumbprint()));
        let following = self.following.as_ref().map(following_info);
        v1::IssuerInfo { name, url, audience, keys: keys.collect(), following, trust_terms: None }
    }
}
