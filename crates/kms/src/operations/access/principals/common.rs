//! Lookups and checks shared by the operations on principals.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::principal::{PrincipalName, Roles};
use crate::model::records::PrincipalRecord;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;
use crate::params::Tags;

/// A page of 1,000 principals must fit into a response.
const TAGS_BYTES_MAX: usize = 1024;

pub(crate) fn find_principal(
    txn: &mut TxnBuilder<'_>,
    name: &str,
) -> Result<Arc<PrincipalRecord>, Abort> {
    let unknown = || Refusal::UnknownPrincipal { name: name.to_owned() }.into();
    txn.reads.principal(name)?.ok_or_else(unknown)
}

/// Finds a principal to change. Refuses the caller, because nobody may extend their own rights.
pub(crate) fn find_other_principal(
    txn: &mut TxnBuilder<'_>,
    name: &PrincipalName,
    what: &'static str,
) -> Result<Arc<PrincipalRecord>, Abort> {
    if name.as_str() == txn.caller.principal {
        return Err(Refusal::OwnRights { principal: txn.caller.principal.clone(), what }.into());
    }
    find_principal(txn, name.as_str())
}

pub(crate) fn check_roles_exist(txn: &mut TxnBuilder<'_>, roles: &Roles) -> Result<(), Abort> {
    for name in roles.names() {
        txn.reads.role(name)?.ok_or_else(|| Refusal::UnknownRole { name: name.clone() })?;
    }
    Ok(())
}

pub(super) fn parse_principal_tags(tags: BTreeMap<String, String>) -> Result<Tags, Refusal> {
    let bytes = tags.iter().map(|(key, value)| key.len() + value.len()).sum();
    check_len("tags", bytes, 0, TAGS_BYTES_MAX, " bytes together")?;
    Tags::parse(tags)
}
