//! Gets one certificate in an existing cluster: from the CA's key if the safe has it, and otherwise
//! from the issuing CA, with the approvals of share holders.

use std::collections::BTreeSet;
use std::time::SystemTime;

use conclave_client::RequestId;
use conclave_crypto::sha256;
use conclave_input::time::now_ms;
use conclave_kms::identity::{CertificateChange, CertificateHolder, IdentityChange};
use conclave_pki::issuing::{RenewalRequest, Subject};
use conclave_pki::{CertificateRequest, IdentityKind, verify_certificate};
use conclave_proto::Feature;
use conclave_proto::v1::{IssueCertificateRequest, PrepareCertificateRequest};

use super::cluster::{Cluster, count_signers};
use crate::commands::cluster::certificates::NewFile;
use crate::commands::cluster::install::read_if_present;
use crate::commands::issue::checked_order::CheckedOrder;
use crate::error::CliError;

/// A certificate that a run needs.
pub(super) struct Issuance {
    pub(super) subject: Subject,
    order: CheckedOrder,
    /// Of the SubjectPublicKeyInfo, in hexadecimal.
    pub(super) key_sha256: String,
    /// The roles of a new client, which has neither a mark nor a vote. `None`: any rights.
    pub(super) new_roles: Option<BTreeSet<String>>,
    /// The command that prints a request on the key's machine. `None`: a person has the key.
    pub(super) request_command: Option<String>,
}

impl Issuance {
    pub(super) fn new(subject: Subject, request_pem: String) -> Result<Self, CliError> {
        let request = RenewalRequest::parse(&request_pem).map_err(|error| {
            CliError::Usage(format!("the request of {}: {error}", subject.name()))
        })?;
        let key_sha256 = hex::encode(sha256(&[&request.public_key()]));
        let order = CheckedOrder::new(subject.clone(), &request_pem)?;
        Ok(Self { subject, order, key_sha256, new_roles: None, request_command: None })
    }

    pub(super) fn request(&self) -> Result<CertificateRequest, CliError> {
        Ok(CertificateRequest::from_pem(&self.order.request_pem)?)
    }

    /// The certificate as PEM, for at most `root_days` if the CA's key signs it. `None` while share
    /// holders must approve the saved change.
    pub(super) async fn run(
        &self,
        cluster: &Cluster<'_>,
        root_days: u32,
    ) -> Result<Option<String>, CliError> {
        let Some(root) = cluster.directory.load_root()? else {
            return self.ask_issuing_ca(cluster).await;
        };
        let (subject, request) = (&self.subject, self.request()?);
        let days = root_days.min(root.days_left);
        let now = SystemTime::now();
        let signed = match subject.kind() {
            IdentityKind::Client => {
                root.authority.sign_client(&subject.name().parse()?, days, now, &request)
            }
            IdentityKind::Node => {
                let name = subject.name().parse()?;
                root.authority.sign_node(
                    &name,
                    subject.region(),
                    subject.hosts(),
                    days,
                    now,
                    &request,
                )
            }
        };
        Ok(Some(signed?))
    }

