//! The input of the calendar. Whatever is absent has no rows.

use conclave_pki::{CaRole, Lifetime, TlsMaterial};
use conclave_proto::v1::{self, EndDate, EndDateKind};

use super::row::Span;

/// What one reader knows.
#[derive(Debug, Default)]
pub struct Facts {
    /// Unix time.
    pub now_ms: u64,
    /// Has the nodes, the proofs of shares, the feature level and the reader's account.
    pub status: v1::StatusResponse,
    /// The reader's own files.
    pub own: Option<OwnCertificate>,
    /// The certificate with which an agent serves TLS.
    pub listener: Option<Lifetime>,
    /// What the reader's rights have let it list.
    pub records: Records,
}

/// The records with end dates, and those that decide on the remedies.
#[derive(Debug, Default)]
pub struct Records {
    /// `None` if the terms are unknown.
    pub ca: Option<v1::GetIssuingCaResponse>,
    /// From the access settings.
    pub approvers: Vec<String>,
    /// Those of the reader's account, or only the reader.
    pub principals: Vec<v1::PrincipalInfo>,
    /// Requires all `principals`. With `accounts`, it must have the certificates of all accounts.
    pub inventory: Option<Vec<v1::CertificateInfo>>,
    /// The further accounts, for the first account.
    pub accounts: Vec<v1::AccountInfo>,
    /// Whether the reader is a node, whose `principals` and `keys` are those of all accounts.
    pub has_all_accounts: bool,
    /// At least the keys whose imported material expires soon.
    pub keys: Vec<v1::KeyMetadata>,
    /// The issuers of tokens.
    pub issuers: Vec<v1::IssuerInfo>,
}

/// What a client knows from its own files.
#[derive(Clone, Debug)]
pub struct OwnCertificate {
    /// The name of the client.
    pub name: String,
    /// In lower-case hexadecimal.
    pub serial: String,
    /// The distinguished name of the CA that has signed it.
    pub issuer: String,
    /// As from [`list_end_dates`].
    pub end_dates: Vec<EndDate>,
}

impl OwnCertificate {
    /// Describes the files of a client.
    pub fn of(material: &TlsMaterial) -> Self {
        let identity = material.identity();
        Self {
            name: identity.name().to_owned(),
            serial: identity.serial().to_owned(),
            issuer: identity.issuer().to_owned(),
            end_dates: list_end_dates(material),
        }
    }
}

impl Facts {
    pub(super) fn is_of_further_account(&self) -> bool {
        !self.status.caller_account.is_empty()
    }

    /// The id of a client's account, as in a row.
    pub(super) fn account_of(&self, name: &str) -> &str {
        let mut accounts = self.records.accounts.iter();
        let found =
            name.split_once('.').and_then(|(prefix, _)| accounts.find(|it| it.name == prefix));
        found.map_or(self.status.caller_account.as_str(), |account| account.id.as_str())
    }
}

/// The lifetimes of a certificate and of the CAs above it.
pub fn list_end_dates(material: &TlsMaterial) -> Vec<EndDate> {
    let mut dates = vec![to_end_date(EndDateKind::Certificate, material.lifetime())];
    for (role, lifetime) in material.issuers() {
        let kind = match role {
            CaRole::Root => EndDateKind::RootCa,
            CaRole::Intermediate => EndDateKind::IntermediateCa,
            CaRole::Issuing => EndDateKind::IssuingCa,
        };
        dates.push(to_end_date(kind, *lifetime));
    }
    dates
}

/// The form of a lifetime in a node's status.
pub fn to_end_date(kind: EndDateKind, lifetime: Lifetime) -> EndDate {
    let Span { start_ms, end_ms } = lifetime.into();
    EndDate { kind: kind.into(), link: String::new(), start_ms, end_ms }
}
