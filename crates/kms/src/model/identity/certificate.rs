//! A certificate as share holders see it before they approve it.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// The end of the year 9999, the last time that X.509 and RFC 3339 can write.
const END_SECONDS_MAX: u64 = 253_402_300_799;

/// Everything that an approval of a certificate covers, besides the domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateChange {
    /// The node, the principal or the name without rights.
    pub holder: CertificateHolder,
    /// The name in the certificate.
    pub name: String,
    /// The SHA-256 of the SubjectPublicKeyInfo, in hexadecimal.
    pub key_sha256: String,
    /// Unix time.
    pub not_after_ms: u64,
}

/// What a certificate makes of its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum CertificateHolder {
    /// A node, which still needs an admission to become a member.
    Node {
        /// DNS names and addresses.
        hosts: Vec<String>,
        /// For residency and policies.
        region: Option<String>,
    },
    /// An existing principal, as it is at the time of the issuance.
    Principal {
        /// The 12 digits of a further account.
        account: Option<String>,
        /// The permanent roles.
        roles: Vec<String>,
        /// Whether it has the mark of a person.
        marked: bool,
        /// Whether the access settings name it as an approver.
        is_approver: bool,
    },
    /// A name without a principal, as for a link or a scraper.
    WithoutRights,
}

/// The text that an operator reviews. It comes from a file, so every text in it is quoted.
impl fmt::Display for CertificateChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { holder, name, key_sha256, not_after_ms } = self;
        let end = UNIX_EPOCH + Duration::from_secs((not_after_ms / 1000).min(END_SECONDS_MAX));
        let end = humantime::format_rfc3339_seconds(end);
        writeln!(f, "The key with the fingerprint {key_sha256:?} gets a certificate until {end}.")?;
        match holder {
            CertificateHolder::Node { hosts, region } => {
                write!(f, "It is the node {name:?}, with the hosts {hosts:?}")?;
                match region {
                    Some(region) => writeln!(f, ", in the region {region:?}.")?,
                    None => writeln!(f, ", and without a region.")?,
                }
                writeln!(f, "The certificate alone does not make the node a member.")?;
                writeln!(
                    f,
                    "Read the fingerprint on that machine, with `conclave pki inspect --in FILE.csr`."
                )
            }
            CertificateHolder::Principal { account, roles, marked, is_approver } => {
                write!(f, "Its owner ACTS AS the existing principal {name:?}")?;
                if let Some(account) = account {
                    write!(f, " of the account {account:?}")?;
                }
                writeln!(f, ", with the roles {roles:?} and all its grants.")?;
                if *marked {
                    writeln!(
                        f,
                        "The principal has the MARK of a person, and so counts as a second person."
                    )?;
                }
                if *is_approver {
                    writeln!(f, "The principal is an APPROVER.")?;
                }
                writeln!(f, "Its other certificates stay valid.")?;
                writeln!(
                    f,
                    "Get the fingerprint from the principal's owner, and not from whoever asks you to approve."
                )
            }
            CertificateHolder::WithoutRights => {
                writeln!(
                    f,
                    "It is the client {name:?}, which is no principal, and never gets rights."
                )?;
                writeln!(
                    f,
                    "It can read the status and the metrics, or carry a link that you approve separately."
                )?;
                writeln!(f, "Get the fingerprint from the key's owner.")
            }
        }
    }
}