    async fn ask_issuing_ca(&self, cluster: &Cluster<'_>) -> Result<Option<String>, CliError> {
        let (directory, name) = (cluster.directory, self.subject.name());
        let request_path = directory.change_path(name, "csr");
        NewFile::public(request_path.clone(), "", self.order.request_pem.clone()).write()?;
        let status = cluster.require_status().await?;
        let is_client = self.subject.kind() == IdentityKind::Client;
        let ca = cluster.find_issuing_ca(&status).await?;
        let has_ca = ca.is_some_and(|ca| is_client || ca.node_lifetime_seconds > 0);
        if !(has_ca && Feature::ApprovedCertificates.is_in(status.feature_level)) {
            return Err(CliError::Usage(format!(
                "{name} needs a certificate, and this cluster cannot issue it. If the CA's key is in a safe elsewhere, name it with --safe. Otherwise let your CA sign {}, and save the certificate as {}",
                request_path.display(),
                directory.certificate_path(name).display()
            )));
        }

        let client = cluster.administrator()?.client()?;
        let order = Some(self.order.to_proto());
        let prepared =
            client.prepare_certificate(PrepareCertificateRequest { order: order.clone() });
        let latest = parse_change(&prepared.await?.value.change).filter(|it| self.is_met_by(it));
        let latest = latest.ok_or_else(|| {
            CliError::NotDone(format!(
                "the cluster offers {name} a certificate for other names or rights than the description gives it, so nothing was signed; see `conclave principal list`"
            ))
        })?;
        let path = directory.change_path(name, "json");
        let saved = read_if_present(&path)?.as_deref().and_then(parse_change);
        let saved = saved.filter(|it| is_still_open(it, &latest, now_ms()));
        let change = if cluster.can_approve(&status)? { latest } else { saved.unwrap_or(latest) };
        let change = IdentityChange::IssueCertificate(change);
        let json = format!("{:#}\n", serde_json::json!(change));
        let action = change.to_action();
        let approvals = cluster.collect_approvals(&status, &action)?;
        if count_signers(&approvals) < status.operator_threshold as usize {
            return NewFile::public(path, "", json).write().map(|()| None);
        }

        // Approvals yield one certificate, which a run after an interruption gets again under this id.
        let id = hex::encode(sha256(&[json.as_bytes()])).parse::<RequestId>();
        let client = client.with_request_id(id.expect("64 hexadecimal digits are a request id"));
        let issued = client.issue_certificate(IssueCertificateRequest { order, approvals }).await?;
        let pem = issued.value.chain_pem;
        let ca = directory.read_certificate("ca")?.unwrap_or_default();
        let identity = verify_certificate(ca.as_bytes(), pem.as_bytes(), SystemTime::now())
            .map_err(CliError::UnusableCertificate)?;
        if !self.order.matches_certificate(&identity) {
            return Err(CliError::Protocol("a certificate for another name or key"));
        }
        Ok(Some(pem))
    }

    /// The shares in the safe sign without a review, so the change must be exactly the ordered one.
    fn is_met_by(&self, change: &CertificateChange) -> bool {
        let has_rights = match &change.holder {
            CertificateHolder::Node { .. } => true,
            CertificateHolder::Principal { account: None, roles, marked, is_approver } => {
                self.new_roles.as_ref().is_none_or(|wanted| {
                    *wanted == roles.iter().cloned().collect::<BTreeSet<_>>()
                        && !marked
                        && !is_approver
                })
            }
            CertificateHolder::Principal { .. } | CertificateHolder::WithoutRights => false,
        };
        has_rights && self.order.matches_change(change)
    }
}

/// The error with which a run ends while `issuances` wait for share holders.
pub(super) async fn request_approvals(cluster: &Cluster<'_>, issuances: &[&Issuance]) -> CliError {
    let threshold = match cluster.require_status().await {
        Ok(status) => status.operator_threshold,
        Err(error) => return error,
    };
    let directory = cluster.directory;
    let mut lines = vec![
        format!(
            "new certificates are needed, but {} has neither the CA's key nor enough operator shares. If they are in a safe, name it with --safe.",
            directory.safe.display()
        ),
        format!(
            "Otherwise send these JSON files to the holders of {threshold} shares. Each of them gets the keys' fingerprints themselves, and runs:"
        ),
    ];
    for issuance in issuances {
        let name = issuance.subject.name();
        lines.push(match &issuance.request_command {
            Some(command) => {
                format!("  {command} > {name}.csr; conclave pki inspect --in {name}.csr")
            }
            None => format!(
                "  # Ask the owner of {name}'s key, who runs: conclave pki inspect --in {}",
                directory.change_path(name, "csr").display()
            ),
        });
        lines.push(format!(
            "  conclave operator approve --identity-change {} --valid-hours 24 --share-file FILE >> approval",
            directory.change_path(name, "json").display()
        ));
    }
    lines.push("Then repeat this command, with --approval FILE for each holder's file".to_owned());
    CliError::Hinted(
        Box::new(CliError::NotDone(lines.join("\n"))),
        "The keys stay the same until then.",
    )
}

