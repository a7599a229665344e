//! ListAccounts: returns a page of the further accounts, after a ReadIndex.

use conclave_policy::AccountId;
use conclave_proto::record;
use conclave_store::Kind;

use super::common::{LiveAccount, find_account};
use super::dependencies::read_dependencies;
use crate::engine::context::RequestContext;
use crate::model::access::BuiltInRole;
use crate::model::account::suspension::suspended_since_ms;
use crate::model::principal::check_name;
use crate::operations::prelude::*;
use crate::params::{AccountName, KeysThenGrants};

/// A page that searches trusts ends once its accounts have this many roles.
const SEARCHED_ROLES_MAX: u32 = 1_000;
/// A page with people ends once its accounts have this many principals.
const SEARCHED_PRINCIPALS_MAX: u32 = 1_000;

#[derive(Debug)]
pub(crate) struct ListAccounts {
    limit: PageLimit,
    selection: AccountSelection,
    with_people: bool,
}

#[derive(Debug)]
enum AccountSelection {
    All { after: Option<AccountId>, trusting_issuer: Option<String> },
    Dependencies(AccountName, KeysThenGrants),
}

impl ListAccounts {
    pub(crate) fn parse(request: v1::ListAccountsRequest) -> Result<Self, Refusal> {
        let limit = PageLimit::parse(request.limit, 100, 1000)?;
        let with_people = request.with_people;
        let trusting_issuer = Some(request.trusting_issuer).filter(|name| !name.is_empty());
        if !request.dependencies_of.is_empty() {
            if trusting_issuer.is_some() {
                return Err(Refusal::unsupported("dependenciesOf with trustingIssuer"));
            }
            let name = AccountName::parse(&request.dependencies_of)?;
            let cursor = KeysThenGrants::parse(Kind::Key, &request.marker)?;
            return Ok(Self {
                limit,
                selection: AccountSelection::Dependencies(name, cursor),
                with_people,
            });
        }
        if let Some(name) = &trusting_issuer {
            check_name("issuer", name)?;
        }
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(AccountId::parse(marker).ok_or(Refusal::InvalidMarker)?),
        };
        Ok(Self { limit, selection: AccountSelection::All { after, trusting_issuer }, with_people })
    }

    fn read_page(
        &self,
        txn: &TxnBuilder<'_>,
        after: Option<AccountId>,
        trusting_issuer: Option<&str>,
    ) -> Result<(Vec<v1::AccountInfo>, Option<String>), DecideError> {
        let index = txn.reads.unguarded_accounts()?;
        let mut ids = index.live_ids().filter(|id| Some(*id) > after);
        let mut accounts = Vec::new();
        let mut searched_roles = 0;
        let mut searched_principals = 0;
        let mut last = None;
        for id in ids.by_ref().take(self.limit.get()) {
            last = Some(id);
            let account = Account::Further(id);
            let mut reads = txn.reads.unguarded_copy_in(account);
            let mut is_wanted = true;
            if let Some(issuer) = trusting_issuer {
                is_wanted = reads.unguarded_has_trust_of(issuer)?;
                searched_roles += reads.unguarded_count(account, Kind::Role);
            }
            if is_wanted && let Some(stored) = reads.account(id)? {
                let mut info = account_info(txn, account, &stored);
                if self.with_people {
                    info.people = Some(read_people(txn, account, info.principals)?);
                    searched_principals += info.principals;
                }
                accounts.push(info);
            }
            if searched_roles >= SEARCHED_ROLES_MAX
                || searched_principals >= SEARCHED_PRINCIPALS_MAX
            {
                break;
            }
        }
        Ok((accounts, ids.next().and(last).map(|id| id.to_string())))
    }
}

impl Operation for ListAccounts {
    fn action(&self) -> Action {
        Action::ListAccounts
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        if self.with_people {
            audit.put("WithPeople", "true");
        }
        match &self.selection {
            AccountSelection::All { trusting_issuer, .. } => audit
                .put_non_empty("TrustingIssuer", trusting_issuer.as_deref().unwrap_or_default()),
            AccountSelection::Dependencies(name, _) => audit.put("DependenciesOf", name.as_str()),
        }
    }
}

impl ReadOperation for ListAccounts {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (accounts, next_marker) = match &self.selection {
            AccountSelection::All { after, trusting_issuer } => {
                self.read_page(txn, *after, trusting_issuer.as_deref())?
            }
            AccountSelection::Dependencies(name, cursor) => {
                let LiveAccount { account, stored } = find_account(txn, name)?;
                txn.add_affected_account(account);
                let (dependencies, next_marker) = read_dependencies(*cursor, txn, account)?;
                (
                    vec![v1::AccountInfo { dependencies, ..account_info(txn, account, &stored) }],
                    next_marker,
                )
            }
        };
        let truncated = next_marker.is_some();
        Ok(Response::ListAccounts(v1::ListAccountsResponse { accounts, next_marker, truncated }))
    }
}

fn account_info(
    txn: &TxnBuilder<'_>,
    account: Account,
    stored: &record::Account,
) -> v1::AccountInfo {
    v1::AccountInfo {
        id: stored.id.clone(),
        name: stored.name.clone(),
        keys_max: stored.keys_max,
        keys: txn.reads.unguarded_count(account, Kind::Key),
        principals: txn.reads.unguarded_count(account, Kind::Principal),
        created_ms: stored.created_ms,
        suspended_ms: suspended_since_ms(stored).unwrap_or(0),
        dependencies: Vec::new(),
        people: None,
    }
}

/// Only what tells whether the account, which has `count` principals, still has two people.
fn read_people(
    txn: &TxnBuilder<'_>,
    account: Account,
    count: u32,
) -> Result<v1::AccountPeople, DecideError> {
    let reads = txn.reads.unguarded_copy_in(account);
    let mut principals = Vec::new();
    for record in reads.unguarded_page_of_own(Kind::Principal, None, count as usize).records {
        let Some(principal) = reads.unguarded_principal(record)? else { continue };
        let v1::PrincipalInfo { name, mut roles, marked, enrolment, .. } =
            principal.info(txn.now_ms);
        roles.retain(|role| BuiltInRole::has_administrator(std::slice::from_ref(role)));
        if marked || !roles.is_empty() {
            let enrolment = enrolment.map(|_| v1::EnrolmentInfo::default());
            principals.push(v1::PrincipalInfo {
                name,
                roles,
                marked,
                enrolment,
                ..Default::default()
            });
        }
    }
    Ok(v1::AccountPeople { principals })
}

/// A page of the further accounts with their people, from the node's own records, and the `after`
/// for the next page, if any.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn read_accounts(
    ctx: &mut RequestContext<'_>,
    after: Option<&AccountId>,
) -> Result<(Vec<v1::AccountInfo>, Option<AccountId>), DecideError> {
    let after = after.copied();
    let listing = ListAccounts {
        limit: PageLimit::parse(None, 100, 100).expect("no limit is given"),
        selection: AccountSelection::All { after, trusting_issuer: None },
        with_people: true,
    };
    let (accounts, next_marker) = listing.read_page(&TxnBuilder::new(ctx), after, None)?;
    Ok((accounts, next_marker.as_deref().and_then(AccountId::parse)))
}
