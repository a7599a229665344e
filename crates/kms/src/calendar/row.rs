//! A row of the calendar, and the notice of each kind.

use conclave_input::time::DAY_MS;
use conclave_pki::Lifetime;

use crate::model::certificate_family::unix_ms;

/// Automatic renewals happen halfway, so one that is missing in the last quarter is overdue.
const WHOLE_QUARTER: u64 = u64::MAX;
const OWNER_MS: u64 = 30 * DAY_MS;
const SHARE_HOLDERS_MS: u64 = 90 * DAY_MS;
const CEREMONY_MS: u64 = 365 * DAY_MS;

macro_rules! row_kinds {
    ($($(#[$doc:meta])* $variant:ident = $name:literal, $notice_ms_max:expr;)*) => {
        /// What ends. Each kind needs a line in the table of `docs/guides/monitoring.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RowKind {
            $($(#[$doc])* $variant,)*
        }

        impl RowKind {
            /// All kinds of this version.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The stable name for scripts.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            fn notice_ms_max(self) -> u64 {
                match self {
                    $(Self::$variant => $notice_ms_max,)*
                }
            }
        }
    };
}

row_kinds! {
    /// The certificate of a node that renews it.
    NodeRenewal = "node-renewal", WHOLE_QUARTER;
    /// The certificate of a service that has renewed before.
    ClientRenewal = "client-renewal", WHOLE_QUARTER;
    /// An access key with an expiry.
    AccessKey = "access-key", WHOLE_QUARTER;
    /// The certificate of a marked person, an operator, a key administrator or an approver.
    Person = "person", OWNER_MS;
    /// The certificate of any other principal.
    Client = "client", OWNER_MS;
    /// A CA above the caller's own certificate that has no other row.
    CaFile = "ca-file", OWNER_MS;
    /// The certificate with which an agent serves TLS.
    AgentListener = "agent-listener", OWNER_MS;
    /// The certificate of a node's XKS listener.
    XksListener = "xks-listener", OWNER_MS;
    /// The certificate with which a node calls the domain that seals it.
    KmsSeal = "kms-seal", OWNER_MS;
    /// Imported key material with an expiry.
    KeyMaterial = "key-material", OWNER_MS;
    /// The last proof of an operator share.
    ShareProof = "share-proof", OWNER_MS;
    /// The certificate after which a further account lacks an operator and a second person.
    AccountPeople = "account-people", OWNER_MS;
    /// The last certificate of a further account's people, once it has ended.
    AccountLockedOut = "account-locked-out", OWNER_MS;
    /// The certificate of a node that does not renew it.
    NodeCertificate = "node-certificate", SHARE_HOLDERS_MS;
    /// The certificate that a node needs on an empty disk, if only the offline CA can replace it.
    ConfiguredCertificate = "configured-certificate", SHARE_HOLDERS_MS;
    /// The certificate with which the nodes call a linked domain.
    Link = "link", SHARE_HOLDERS_MS;
    /// The certificate of a name without a principal, such as a scraper or another domain's link.
    ClientWithoutPrincipal = "client-without-principal", SHARE_HOLDERS_MS;
    /// A CA that vouches for the key set of a followed issuer.
    IssuerCa = "issuer-ca", SHARE_HOLDERS_MS;
    /// The domain's issuing CA.
    IssuingCa = "issuing-ca", CEREMONY_MS;
    /// Another CA between the root and a node.
    IntermediateCa = "intermediate-ca", CEREMONY_MS;
    /// The CA in the nodes' CA file.
    RootCa = "root-ca", CEREMONY_MS;
}

impl RowKind {
    /// How long before its end a row with this lifetime is due.
    pub fn notice_ms(self, lifetime_ms: u64) -> u64 {
        let share = if self == Self::ShareProof { 3 } else { 4 };
        self.notice_ms_max().min(lifetime_ms / share)
    }
}

/// Whom the remedy of a row needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    /// A program renews it, unless something is broken.
    Nobody,
    /// Whoever has the credential or the file.
    Owner,
    /// An operator and a second person.
    TwoPeople,
    /// k share holders.
    ShareHolders,
    /// Whoever has the key of the offline CA.
    OfflineCa,
    /// The offline CA and k share holders.
    Ceremony,
}

impl Actor {
    /// The stable name for scripts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Owner => "owner",
            Self::TwoPeople => "two-people",
            Self::ShareHolders => "share-holders",
            Self::OfflineCa => "offline-ca",
            Self::Ceremony => "ceremony",
        }
    }
}

/// Something that ends. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// What ends.
    pub kind: RowKind,
    /// The principal, node, link, share, account, issuer, key or access key. For a CA, the nodes
    /// below it.
    pub subject: String,
    /// The id of the further account that sees the row. Empty for the first account.
    pub account: String,
    /// A phrase for people, such as "the certificate of n1".
    pub title: String,
    /// Of a client's certificate. Otherwise empty.
    pub serial: String,
    /// Whether the row is about the caller's own files.
    pub is_own: bool,
    /// The last valid moment. 0 if it has passed, and the domain has no record of it.
    pub end_ms: u64,
    /// The start of the notice.
    pub due_ms: u64,
    /// Whom the remedy needs.
    pub actor: Actor,
    /// The next step, with commands that work under the domain's terms.
    pub remedy: String,
}

impl Row {
    pub(super) fn new(
        kind: RowKind,
        subject: &str,
        title: String,
        span: Span,
        remedy: NextStep,
    ) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            account: String::new(),
            title,
            serial: String::new(),
            is_own: false,
            end_ms: span.end_ms,
            due_ms: span.end_ms - kind.notice_ms(span.end_ms.saturating_sub(span.start_ms)),
            actor: remedy.actor,
            remedy: remedy.text,
        }
    }

    /// Whether somebody should act at `now_ms`.
    pub fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms
    }

    /// Whether the end has passed at `now_ms`.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        now_ms > self.end_ms
    }
}

/// A lifetime in Unix milliseconds. The default has ended at an unknown time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
}

impl From<Lifetime> for Span {
    fn from(lifetime: Lifetime) -> Self {
        Self { start_ms: unix_ms(lifetime.start), end_ms: unix_ms(lifetime.end) }
    }
}

/// A remedy, and whom it needs.
pub(super) struct NextStep {
    pub(super) actor: Actor,
    pub(super) text: String,
}

impl NextStep {
    pub(super) fn new(actor: Actor, text: impl Into<String>) -> Self {
        Self { actor, text: text.into() }
    }
}