fn parse_change(json: &str) -> Option<CertificateChange> {
    match serde_json::from_str::<IdentityChange>(json) {
        Ok(IdentityChange::IssueCertificate(change)) => Some(change),
        _ => None,
    }
}

/// Whether holders may go on approving `saved`. Each run is offered a later end, for which their
/// approvals would not count. So the saved end stays while half of the lifetime is left.
fn is_still_open(saved: &CertificateChange, latest: &CertificateChange, now_ms: u64) -> bool {
    let ends_ms = now_ms.midpoint(latest.not_after_ms)..=latest.not_after_ms;
    ends_ms.contains(&saved.not_after_ms)
        && *saved == CertificateChange { not_after_ms: saved.not_after_ms, ..latest.clone() }
}

#[cfg(test)]
mod tests {
    use conclave_pki::create_request;

    use super::*;

    fn issuance(kind: IdentityKind, hosts: &[String]) -> Issuance {
        let subject = Subject::parse(kind, "one", hosts, None).unwrap();
        Issuance::new(subject, create_request().unwrap().request_pem).unwrap()
    }

    fn change(issuance: &Issuance, holder: CertificateHolder) -> CertificateChange {
        let key_sha256 = issuance.key_sha256.clone();
        CertificateChange { holder, name: "one".to_owned(), key_sha256, not_after_ms: 1000 }
    }

    fn principal(role: &str, marked: bool) -> CertificateHolder {
        let roles = vec![role.to_owned()];
        CertificateHolder::Principal { account: None, roles, marked, is_approver: false }
    }

    #[test]
    fn only_the_ordered_change_is_signed() {
        let hosts = vec!["one.test".to_owned()];
        let node = issuance(IdentityKind::Node, &hosts);
        let ordered = change(&node, CertificateHolder::Node { hosts: hosts.clone(), region: None });
        assert!(node.is_met_by(&ordered));
        for other in [
            CertificateChange { name: "two".to_owned(), ..ordered.clone() },
            CertificateChange { key_sha256: "00".repeat(32), ..ordered },
            change(&node, CertificateHolder::Node { hosts: Vec::new(), region: None }),
            change(&node, CertificateHolder::Node { hosts, region: Some("far".to_owned()) }),
            change(&node, principal("operator", false)),
        ] {
            assert!(!node.is_met_by(&other), "{other:?}");
        }

        let person = issuance(IdentityKind::Client, &[]);
        assert!(person.is_met_by(&change(&person, principal("operator", true))));
        assert!(!person.is_met_by(&change(&person, CertificateHolder::WithoutRights)));
        let client = Issuance { new_roles: Some(["key-user".to_owned()].into()), ..person };
        assert!(client.is_met_by(&change(&client, principal("key-user", false))));
        assert!(!client.is_met_by(&change(&client, principal("key-user", true))));
        assert!(!client.is_met_by(&change(&client, principal("operator", false))));
    }

    #[test]
    fn a_saved_change_stays_for_half_of_its_lifetime() {
        let saved = change(&issuance(IdentityKind::Client, &[]), principal("key-user", false));
        let at = |now_ms: u64| CertificateChange { not_after_ms: now_ms + 1000, ..saved.clone() };
        assert!(is_still_open(&saved, &at(400), 400));
        assert!(!is_still_open(&saved, &at(600), 600));
        let other_key = CertificateChange { key_sha256: "00".repeat(32), ..at(400) };
        assert!(!is_still_open(&saved, &other_key, 400));
    }
}
