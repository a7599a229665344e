//! The rows of access keys, imported key material, the CAs of issuers, and proofs of shares.

use conclave_proto::v1::{IssuerInfo, KeyMetadata, OperatorShareStatus};

use super::facts::Facts;
use super::remedy::{PROVE_SHARE, REPLACE_ACCESS_KEY, checked};
use super::row::{Actor, NextStep, Row, RowKind, Span};
use crate::model::key_ref::KeyId;

pub(super) fn list_other_ends(facts: &Facts) -> Vec<Row> {
    let mut rows = Vec::new();
    for principal in &facts.records.principals {
        for key in principal.access_keys.iter().filter(|key| key.expires_ms != 0) {
            let id = &key.access_key_id;
            let title = format!("the access key {id} of {}", principal.name);
            let span = Span { start_ms: key.created_ms, end_ms: key.expires_ms };
            let step = NextStep::new(Actor::Owner, REPLACE_ACCESS_KEY);
            let row = Row::new(RowKind::AccessKey, id, title, span, step);
            rows.push(Row { account: facts.account_of(&principal.name).to_owned(), ..row });
        }
    }
    rows.extend(facts.records.keys.iter().filter_map(|key| describe_material(facts, key)));
    if !facts.is_of_further_account() {
        rows.extend(facts.records.issuers.iter().filter_map(describe_issuer));
    }
    let shares = facts.status.restart_readiness.iter().flat_map(|it| &it.operator_shares);
    rows.extend(shares.filter_map(|share| describe_proof(share, facts.now_ms)));
    rows
}

/// The expiry removes the material, and with it the row. The key does not record its last import, so
/// the lifetime counts from the key's creation.
fn describe_material(facts: &Facts, key: &KeyMetadata) -> Option<Row> {
    let end_ms = key.valid_to_ms.filter(|_| key.deletion_date_ms.is_none())?;
    let id = KeyId::parse(&key.key_id)?.to_string();
    let text = format!(
        "a key importer imports the same material again: `conclave key import {id} --in FILE`, with a \
         later --expires or with none"
    );
    let title = format!("the imported material of the key {id}");
    let span = Span { start_ms: key.creation_date_ms, end_ms };
    let row = Row::new(RowKind::KeyMaterial, &id, title, span, NextStep::new(Actor::Owner, text));
    let owner = facts.records.accounts.iter().find(|it| it.id == key.aws_account_id);
    let account = owner.map_or(&facts.status.caller_account, |it| &it.id).clone();
    Some(Row { account, ..row })
}

fn describe_issuer(issuer: &IssuerInfo) -> Option<Row> {
    let following =
        issuer.following.as_ref().filter(|it| !it.stopped && it.ca_not_after_ms != 0)?;
    let text = format!(
        "let k share holders approve `conclave issuer set-keys {} --keys-url URL --keys-ca FILE`, with \
         only the current CAs of that URL in the file",
        checked(&issuer.name)
    );
    let title = format!("a CA for the keys of the issuer {}", issuer.name);
    let span = Span { start_ms: following.ca_not_before_ms, end_ms: following.ca_not_after_ms };
    Some(Row::new(
        RowKind::IssuerCa,
        &issuer.name,
        title,
        span,
        NextStep::new(Actor::ShareHolders, text),
    ))
}

/// `None` without any proof, and for a valid one at a node before 0.6, which does not tell its end.
fn describe_proof(share: &OperatorShareStatus, now_ms: u64) -> Option<Row> {
    if share.proved_ms == 0 || share.is_proved && share.valid_until_ms == 0 {
        return None;
    }
    // The node's verdict counts, whatever the reader's clock says.
    let span = match share.is_proved || share.valid_until_ms < now_ms {
        true => Span { start_ms: share.proved_ms, end_ms: share.valid_until_ms },
        false => Span::default(),
    };
    let subject = format!("operator share {}", share.share);
    let step = NextStep::new(Actor::Owner, PROVE_SHARE);
    Some(Row::new(RowKind::ShareProof, &subject, format!("the proof of {subject}"), span, step))
}
