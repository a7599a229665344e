//! ListKeyRotations: returns a page of a key's versions.

use std::cmp::Ordering;

use super::common::check_rotatable;
use crate::model::records::BackingKey;
use crate::operations::metadata::expiration_model;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct ListKeyRotations {
    key: KeyRef,
    include: IncludeKeyMaterial,
    limit: PageLimit,
    /// The last version of the previous page, or 0.
    after: u32,
}

impl ListKeyRotations {
    pub(crate) fn parse(request: v1::ListKeyRotationsRequest) -> Result<Self, Refusal> {
        let include = match request.include_key_material.as_str() {
            "" => IncludeKeyMaterial::RotationsOnly,
            include => IncludeKeyMaterial::parse("includeKeyMaterial", include)?,
        };
        let after = match request.marker.as_str() {
            "" => 0,
            marker => marker.parse().map_err(|_| Refusal::InvalidMarker)?,
        };
        let limit = PageLimit::parse(request.limit, 100, 1000)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, include, limit, after })
    }
}

impl Operation for ListKeyRotations {
    fn action(&self) -> Action {
        Action::ListKeyRotations
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("IncludeKeyMaterial", self.include.name());
    }
}

impl ReadOperation for ListKeyRotations {
    /// Lists the oldest version first, and pending material last.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        check_rotatable(&key)?;
        let arn = txn.key_arn(&key);
        let all = self.include == IncludeKeyMaterial::AllKeyMaterial;
        let current = key.versions();
        let pending = key.pending.as_ref().filter(|_| all);
        let mut page = Vec::new();
        for (number, version) in (1..).zip(key.backing_keys.iter().chain(pending)) {
            if number > self.after && (all || version.rotation.is_some()) {
                page.push((number, version));
            }
        }
        let truncated = page.len() > self.limit.get();
        page.truncate(self.limit.get());
        let next_marker = page.last().filter(|_| truncated).map(|(number, _)| number.to_string());

        let mut rotations = Vec::with_capacity(page.len());
        for (number, version) in page {
            let state = match number.cmp(&current) {
                Ordering::Less if is_used_instead(&key, number) => "CURRENT",
                Ordering::Equal if version.is_restored => "NON_CURRENT",
                Ordering::Less => "NON_CURRENT",
                Ordering::Equal => "CURRENT",
                Ordering::Greater if waits_for_imports(txn, &key)? => {
                    "PENDING_MULTI_REGION_IMPORT_AND_ROTATION"
                }
                Ordering::Greater => "PENDING_ROTATION",
            };
            rotations.push(list_entry(&key, &arn, version, state));
        }
        Ok(Response::ListKeyRotations(v1::ListKeyRotationsResponse {
            rotations,
            next_marker,
            truncated,
        }))
    }
}

/// Whether version `number` encrypts because the later versions come from the key journal.
fn is_used_instead(key: &KeyRecord, number: u32) -> bool {
    key.backing_keys.last().is_some_and(|last| last.is_restored)
        && key.newest().is_some_and(|(newest, _)| newest == number)
}

/// Whether a copy is known to lack the pending imported material. A replica knows only itself.
fn waits_for_imports(txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<bool, DecideError> {
    let Some(copies) = key.copies.as_ref().filter(|_| key.external) else { return Ok(false) };
    let mut waits = key.pending.as_ref().is_some_and(|pending| pending.material.is_none());
    for copy in copies.other_copies().filter(|_| copies.is_primary()) {
        waits |= !copies.confirmed.contains(&copy.id) && txn.reads.counts(copy)?;
    }
    Ok(waits)
}

/// The filter of the listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum IncludeKeyMaterial {
    RotationsOnly,
    AllKeyMaterial,
}

impl AwsEnum for IncludeKeyMaterial {
    const ALL: &[Self] = &[Self::RotationsOnly, Self::AllKeyMaterial];

    fn name(self) -> &'static str {
        match self {
            Self::RotationsOnly => "ROTATIONS_ONLY",
            Self::AllKeyMaterial => "ALL_KEY_MATERIAL",
        }
    }
}

fn list_entry(
    key: &KeyRecord,
    arn: &str,
    version: &BackingKey,
    state: &str,
) -> v1::RotationsListEntry {
    let has_material = version.material.is_some();
    let imported = key.external && has_material;
    v1::RotationsListEntry {
        key_id: arn.to_owned(),
        key_material_id: Some(hex::encode(version.id)),
        key_material_description: Some(version.description.clone()).filter(|it| !it.is_empty()),
        import_state: key
            .external
            .then(|| if has_material { "IMPORTED" } else { "PENDING_IMPORT" }.to_owned()),
        key_material_state: Some(state.to_owned()),
        expiration_model: imported.then(|| expiration_model(version.valid_to_ms).to_owned()),
        valid_to_ms: version.valid_to_ms.filter(|_| imported),
        rotation_date_ms: version.rotation.map(|_| version.rotated_ms).filter(|ms| *ms != 0),
        rotation_type: version.rotation.map(|rotation| rotation.name().to_owned()),
    }
}
