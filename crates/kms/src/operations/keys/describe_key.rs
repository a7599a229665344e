//! DescribeKey: returns the metadata, the aliases, the pins and the faults of the copies of a key.

use std::collections::BTreeSet;

use conclave_proto::v1::FindingKind;

use crate::model::key_ref::AliasName;
use crate::model::records::KeyTags;
use crate::operations::metadata::describe_with_store;
use crate::operations::prelude::*;
use crate::operations::replication::find_faults;

#[derive(Debug)]
pub(crate) struct DescribeKey {
    key: KeyRef,
}

impl DescribeKey {
    pub(crate) fn parse(request: v1::DescribeKeyRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        Ok(Self { key: KeyRef::parse(&request.key_id)? })
    }
}

impl Operation for DescribeKey {
    fn action(&self) -> Action {
        Action::DescribeKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for DescribeKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        if key.account != txn.account() {
            // Aliases, tags, pins and objects have listings of their own, which no account can share.
            let key_metadata = Some(v1::KeyMetadata {
                tags: Vec::new(),
                key_store_objects: Vec::new(),
                deletion_date_ms: txn.key_deletion_ms(&key)?,
                ..describe_with_store(txn, &key)?
            });
            return Ok(Response::DescribeKey(v1::DescribeKeyResponse { key_metadata }));
        }
        let aliases = txn.reads.aliases_of(key.id)?;
        let metadata = describe_own_key(txn, &key, aliases)?;
        Ok(Response::DescribeKey(v1::DescribeKeyResponse { key_metadata: Some(metadata) }))
    }
}

/// The complete metadata of a key of the caller's account.
pub(crate) fn describe_own_key(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    aliases: Vec<String>,
) -> Result<v1::KeyMetadata, DecideError> {
    let (rules, none) = (txn.reads.residency()?, BTreeSet::new());
    let names = key.copies.as_ref().map_or(&none, |copies| &copies.pins);
    let pins = rules.iter().filter(|rule| rule.binds(key.id, &key.tags, names));
    let residency_rules = pins.map(|rule| rule.name.clone()).collect();
    let mut metadata =
        v1::KeyMetadata { aliases, residency_rules, ..describe_with_store(txn, key)? };
    metadata.deletion_date_ms = txn.key_deletion_ms(key)?;
    metadata.stored_key_count = txn.reads.unguarded_count_stored_keys(key.id);
    if metadata.aliases.iter().any(|alias| AliasName::service_in(alias).is_some()) {
        "AWS".clone_into(&mut metadata.key_manager);
    }
    if let Some(copies) = &mut metadata.multi_region_configuration {
        let faults = find_faults(txn, &KeyTags::of(key.id, key.to_stored()), &BTreeSet::new())?;
        for (kind, domain) in faults {
            match kind {
                FindingKind::PrimaryLost | FindingKind::ReplicaLost => {
                    copies.lost_copies.push(domain);
                }
                FindingKind::CopyCutOff => copies.cut_off_copies.push(domain),
                FindingKind::RotationUndone => copies.rotation_undone = true,
                // The metadata shows a detached copy already.
                _ => {}
            }
        }
    }
    Ok(metadata)
}
