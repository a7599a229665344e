//! `conclave certificate list`.

use std::collections::HashMap;
use std::time::SystemTime;

use clap::Args;
use conclave_analysis::enrolments::{Enrolment, OpenToken};
use conclave_inspect::{all_pages, enrolments};
use conclave_pki::{NodeName, PrincipalName};
use conclave_proto::CertificateState;
use conclave_proto::v1::{CertificateInfo, ListCertificatesRequest};
use serde_json::{Value, json};

use super::enrolments::Note;
use crate::app::App;
use crate::commands::scope::Scope;
use crate::error::CliError;
use crate::output::table;
use crate::time::{FutureTime, now_ms, utc};

/// Certificates are valid from 5 minutes before their issuance.
pub(crate) const BACKDATED_MS: u64 = 5 * 60_000;
/// The time in which the users of a renewed file change to the new certificate.
const CHANGEOVER_MS: u64 = 60_000;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only the certificates of this principal.
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    principal: Option<PrincipalName>,
    /// Only the certificates of this node.
    #[arg(long, value_name = "NAME")]
    node: Option<NodeName>,
    /// Only the valid certificates that end by this time, such as 7d, and have no successor.
    #[arg(long, value_name = "TIME", conflicts_with = "all")]
    expiring: Option<FutureTime>,
    /// Also list replaced certificates, which still work, expired certificates and used tokens.
    #[arg(long)]
    all: bool,
    /// List the certificates of all accounts, for example before a change of the CA.
    #[arg(long)]
    all_accounts: bool,
}

pub(super) async fn run(app: &App, args: &ListArgs) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let request = ListCertificatesRequest {
        limit: Some(1000),
        all_accounts: args.all_accounts,
        ..Default::default()
    };
    let mut certificates = app.wait("listing", all_pages(&client, request)).await?.items;
    mark_replaced(&mut certificates);
    certificates.retain(|it| args.selects_owner(it));
    let replaced = certificates.iter().filter(|it| it.is_in(CertificateState::Replaced)).count();
    let (total, now_ms) = (certificates.len(), now_ms());
    match args.expiring.map(|time| time.ms(SystemTime::now())) {
        Some(ms) => {
            certificates.retain(|it| it.is_in(CertificateState::Valid) && it.not_after_ms <= ms)
        }
        None => certificates.retain(|it| args.all || is_current(it, now_ms)),
    }
    // An unknown expiry comes last.
    certificates.sort_by_cached_key(|it| (it.not_after_ms.wrapping_sub(1), it.name.clone()));
    let listed: Vec<Value> = certificates.iter().map(to_json).collect();
    let scope = if !args.all_accounts { Scope::of_records(app).await? } else { Scope::WHOLE };
    scope.show(app, json!({ "certificates": listed }), |out| {
        let header = ["PRINCIPAL", "SERIAL", "EXPIRES", "LAST USE", "STATE"];
        writeln!(out, "{}", table(header, certificates.iter().map(to_row)))?;
        let open: Vec<_> = certificates.iter().filter_map(OpenToken::new).collect();
        write!(out, "{}", Note::of_tokens(&open).text)
    })?;
    if args.expiring.is_none() && total > listed.len() {
        let hidden = total - listed.len();
        app.print_warning(&format!("--all lists {hidden} more: expired, replaced or used."));
        if replaced > 0 {
            app.report_warning(&format!(
                "replaced certificates still work until they expire, and this list leaves out \
                 {replaced}; add --all to see them"
            ));
        }
    }
    Ok(())
}

/// Reads all pages.
pub(super) async fn fetch_inventory(app: &App) -> Result<Vec<CertificateInfo>, CliError> {
    let client = app.client_without_request_id()?;
    Ok(app.wait("listing", enrolments::fetch_inventory(&client)).await?)
}

/// The name of a principal, or `node/NAME`, as in the audit log.
pub(super) fn owner(kind: &str, name: &str) -> String {
    if kind == "node" { format!("node/{name}") } else { name.to_owned() }
}

