//! The rows of the certificates in the files of nodes, of the caller and of an agent, with their CAs.

use conclave_input::time::DAY_MS;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::CaState;
use conclave_proto::v1::{EndDate, EndDateKind, NodeStatus};

use super::facts::{Facts, OwnCertificate};
use super::remedy::{ENABLE_NEXT_CA, REPLACE_XKS_FILES, checked};
use super::row::{Actor, NextStep, Row, RowKind, Span};
use crate::model::certificate_family::unix_ms;

/// The notice for a node whose version tells only the end.
const OLDEST_NOTICE_MS: u64 = 21 * DAY_MS;

/// `rows` may already have the caller's certificate, from the inventory.
pub(super) fn add_files(facts: &Facts, rows: &mut Vec<Row>) {
    rows.extend(describe_issuing_ca(facts));
    for node in &facts.status.nodes {
        match node.end_dates.is_empty() {
            true => add_older_node(facts, node, rows),
            false => add_node(facts, node, rows),
        }
        rows.extend(describe_kms_seal(node));
    }
    if let Some(own) = &facts.own {
        add_own(facts, own, rows);
    }
    if let Some(lifetime) = facts.listener {
        let step = NextStep::new(Actor::Owner, "replace its files; the agent needs no restart");
        let title = "the certificate of the agent's listener".to_owned();
        rows.push(Row::new(RowKind::AgentListener, "", title, lifetime.into(), step));
    }
}

fn span_of(date: &EndDate) -> Span {
    Span { start_ms: date.start_ms, end_ms: date.end_ms }
}

fn find(dates: &[EndDate], kind: EndDateKind) -> Option<Span> {
    dates.iter().find(|date| date.kind() == kind).map(span_of)
}

fn describe_issuing_ca(facts: &Facts) -> Option<Row> {
    let ca = facts.records.ca.as_ref().filter(|_| !facts.is_of_further_account())?;
    let start_ms =
        IssuingChain::parse(&ca.chain_pem).map_or(0, |it| unix_ms(*it.validity().start()));
    let span = Span { start_ms, end_ms: ca.not_after_ms };
    ca.is_in(CaState::Active).then(|| issuing_ca_row(facts, span))
}

fn issuing_ca_row(facts: &Facts, span: Span) -> Row {
    let mut roots =
        facts.status.nodes.iter().filter_map(|it| find(&it.end_dates, EndDateKind::RootCa));
    let text = match roots.any(|root| root.end_ms <= span.end_ms) {
        true => format!(
            "no issuing CA outlasts its root, so first replace the root. Then {ENABLE_NEXT_CA}"
        ),
        false => ENABLE_NEXT_CA.to_owned(),
    };
    let step = NextStep::new(Actor::Ceremony, text);
    Row::new(RowKind::IssuingCa, "", "the issuing CA".to_owned(), span, step)
}

/// `kind` is that of the root or of an intermediate.
fn ca_row(facts: &Facts, kind: RowKind, node: &str, span: Span) -> Row {
    let (title, text) = match kind {
        RowKind::RootCa => (
            "the root CA",
            format!(
                "create the next root with `conclave pki init --cluster {} --dir pki-2`, and follow \
                 \"Replace the CA\" in docs/guides/certificates.md",
                checked(&facts.status.cluster)
            ),
        ),
        _ => (
            "an intermediate CA",
            "get new certificates under its successor; see docs/guides/company-ca.md. For the issuing \
             CA, run `conclave certificate ca request`"
                .to_owned(),
        ),
    };
    Row::new(kind, node, title.to_owned(), span, NextStep::new(Actor::Ceremony, text))
}

/// Nodes share their CAs, and the end of the issuing CA is the first end in its chain.
fn add_ca(rows: &mut Vec<Row>, new: Row) {
    let is_same = |row: &Row| {
        row.end_ms == new.end_ms
            && (row.kind == new.kind
                || row.kind == RowKind::IssuingCa && new.kind == RowKind::IntermediateCa)
    };
    let Some(at) = rows.iter().position(is_same) else { return rows.push(new) };
    let known = &mut rows[at];
    known.due_ms = known.due_ms.min(new.due_ms);
    if known.kind != RowKind::IssuingCa {
        known.subject += &format!(", {}", new.subject);
    }
}

