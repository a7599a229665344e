//! The keys of an account whose suspension would also stop others: shared keys, and the keys that
//! seal nodes. The pages go through the account's keys, and then through its grants.

use std::collections::BTreeSet;

use conclave_policy::{Principal, StatementEffect};
use conclave_store::Kind;

use crate::engine::reads::key_policy_record_id;
use crate::model::action::USE_BY_SEAL;
use crate::operations::prelude::*;
use crate::params::{KeysThenGrants, record_marker};

/// The records that a page examines. A page holds up the applying of entries.
const KEYS_PER_PAGE: usize = 100;
const GRANTS_PER_PAGE: usize = 1_000;

/// A page of the dependencies on the keys of `account`, and the marker of the next page.
pub(super) fn read_dependencies(
    position: KeysThenGrants,
    txn: &TxnBuilder<'_>,
    account: Account,
) -> Result<(Vec<v1::KeyDependency>, Option<String>), DecideError> {
    let mut reads = txn.reads.unguarded_copy_in(account);
    let owner = txn.domain_of(account);
    let shared = |key: KeyId, other: &str| {
        (other != owner.account).then(|| v1::KeyDependency {
            key_arn: owner.key_arn(key),
            shared_with: other.to_owned(),
            is_seal: false,
        })
    };
    let mut found = Vec::new();
    let next_marker = match position {
        KeysThenGrants::Keys(after) => {
            let page = reads.unguarded_page_of_own(Kind::Key, after.as_ref(), KEYS_PER_PAGE);
            for key in page.records.iter().map(|record| KeyId::new(*record.id())) {
                if reads
                    .unguarded_last_use(key)
                    .is_some_and(|last| last.operation & USE_BY_SEAL != 0)
                {
                    found.push(v1::KeyDependency {
                        key_arn: owner.key_arn(key),
                        is_seal: true,
                        ..Default::default()
                    });
                }
                if reads.guard(key_policy_record_id(key)).is_none() {
                    continue;
                }
                let stored = reads.unguarded_key_policy(key_policy_record_id(key))?;
                let allows = stored
                    .policy
                    .statements
                    .iter()
                    .filter(|it| it.effect == StatementEffect::Allow);
                let principals = allows.flat_map(|it| &it.principals).flat_map(|it| &it.values);
                let named: BTreeSet<_> = principals.filter_map(Principal::account).collect();
                found.extend(named.into_iter().filter_map(|id| shared(key, id.as_str())));
            }
            Some(
                page.next
                    .as_ref()
                    .map_or_else(|| KeysThenGrants::grants_marker(None), record_marker),
            )
        }
        KeysThenGrants::Grants(after) => {
            let (page, has_more) =
                reads.unguarded_page_in_account(Kind::Grant, after.as_ref(), GRANTS_PER_PAGE)?;
            for record in &page {
                let Some(grant) = reads.unguarded_grant(*record)? else { continue };
                let grantee_account = grant.grantee.split(':').nth(4);
                found.extend(grantee_account.and_then(|id| shared(grant.key, id)));
            }
            page.last().filter(|_| has_more).map(|last| KeysThenGrants::grants_marker(Some(last)))
        }
    };
    Ok((found, next_marker))
}
