//! The grants and key policies that give a name a meaning before a principal has it. The approver of
//! an enrolment token sees them, because the token brings these rights besides its roles. The same
//! holds for the role of a trust.
//!
//! No index leads from a name to these records, so the pages go through all key policies of the
//! account, and then through all its grants. The key of another account brings no right without a role.

use conclave_policy::{Statement, StatementEffect, without_role_path};
use conclave_store::Kind;

use crate::operations::prelude::*;
use crate::params::{KeysThenGrants, record_marker};

/// The records that a page examines. A page holds up the applying of entries.
const POLICIES_PER_PAGE: usize = 100;
const GRANTS_PER_PAGE: usize = 1_000;

/// The name whose rights somebody is about to get.
#[derive(Clone, Copy)]
pub(super) enum Receiver<'a> {
    Principal(&'a str),
    Role(&'a str),
}

/// A page of the uses of some names, and the marker of the next page.
pub(super) fn read_page(
    txn: &TxnBuilder<'_>,
    receivers: &[Receiver<'_>],
    position: KeysThenGrants,
) -> Result<(Vec<v1::NameUse>, Option<String>), DecideError> {
    let mut uses = Vec::new();
    let whose = |(Receiver::Principal(name) | Receiver::Role(name)): &Receiver<'_>| {
        if receivers.len() > 1 { format!(", for {name}") } else { String::new() }
    };
    let after = match position {
        KeysThenGrants::Grants(after) => after,
        KeysThenGrants::Keys(after) => {
            let page = txn.reads.unguarded_page_of_key_policies(after.as_ref(), POLICIES_PER_PAGE);
            for record in &page.records {
                let stored = txn.reads.unguarded_key_policy(*record)?;
                for receiver in receivers {
                    let statements = match receiver {
                        Receiver::Principal(name) => {
                            stored.policy.statements_about(&txn.domain.account, name)
                        }
                        Receiver::Role(name) => {
                            stored.policy.statements_about_role(&txn.domain.account, name)
                        }
                    };
                    for (label, statement) in statements {
                        uses.push(v1::NameUse {
                            key_arn: txn.domain.key_arn(KeyId::new(*record.id())),
                            place: format!("key policy, statement {label}{}", whose(receiver)),
                            detail: summarize(statement),
                        });
                    }
                }
            }
            if let Some(next) = &page.next {
                return Ok((uses, Some(record_marker(next))));
            }
            None
        }
    };
    let arn_of = |receiver: &Receiver<'_>| match receiver {
        Receiver::Principal(name) => txn.domain.principal_arn(name),
        Receiver::Role(name) => txn.domain.role_arn(name),
    };
    let arns: Vec<_> = receivers.iter().map(arn_of).collect();
    let (page, has_more) =
        txn.reads.unguarded_page_in_account(Kind::Grant, after.as_ref(), GRANTS_PER_PAGE)?;
    for record in &page {
        let Some(grant) = txn.reads.unguarded_grant(*record)? else { continue };
        for (receiver, arn) in receivers.iter().zip(&arns) {
            let detail = if without_role_path(&grant.grantee) == **arn {
                grant.operations.names().join(", ")
            } else if grant.retiring.as_ref() == Some(arn) {
                Action::RetireGrant.name().to_owned()
            } else {
                continue;
            };
            let place = format!("grant {}{}", grant.public_id(), whose(receiver));
            uses.push(v1::NameUse { key_arn: txn.domain.key_arn(grant.key), place, detail });
        }
    }
    let last = page.last().filter(|_| has_more);
    Ok((uses, last.map(|record| KeysThenGrants::grants_marker(Some(record)))))
}

/// The effect and the first actions. The name may also be an exemption from a Deny.
fn summarize(statement: &Statement) -> String {
    const ACTIONS_MAX: usize = 8;
    let effect = match statement.effect {
        StatementEffect::Allow => "Allow",
        StatementEffect::Deny => "Deny, or exemption from the Deny, of",
        StatementEffect::Alert => "Alert, or exemption from the Alert, for",
    };
    let all = &statement.actions.values;
    let mut actions: Vec<_> =
        all.iter().take(ACTIONS_MAX).map(|it| it.as_str().to_owned()).collect();
    if all.len() > ACTIONS_MAX {
        actions.push(format!("and {} more", all.len() - ACTIONS_MAX));
    }
    let except = if statement.actions.negated { "all actions but " } else { "" };
    format!("{effect} {except}{}", actions.join(", "))
}