/// Without the terms, the node's own certificate tells.
fn renews_nodes(facts: &Facts, node: &NodeStatus) -> bool {
    match facts.records.ca {
        Some(_) => facts.active_ca().is_some_and(|ca| ca.node_lifetime_seconds != 0),
        None => find(&node.end_dates, EndDateKind::IssuingCa).is_some(),
    }
}

fn node_row(facts: &Facts, node: &NodeStatus, span: Span) -> Row {
    let title = format!("the certificate of {}", node.id);
    if !renews_nodes(facts, node) {
        let step = facts.issue_node(node, false);
        return Row::new(RowKind::NodeCertificate, &node.id, title, span, step);
    }
    let text = format!(
        "keep the node open and with a quorum, so that it renews by itself. If it cannot, {}",
        facts.issue_node(node, true).text
    );
    let step = facts.after_next_ca(span.end_ms, NextStep::new(Actor::Nobody, text));
    Row::new(RowKind::NodeRenewal, &node.id, title, span, step)
}

/// `None` if the share holders can replace the certificate whenever the node needs it.
fn describe_configured(facts: &Facts, node: &NodeStatus, span: Span) -> Option<Row> {
    let is_renewable = renews_nodes(facts, node);
    let mut step = facts.issue_node(node, is_renewable);
    if step.actor != Actor::OfflineCa {
        return None;
    }
    let instead = match is_renewable {
        true => {
            "finish the upgrade with `conclave upgrade finalize LEVEL`, as `conclave upgrade status` suggests"
        }
        false => "enable an issuing CA with --node-lifetime",
    };
    step.text = format!(
        "the node needs it on an empty disk. So that the share holders can replace it then, {instead}. \
         Or else {}",
        step.text
    );
    let title = format!("the configured certificate of {}", node.id);
    Some(Row::new(RowKind::ConfiguredCertificate, &node.id, title, span, step))
}

fn add_node(facts: &Facts, node: &NodeStatus, rows: &mut Vec<Row>) {
    let id = &node.id;
    for date in &node.end_dates {
        let span = span_of(date);
        match date.kind() {
            EndDateKind::Certificate => rows.push(node_row(facts, node, span)),
            EndDateKind::Configured => rows.extend(describe_configured(facts, node, span)),
            // The record knows better: the node may not yet have renewed under the next CA.
            EndDateKind::IssuingCa if facts.records.ca.is_some() => {}
            EndDateKind::IssuingCa => add_ca(rows, issuing_ca_row(facts, span)),
            EndDateKind::IntermediateCa => {
                add_ca(rows, ca_row(facts, RowKind::IntermediateCa, id, span))
            }
            EndDateKind::RootCa => add_ca(rows, ca_row(facts, RowKind::RootCa, id, span)),
            EndDateKind::Link => {
                let text = format!(
                    "get a new certificate from the other domain, whose `conclave doctor` names the \
                     command, and replace the files in links/{}/ on every node",
                    checked(&date.link)
                );
                let title = format!("the certificate for the link to {}", date.link);
                let step = NextStep::new(Actor::ShareHolders, text);
                rows.push(Row::new(RowKind::Link, &date.link, title, span, step));
            }
            EndDateKind::Xks => {
                let title = format!("the XKS certificate of {id}");
                let step = NextStep::new(Actor::Owner, REPLACE_XKS_FILES);
                rows.push(Row::new(RowKind::XksListener, id, title, span, step));
            }
            EndDateKind::Unspecified => {}
        }
    }
}

/// A row without a lifetime, whose notice the node has chosen. Takes Unix seconds.
fn with_notice_of_node(not_after: i64, renew_after: i64, to_row: impl FnOnce(Span) -> Row) -> Row {
    let end_ms = unix_ms(not_after);
    let due_ms = match renew_after {
        0 => end_ms.saturating_sub(OLDEST_NOTICE_MS),
        _ => unix_ms(renew_after),
    };
    Row { due_ms, ..to_row(Span { start_ms: end_ms, end_ms }) }
}

