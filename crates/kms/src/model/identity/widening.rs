//! The changes that k operators approve. The node builds the change from the request and its own
//! records, so an approval fails if the role or the issuer differs from what the operators saw.

use std::collections::BTreeMap;
use std::fmt;

use conclave_crypto::sha256;
use conclave_proto::{seal, v1};
use conclave_seal::approval::Action;
use serde::{Deserialize, Serialize};

use super::certificate::CertificateChange;
use super::claim::ClaimName;
use super::issuer::IssuerTerms;
use super::key_set::Jwk;
use super::key_source::KeySource;
use super::trust_terms::TrustTerms;

const DIGEST_LABEL: &[u8] = b"conclave/identity-change/v1\0";

/// A change that gives subjects more rights. Operators sign the hash of the compact JSON, so golden
/// bytes pin the names and the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are those of the requests")]
pub enum IdentityChange {
    PutIssuer {
        issuer: IssuerTerms,
        keys: Vec<Jwk>,
    },
    FollowIssuer {
        issuer: IssuerTerms,
        source: KeySource,
    },
    AddTrust {
        issuer: IssuerTerms,
        subject: String,
        claims: BTreeMap<String, String>,
        /// Left out if false, so that the hash of every other trust stays the same.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_claim_paths: bool,
        duration_seconds_max: u32,
        role: String,
        policies: BTreeMap<String, String>,
    },
    /// `policies` are all policies after the change.
    UpdateRole {
        role: String,
        policies: BTreeMap<String, String>,
    },
    /// The change of a role of a further account. Roles of two accounts can be alike in all else.
    InAccount {
        account: String,
        change: Box<IdentityChange>,
    },
    /// An issuer that also gets these terms.
    WithTrustTerms {
        trust_terms: TrustTerms,
        change: Box<IdentityChange>,
    },
    /// The issuing CA certifies a key in place of the offline root.
    IssueCertificate(CertificateChange),
}

impl IdentityChange {
    /// A new trust. The policy of a built-in role depends on the node's version, and is left out.
    pub fn add_trust(issuer: IssuerTerms, trust: &v1::TrustInfo, role: &v1::RoleInfo) -> Self {
        let v1::TrustInfo { subject, claims, has_claim_paths, duration_seconds_max, .. } =
            trust.clone();
        let policies = if role.built_in { BTreeMap::new() } else { role.policies.clone() };
        let role = role.name.clone();
        Self::AddTrust {
            issuer,
            subject,
            claims,
            has_claim_paths,
            duration_seconds_max,
            role,
            policies,
        }
    }

    /// The same change for a role of the further account with these 12 digits.
    #[must_use]
    pub fn in_account(self, account: impl fmt::Display) -> Self {
        Self::InAccount { account: account.to_string(), change: Box::new(self) }
    }

    /// The same change of an issuer, together with new terms for its trusts, if any.
    #[must_use]
    pub fn with_trust_terms(self, trust_terms: Option<TrustTerms>) -> Self {
        match trust_terms {
            Some(trust_terms) => Self::WithTrustTerms { trust_terms, change: Box::new(self) },
            None => self,
        }
    }

    /// The action that operators sign.
    pub fn to_action(&self) -> Action {
        let not_after_ms = match self {
            Self::IssueCertificate(certificate) => certificate.not_after_ms,
            _ => 0,
        };
        Action::ChangeIdentity(seal::ChangeIdentity {
            digest: self.digest().to_vec(),
            not_after_ms,
        })
    }

    pub(crate) fn digest(&self) -> [u8; 32] {
        sha256(&[DIGEST_LABEL, self.to_json().as_bytes()])
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and texts always are JSON")
    }

    /// The subject of a refusal's sentence.
    pub(crate) fn noun(&self) -> &'static str {
        match self {
            Self::PutIssuer { .. } => "an issuer with these keys",
            Self::FollowIssuer { .. } => "following the keys of an issuer under these terms",
            Self::AddTrust { .. } => "this trust, with the present policies of the role,",
            Self::UpdateRole { .. } => "a change of the policies of a role with trusts",
            Self::IssueCertificate(_) => "this certificate",
            Self::InAccount { change, .. } | Self::WithTrustTerms { change, .. } => change.noun(),
        }
    }
}

/// The text that an operator reviews.
impl fmt::Display for IdentityChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::PutIssuer { issuer, .. }
        | Self::FollowIssuer { issuer, .. }
        | Self::AddTrust { issuer, .. } = self
        {
            let IssuerTerms { name, url, audience } = issuer;
            writeln!(f, "Issuer {name:?}, with the URL {url:?} and the audience {audience:?}.")?;
        }
        let policies = match self {
            Self::PutIssuer { keys, .. } => {
                writeln!(f, "The owner of these keys can act as any of its subjects:")?;
                let line =
                    |key: &Jwk| writeln!(f, "  thumbprint {}, kid {:?}", key.thumbprint(), key.kid);
                return keys.iter().try_for_each(line);
            }
            Self::IssueCertificate(certificate) => return write!(f, "{certificate}"),
            Self::FollowIssuer { source, .. } => return write!(f, "{source}"),
            Self::WithTrustTerms { trust_terms, change } => {
                return writeln!(f, "{change}{trust_terms}");
            }
            Self::InAccount { account, change } => {
                return write!(f, "In the account {account:?}:\n{change}");
            }
            Self::AddTrust {
                subject,
                claims,
                has_claim_paths,
                duration_seconds_max: seconds,
                role,
                policies,
                ..
            } => {
                match subject.strip_suffix('*') {
                    Some(start) => write!(f, "EVERY subject that begins with {start:?}")?,
                    None => write!(f, "The subject {subject:?}")?,
                }
                writeln!(f, " may take the role {role:?}, for {seconds} s at a time.")?;
                for (name, value) in claims {
                    let noun = match ClaimName::new(name, *has_claim_paths) {
                        ClaimName::TopLevel(_) => "claim",
                        ClaimName::Path(_) => "nested claim at",
                    };
                    writeln!(f, "The {noun} {name:?} must have the value {value:?}.")?;
                }
                policies
            }
            Self::UpdateRole { role, policies } => {
                let count = policies.len();
                writeln!(
                    f,
                    "The role {role:?} has trusts, and gets exactly these policies ({count})."
                )?;
                policies
            }
        };
        policies
            .iter()
            .try_for_each(|(name, text)| writeln!(f, "Policy {name:?}:\n{}", text.trim()))
    }
}
