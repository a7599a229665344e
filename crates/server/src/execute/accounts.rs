//! The further accounts, by this node's records.

use std::sync::Arc;

use conclave_api::error::RequestError;
use conclave_kms::Caller;
use conclave_kms::accounts::{
    count_accounts, find_caller_account, read_account_numbers, read_quotas,
};
use conclave_proto::record::Account;
use conclave_proto::v1::QuotaUse;
use conclave_store::{Kind, RecordId, View};

use crate::account_table::QuotaHolder;
use crate::execute::decide::{look_up, look_up_as};
use crate::hosted::HostedDomain;
use crate::node::Node;

const INDEX: RecordId = RecordId::singleton(Kind::AccountIndex);

impl Node {
    /// Whose queues and rate limit a client with this quota name uses.
    pub(crate) fn quota_holder<'a>(&self, name: &'a str) -> QuotaHolder<'a> {
        self.hosted().map_or(QuotaHolder::alone(name), |hosted| hosted.accounts.holder(name))
    }
}

/// The caller's account, unless it is the first. A caller never changes its account, so the answer
/// is final once this node has the account's record.
///
/// # Errors
/// If this node is sealed, or cannot read the record.
pub(crate) fn find_further_account(
    hosted: &HostedDomain,
    caller: &Caller,
) -> Result<Option<Arc<Account>>, RequestError> {
    match has_further_accounts(hosted) {
        true => look_up_as(hosted, caller, find_caller_account),
        false => Ok(None),
    }
}

/// Whether the domain has ever had a further account. A sealed node knows that too.
pub(crate) fn has_further_accounts(hosted: &HostedDomain) -> bool {
    hosted.replica.view().digest(&INDEX).is_some()
}

/// Without removed accounts. 0 at a sealed node.
pub(crate) fn count_further_accounts(hosted: &HostedDomain) -> u32 {
    match has_further_accounts(hosted) {
        true => look_up(hosted, count_accounts).unwrap_or_default(),
        false => 0,
    }
}

/// The quotas of the further account `only`, or else of all accounts. Empty at a sealed node.
pub(crate) fn list_quotas(node: &Node, only: Option<&str>) -> Vec<QuotaUse> {
    let Some(hosted) = node.hosted() else { return Vec::new() };
    look_up(&hosted, |ctx| read_quotas(ctx, only)).unwrap_or_default()
}

/// Brings the [table of accounts](crate::account_table) up to date.
pub(crate) fn refresh_account_table(hosted: &HostedDomain) -> Result<(), RequestError> {
    let digest = hosted.replica.view().digest(&INDEX);
    if digest != hosted.accounts.digest() {
        hosted.accounts.replace(digest, look_up(hosted, read_account_numbers)?);
        // A wipe may have come between the lookup and the replacement.
        if !hosted.is_open() {
            hosted.accounts.clear();
        }
    }
    Ok(())
}