impl ListArgs {
    fn selects_owner(&self, certificate: &CertificateInfo) -> bool {
        let is = |kind, name: &str| certificate.kind == kind && certificate.name == name;
        self.principal.as_ref().is_none_or(|name| is("client", name.as_ref()))
            && self.node.as_ref().is_none_or(|name| is("node", name.as_ref()))
    }
}

/// Gives the state `replaced` to the valid certificates with a successor. A certificate that is
/// still in use beside its successor stays `valid`: another machine has a copy, and will fail.
fn mark_replaced(certificates: &mut [CertificateInfo]) {
    let mut changeovers_ms = HashMap::new();
    for successor in certificates.iter().filter(|it| it.is_in(CertificateState::Valid)) {
        let parent = (owner(&successor.kind, &successor.name), successor.renewed_from.clone());
        let began_ms = successor.first_use_ms.max(successor.not_before_ms + BACKDATED_MS);
        let latest_ms: &mut u64 = changeovers_ms.entry(parent).or_default();
        *latest_ms = (began_ms + CHANGEOVER_MS).max(*latest_ms);
    }
    for certificate in certificates.iter_mut().filter(|it| it.is_in(CertificateState::Valid)) {
        let id = (owner(&certificate.kind, &certificate.name), certificate.serial.clone());
        if changeovers_ms.get(&id).is_some_and(|ms| certificate.last_use_ms <= *ms) {
            CertificateState::Replaced.as_str().clone_into(&mut certificate.state);
        }
    }
}

fn is_current(certificate: &CertificateInfo, now_ms: u64) -> bool {
    match CertificateState::parse(&certificate.state) {
        Some(
            CertificateState::Expired | CertificateState::Replaced | CertificateState::UsedToken,
        ) => false,
        Some(CertificateState::Revoked | CertificateState::PrincipalRemoved) => {
            !(1..now_ms).contains(&certificate.not_after_ms)
        }
        _ => true,
    }
}

fn to_row(it: &CertificateInfo) -> [String; 5] {
    let (expiry, last_use) = (utc(it.not_after_ms), utc(it.last_use_ms));
    [owner(&it.kind, &it.name), it.serial.clone(), expiry, last_use, it.state.clone()]
}

fn to_json(it: &CertificateInfo) -> Value {
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let time = |ms: u64| Some(ms).filter(|ms| *ms != 0);
    json!({
        "kind": it.kind,
        "name": it.name,
        "serial": it.serial,
        "state": it.state,
        "issuer": text(&it.issuer),
        "issued_by_domain": it.issued_by_domain,
        "renewed_from": text(&it.renewed_from),
        "not_before_ms": time(it.not_before_ms),
        "not_after_ms": time(it.not_after_ms),
        "first_use_ms": time(it.first_use_ms),
        "last_use_ms": time(it.last_use_ms),
        "revoked_ms": time(it.revoked_ms),
        "token": Enrolment::of_token(it).map(|token| token.to_json()),
        "cause": it.token.as_ref().and_then(|token| text(&token.cause)),
    })
}

#[cfg(test)]
mod tests {
    use conclave_input::time::HOUR_MS;

    use super::*;

    #[test]
    fn a_certificate_in_use_beside_its_successor_is_not_replaced() {
        for (successor, last_use_ms, expected) in [
            ("valid", HOUR_MS + BACKDATED_MS, "replaced"),
            ("valid", 2 * HOUR_MS, "valid"),
            ("revoked", 1, "valid"),
        ] {
            let info = |serial: &str, state: &str| CertificateInfo {
                serial: serial.to_owned(),
                state: state.to_owned(),
                ..Default::default()
            };
            let (renewed_from, not_before_ms) = ("01".to_owned(), HOUR_MS);
            let mut certificates = [
                CertificateInfo { last_use_ms, ..info("01", "valid") },
                CertificateInfo { renewed_from, not_before_ms, ..info("02", successor) },
            ];
            mark_replaced(&mut certificates);
            assert_eq!(certificates.map(|it| it.state), [expected, successor]);
        }
    }
}
