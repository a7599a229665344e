//! Creates the managed key of a service, when the service first names `alias/aws/NAME`.
//!
//! The creation is a txn of its own, in place of the request's txn, and the server then decides the
//! request again. So the audit log has an ordinary CreateKey, and the first use is authorized like
//! every later use. The guard on the absent alias lets only one of several first uses create a key.

mod policy;

use conclave_audit::parameters::ALIAS;
use conclave_proto::record;

use self::policy::managed_key_policy;
use super::audit_fields::{AccessTargets, AuditFields, Target};
use super::authorize::{acts_as, allows_use_of_new_key};
use super::plan::DecideError;
use super::reads::{key_policy_record_id, key_record_id};
use super::txn_builder::{Abort, TxnBuilder};
use crate::model::action::Action;
use crate::model::aws_enum::AwsEnum;
use crate::model::key_ref::{AliasName, KeyId, KeyName};
use crate::model::key_state::KeyState;
use crate::model::material::Material;
use crate::model::period::after_days;
use crate::model::records::{AliasRecord, EditableKey, KeyPolicyRecord, new_version};
use crate::model::spec::{KeySpec, KeyUsage};

const ROTATION_DAYS: u32 = 365;
const SPEC: KeySpec = KeySpec::SymmetricDefault;
const USAGE: KeyUsage = KeyUsage::EncryptDecrypt;

/// A managed key that does not exist yet.
pub(super) struct PlannedKey {
    service: String,
    alias: AliasName,
    key: EditableKey,
    policy: String,
}

/// The missing key that the request names, if the caller is its service and may use the key. A
/// denied request creates nothing, because a key ties its alias to the principal for good.
pub(super) fn find_first_use(
    txn: &mut TxnBuilder<'_>,
    targets: &AccessTargets,
) -> Result<Option<PlannedKey>, DecideError> {
    // Services and their keys belong to the first account.
    if !txn.account().is_first() {
        return Ok(None);
    }
    for (action, target) in &targets.required {
        if let Target::Key(key) = target
            && let KeyName::Alias(alias) = &key.name
            && let Some(name) = AliasName::service_in(alias.as_str())
            && txn.check_domain(key).is_ok()
            && txn.reads.alias(alias)?.is_none()
            && txn.entry.parameters.iter().all(|pair| pair.name != "DryRun")
            && let Some(service) = txn.reads.service(name)?
            && acts_as(txn, &service.principal)?
        {
            let planned = plan_key(txn, service)?;
            let PlannedKey { alias, key, policy, .. } = &planned;
            if allows_use_of_new_key(txn, action, (key, alias), policy)? {
                return Ok(Some(planned));
            }
        }
    }
    Ok(None)
}

fn plan_key(
    txn: &mut TxnBuilder<'_>,
    service: record::RegisteredService,
) -> Result<PlannedKey, DecideError> {
    let mut seed = [0; 32];
    txn.entropy.fill(&mut seed);
    let id = KeyId::new(txn.keyring.derived_key_id(&seed));
    let now_ms = txn.now_ms;
    let next_ms = after_days(now_ms, ROTATION_DAYS);
    let mut key = EditableKey::new(record::Key {
        id: id.bytes().to_vec(),
        description: description_of(&service.name),
        created_ms: now_ms,
        spec: SPEC.to_proto() as i32,
        usage: USAGE.to_proto() as i32,
        rotation: Some(record::AutomaticRotation { period_days: ROTATION_DAYS, next_ms }),
        ..Default::default()
    });
    let material = Material::generate(SPEC, USAGE, txn.entropy)?;
    key.push_version(new_version(&material, id, now_ms, txn.reads.journal_mode()?));
    key.set_state(KeyState::Enabled);
    let alias = AliasName::of_service(&service.name);
    let policy = managed_key_policy(txn.domain, &service.principal);
    Ok(PlannedKey { service: service.name, alias, key, policy })
}

/// Turns the txn into the creation of the key, its alias and its policy.
pub(super) fn create_managed_key(
    txn: &mut TxnBuilder<'_>,
    PlannedKey { service, alias, key, policy }: PlannedKey,
) -> Result<KeyId, Abort> {
    txn.entry.decided_by = vec![format!("service:{service}")];
    txn.check_key_quota()?;
    let mut audit = AuditFields::new(Action::CreateKey, txn.domain);
    audit.put("KeySpec", SPEC.name());
    audit.put("KeyUsage", USAGE.name());
    audit.put("Origin", "AWS_KMS");
    audit.put(ALIAS, alias.as_str());
    audit.put("Description", &description_of(&service));
    audit.put("RotationPeriodInDays", &ROTATION_DAYS.to_string());
    audit.put_document("PolicySha256", &policy);
    txn.describe(Action::CreateKey, audit);

    let id = key.key_id();
    txn.add_key_resource(id);
    txn.reads.guard(key_record_id(id));
    txn.put_new_key(id, &key)?;
    txn.put_child(key_record_id(id), key_policy_record_id(id), &KeyPolicyRecord::encode(&policy));
    let stored = AliasRecord {
        name: alias.to_string(),
        account: txn.account(),
        key: id,
        created_ms: txn.now_ms,
        updated_ms: 0,
    };
    txn.put_child(key_record_id(id), txn.reads.alias_record_id(&alias), &stored.encode());
    Ok(id)
}

fn description_of(service: &str) -> String {
    format!("The managed key of the service {service}")
}