/// A node before 0.6 tells only the end of its certificate, and the first end among its CAs. The
/// caller's own CA file has the root.
fn add_older_node(facts: &Facts, node: &NodeStatus, rows: &mut Vec<Row>) {
    if node.certificate_not_after != 0 {
        let to_row = |span| node_row(facts, node, span);
        rows.push(with_notice_of_node(
            node.certificate_not_after,
            node.certificate_renew_after,
            to_row,
        ));
    }
    if node.ca_not_after == 0 {
        return;
    }
    let first_end_ms = unix_ms(node.ca_not_after);
    let root = facts.own.as_ref().and_then(|own| find(&own.end_dates, EndDateKind::RootCa));
    if let Some(root) = root.filter(|root| first_end_ms <= root.end_ms) {
        add_ca(rows, ca_row(facts, RowKind::RootCa, &node.id, root));
    }
    if root.is_none_or(|root| root.end_ms != first_end_ms) {
        let to_row = |span| ca_row(facts, RowKind::IntermediateCa, &node.id, span);
        let row = with_notice_of_node(node.ca_not_after, node.ca_renew_after, to_row);
        add_ca(rows, Row { title: "a CA of the nodes".to_owned(), ..row });
    }
}

fn describe_kms_seal(node: &NodeStatus) -> Option<Row> {
    let seal = node.kms_seal.as_ref().filter(|seal| seal.certificate_not_after != 0)?;
    let end_ms = unix_ms(seal.certificate_not_after);
    let start_ms =
        Some(unix_ms(seal.certificate_not_before)).filter(|it| *it != 0).unwrap_or(end_ms);
    let title = format!("the certificate of {} for its sealing domain", node.id);
    let text = "run `conclave certificate renew` in the sealing domain with the files of [seal.kms], or \
        replace these files";
    let span = Span { start_ms, end_ms };
    let row = Row::new(RowKind::KmsSeal, &node.id, title, span, NextStep::new(Actor::Owner, text));
    Some(Row { due_ms: row.due_ms.min(unix_ms(seal.certificate_renew_after)), ..row })
}

fn add_own(facts: &Facts, own: &OwnCertificate, rows: &mut Vec<Row>) {
    let Some(span) = find(&own.end_dates, EndDateKind::Certificate) else { return };
    let issuing_ca = find(&own.end_dates, EndDateKind::IssuingCa);
    let account = &facts.status.caller_account;
    let is_listed = |row: &Row| row.serial == own.serial && row.subject == own.name;
    let mut certificate = match rows.iter().position(is_listed) {
        Some(at) => rows.remove(at),
        None => {
            let step =
                facts.renew_client(&own.name, &own.issuer, issuing_ca.is_some(), span.end_ms);
            let row = Row::new(RowKind::Client, &own.name, String::new(), span, step);
            Row { account: account.clone(), serial: own.serial.clone(), ..row }
        }
    };
    certificate.is_own = true;
    certificate.title = "your client certificate".to_owned();
    for date in own.end_dates.iter().filter(|date| date.kind() != EndDateKind::Certificate) {
        let text = match date.kind() {
            EndDateKind::IssuingCa => {
                "run `conclave certificate renew` once the operators have enabled the next issuing CA"
            }
            _ => {
                "get the new CA file from the operators, and then run `conclave certificate renew`"
            }
        };
        let title = "a CA of your client certificate".to_owned();
        let step = NextStep::new(Actor::Owner, text);
        let ca = Row::new(RowKind::CaFile, &own.name, title, span_of(date), step);
        let is_ca = |kind| {
            matches!(
                kind,
                RowKind::RootCa | RowKind::IntermediateCa | RowKind::IssuingCa | RowKind::CaFile
            )
        };
        if rows.iter().any(|row| is_ca(row.kind) && row.end_ms == ca.end_ms) {
            continue;
        }
        if date.kind() == EndDateKind::IssuingCa && ca.end_ms == certificate.end_ms {
            certificate.due_ms = certificate.due_ms.min(ca.due_ms);
        } else {
            rows.push(Row { account: account.clone(), is_own: true, ..ca });
        }
    }
    rows.push(certificate);
}
