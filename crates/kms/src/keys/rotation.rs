use conclave_proto::{record, v1};

use crate::action::Action;
use crate::answer::{KeySummary, WriteOutcome};
use crate::audit_entry::AuditFields;
use crate::fields::{PageLimit, RotationPeriod};
use crate::key_ref::{DomainInfo, KeyRef};
use crate::keys::metadata::expiration_model;
use crate::keys::state::check_usable;
use crate::operation::{Operation, ReadOperation, WriteOperation};
use crate::records::{BackingKey, KeyRecord, KeyState, VERSIONS_MAX};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::{KeySpec, named};
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct ChangeRotation {
    key: KeyRef,
    period: Option<RotationPeriod>,
}

impl TryFrom<v1::EnableKeyRotationRequest> for ChangeRotation {
    type Error = Refusal;

    fn try_from(request: v1::EnableKeyRotationRequest) -> Result<Self, Refusal> {
        let period = RotationPeriod::parse(request.rotation_period_in_days)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, period: Some(period) })
    }
}

impl TryFrom<v1::DisableKeyRotationRequest> for ChangeRotation {
    type Error = Refusal;

    fn try_from(request: v1::DisableKeyRotationRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, period: None })
    }
}

impl Operation for ChangeRotation {
    fn action(&self) -> Action {
        match self.period {
            Some(_) => Action::EnableKeyRotation,
            None => Action::DisableKeyRotation,
        }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        if let Some(period) = self.period {
            audit.put("RotationPeriodInDays", &period.days().to_string());
        }
    }
}

impl WriteOperation for ChangeRotation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        check_rotatable(&key)?;
        let arn = txn.domain.key_arn(key.id);
        // Keys with imported material rotate only on demand, to newly imported material.
        if key.external {
            return Err(Refusal::Origin { arn, origin: "EXTERNAL" }.into());
        }
        check_usable(key.state, &arn)?;
        let period_days = self.period.map(RotationPeriod::days);
        // An unchanged period keeps the date of the next rotation.
        if key.rotation.map(|rotation| rotation.period_days) != period_days {
            let mut stored = key.to_stored();
            stored.rotation = self.period.map(|period| record::AutomaticRotation {
                period_days: period.days(),
                next_ms: period.after(txn.now_ms),
            });
            txn.put_key(&stored);
        }
        let (id, state, versions) = (key.id, key.state, key.versions());
        Ok(WriteOutcome::for_key(txn.now_ms, KeySummary { id, state, versions }))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        match self.period {
            Some(_) => v1::EnableKeyRotationResponse {}.into(),
            None => v1::DisableKeyRotationResponse {}.into(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct GetKeyRotationStatus {
    key: KeyRef,
}

impl TryFrom<v1::GetKeyRotationStatusRequest> for GetKeyRotationStatus {
    type Error = Refusal;

    fn try_from(request: v1::GetKeyRotationStatusRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for GetKeyRotationStatus {
    fn action(&self) -> Action {
        Action::GetKeyRotationStatus
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetKeyRotationStatus {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        check_rotatable(&key)?;
        // As in AWS KMS, rotation appears disabled while the key is pending deletion, and returns
        // after a cancellation.
        let is_pending_deletion = matches!(key.state, KeyState::PendingDeletion { .. });
        let rotation = key.rotation.filter(|_| !is_pending_deletion);
        let can_add_version = key.versions() < VERSIONS_MAX;
        Ok(v1::GetKeyRotationStatusResponse {
            key_rotation_enabled: rotation.is_some(),
            key_id: txn.domain.key_arn(key.id),
            rotation_period_in_days: rotation
                .map(|it| it.period_days.try_into().unwrap_or(i32::MAX)),
            next_rotation_date_ms: rotation
                .filter(|_| can_add_version)
                .map(|rotation| rotation.next_ms),
            // An on-demand rotation completes at once, and is never in progress.
            on_demand_rotation_start_date_ms: None,
        }
        .into())
    }
}

named! {
    /// The filter of the listing.
    IncludeKeyMaterial {
        RotationsOnly = "ROTATIONS_ONLY",
        AllKeyMaterial = "ALL_KEY_MATERIAL",
    }
}

#[derive(Debug)]
pub(crate) struct ListKeyRotations {
    key: KeyRef,
    include: IncludeKeyMaterial,
    limit: PageLimit,
    /// The last version of the previous page, or 0.
    after: u32,
}

impl TryFrom<v1::ListKeyRotationsRequest> for ListKeyRotations {
    type Error = Refusal;

    fn try_from(request: v1::ListKeyRotationsRequest) -> Result<Self, Refusal> {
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
        let arn = txn.domain.key_arn(key.id);
        let all = self.include == IncludeKeyMaterial::AllKeyMaterial;
        let current = key.versions();
        let versions = (1..).zip(&key.backing_keys);
        let pending = key.pending.iter().map(|pending| (current + 1, pending));
        let listed = versions.chain(pending.filter(|_| all));
        let mut listed = listed.filter(|(_, version)| all || version.rotation.is_some());
        let mut page: Vec<_> = listed.by_ref().filter(|(number, _)| *number > self.after).collect();
        let truncated = page.len() > self.limit.get();
        page.truncate(self.limit.get());
        let next = page.last().filter(|_| truncated).map(|(number, _)| number.to_string());
        let entry = |(number, version): &(u32, &BackingKey)| {
            let state = match number.cmp(&current) {
                std::cmp::Ordering::Less => "NON_CURRENT",
                std::cmp::Ordering::Equal => "CURRENT",
                std::cmp::Ordering::Greater => "PENDING_ROTATION",
            };
            entry(&key, &arn, version, state)
        };
        Ok(v1::ListKeyRotationsResponse {
            rotations: page.iter().map(entry).collect(),
            next_marker: next,
            truncated,
        }
        .into())
    }
}

fn entry(key: &KeyRecord, arn: &str, version: &BackingKey, state: &str) -> v1::RotationsListEntry {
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
        rotation_date_ms: version.rotation.map(|_| version.rotated_ms),
        rotation_type: version.rotation.map(|rotation| rotation.name().to_owned()),
    }
}

/// Only symmetric encryption keys can be rotated.
fn check_rotatable(key: &KeyRecord) -> Result<(), Refusal> {
    if key.spec == KeySpec::SymmetricDefault { Ok(()) } else { Err(Refusal::NotRotatable) }
}
