//! ImportKeyMaterial: imports the first material of a key, an earlier material again, or the
//! material for the next rotation.
//!
//! The client has wrapped the material with the public key from GetParametersForImport. The import
//! token holds the matching private key, encrypted. `perform` decrypts the token, unwraps the
//! material, and derives the material's id. The id tells whether the key already knows the
//! material. New material for a key with versions is *pending* until RotateKeyOnDemand makes the
//! material current. Imported material never crosses a link: a replica learns only the id, and
//! accepts only material with a known id.

#![expect(clippy::disallowed_methods, reason = "stores imported key material")]

use std::sync::Arc;

use conclave_crypto::sha256;
use conclave_input::time::DAY_MS;
use conclave_proto::record;
use zeroize::Zeroize;

use super::checks::check_importable;
use super::token::ImportToken;
use crate::engine::computation::{Computation, ComputedValue};
use crate::model::material::{Material, MaterialId};
use crate::model::records::EditableKey;
use crate::model::spec::VERSIONS_MAX;
use crate::operations::metadata::expiration_model;
use crate::operations::prelude::*;
use crate::operations::replication::{check_changeable, save_key};
use crate::params::{BinaryParam, MaterialDescription, MaterialIdText};

/// The maximum time until imported material expires: 365 days.
const VALID_MS_MAX: u64 = 365 * DAY_MS;

#[derive(Debug)]
pub(crate) struct ImportKeyMaterial {
    key: KeyRef,
    token: BinaryParam,
    wrapped: BinaryParam,
    /// `None` if the material never expires.
    valid_to_ms: Option<u64>,
    import_type: Option<ImportType>,
    description: Option<MaterialDescription>,
    material_id: Option<MaterialIdText>,
    imported: ComputedValue<Result<Material, Refusal>>,
}

impl ImportKeyMaterial {
    pub(crate) fn parse(request: v1::ImportKeyMaterialRequest) -> Result<Self, Refusal> {
        let model = match request.expiration_model.as_str() {
            "" => ExpirationModel::Expires,
            model => ExpirationModel::parse("expirationModel", model)?,
        };
        match (model, request.valid_to_ms) {
            (ExpirationModel::Expires, None) => return Err(Invalid::NoValidTo.into()),
            (ExpirationModel::DoesNotExpire, Some(_)) => {
                return Err(Invalid::ValidToWithoutExpiry.into());
            }
            _ => {}
        }
        let import_type = match request.import_type.as_str() {
            "" => None,
            import_type => Some(ImportType::parse("importType", import_type)?),
        };
        let material_id = MaterialIdText::parse_optional(&request.key_material_id)?;
        if import_type == Some(ImportType::New) && material_id.is_some() {
            return Err(Invalid::IdWithNewMaterial.into());
        }
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            token: BinaryParam::parse("importToken", request.import_token)?,
            wrapped: BinaryParam::parse("encryptedKeyMaterial", request.encrypted_key_material)?,
            valid_to_ms: request.valid_to_ms,
            import_type,
            description: MaterialDescription::parse_optional(request.key_material_description)?,
            material_id,
            imported: ComputedValue::default(),
        })
    }
}

impl Operation for ImportKeyMaterial {
    fn action(&self) -> Action {
        Action::ImportKeyMaterial
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("ExpirationModel", expiration_model(self.valid_to_ms));
        if let Some(valid_to_ms) = self.valid_to_ms {
            audit.put("ValidTo", &valid_to_ms.to_string());
        }
        audit.put_non_empty("ImportType", self.import_type.map_or("", ImportType::name));
        let description = self.description.as_ref().map_or("", MaterialDescription::as_str);
        audit.put_non_empty("KeyMaterialDescription", description);
        audit.put_non_empty(
            "KeyMaterialId",
            self.material_id.as_ref().map_or("", MaterialIdText::as_str),
        );
    }

    fn payload(&self) -> Option<&[u8]> {
        Some(self.wrapped.bytes())
    }

    fn awaited_change(&self) -> Option<(&KeyRef, Option<&str>)> {
        Some((&self.key, None))
    }
}

impl WriteOperation for ImportKeyMaterial {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        let arn = txn.key_arn(&key);
        check_importable(&key, &arn)?;
        self.check_symmetric_only_fields(key.spec)?;
        self.check_valid_to(txn.now_ms)?;
        let token = ImportToken::decrypt(self.token.bytes(), key.id, txn.keyring, txn.now_ms)?;
        let imported = self.unwrap(token, &key)?;
        let material = imported.as_ref().as_ref().map_err(Clone::clone)?;
        let migrated_id = material.format_1_id(key.id);
        let is_migrated = key.all_versions().any(|known| known.id == migrated_id);
        let id = if is_migrated { migrated_id } else { material.id(key.id) };
        if self.material_id.as_ref().is_some_and(|requested| requested.as_str() != hex::encode(id))
        {
            return Err(Refusal::KeyMaterialMismatch.into());
        }
        if let Some(copies) =
            key.copies.as_ref().filter(|_| key.all_versions().all(|it| it.id != id))
        {
            if !copies.is_primary() {
                let name = copies.header.primary_copy().domain.clone();
                return Err(LinkRefusal::ImportAtPrimary { arn, name }.into());
            }
            check_changeable(txn, &key)?;
        }
        let mut stored = key.to_stored();
        self.store_material(&key, &mut stored, material, id, txn.now_ms, &arn)?;
        // A key pending import becomes enabled once all material is present. A disabled key stays
        // disabled.
        let state = match key.state {
            KeyState::PendingImport if stored.has_all_material() => KeyState::Enabled,
            state => state,
        };
        stored.set_state(state);
        save_key(txn, &key, &mut stored)?;
        let outcome = WriteOutcome::for_key(
            txn.now_ms,
            KeySummary { id: key.id, state, versions: stored.versions() },
        );
        Ok(WriteOutcome { item_id: visible_material_id(key.spec, id), ..outcome })
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        Response::ImportKeyMaterial(v1::ImportKeyMaterialResponse {
            key_id: outcome.key.map(|key| domain.key_arn(key.id)).unwrap_or_default(),
            key_material_id: Some(hex::encode(&outcome.item_id)).filter(|id| !id.is_empty()),
        })
    }
}

impl ImportKeyMaterial {
    /// Unwraps and validates the material. RSA private-key operations are slow, so the first call
    /// returns a [`Computation`]. The server runs the computation on another thread, and then calls
    /// `perform` again.
    fn unwrap(
        &self,
        token: ImportToken,
        key: &KeyRecord,
    ) -> Result<Arc<Result<Material, Refusal>>, Computation> {
        let (spec, usage) = (key.spec, key.usage);
        let wrapped = self.wrapped.bytes().to_vec();
        self.imported.get(sha256(&[self.token.bytes()]), move || {
            let bytes = token.unwrap(&wrapped)?;
            Ok(Material::import(spec, usage, &bytes)?)
        })
    }

    /// Refuses the parameters for multiple materials. Only symmetric encryption keys can have
    /// several materials.
    fn check_symmetric_only_fields(&self, spec: KeySpec) -> Result<(), Refusal> {
        if spec == KeySpec::SymmetricDefault {
            return Ok(());
        }
        let given = [
            ("ImportType", self.import_type.is_some()),
            ("KeyMaterialDescription", self.description.is_some()),
            ("KeyMaterialId", self.material_id.is_some()),
        ];
        match given.into_iter().find(|(_, is_given)| *is_given) {
            Some((field, _)) => Err(Refusal::SymmetricKeysOnly { field }),
            None => Ok(()),
        }
    }

    fn check_valid_to(&self, now_ms: u64) -> Result<(), Refusal> {
        match self.valid_to_ms {
            Some(valid_to_ms) if valid_to_ms <= now_ms => Err(Invalid::ValidToPast.into()),
            Some(valid_to_ms) if valid_to_ms - now_ms > VALID_MS_MAX => {
                Err(Invalid::ValidToTooLate.into())
            }
            _ => Ok(()),
        }
    }

    /// Stores the material in an existing version, as the first version, or as the pending
    /// material.
    fn store_material(
        &self,
        key: &KeyRecord,
        stored: &mut EditableKey,
        material: &Material,
        id: MaterialId,
        now_ms: u64,
        arn: &str,
    ) -> Result<(), Refusal> {
        let is_first = key.backing_keys.is_empty();
        let known = key.all_versions().find(|known| known.id == id);
        let import_type = match self.import_type {
            // A script may import into each copy with the same call.
            _ if !key.is_primary() && known.is_some_and(|it| it.material.is_none()) => {
                ImportType::Existing
            }
            Some(given) => given,
            None if is_first => ImportType::New,
            None => ImportType::Existing,
        };
        match (import_type, known) {
            (ImportType::Existing, Some(_)) => {
                // Two primaries may have given the same material two numbers.
                for known in stored.all_versions_mut().filter(|known| known.id == id) {
                    known.material.zeroize();
                    known.material = material.bytes().to_vec();
                    (known.valid_to_ms, known.awaited) = (self.valid_to_ms, false);
                    known.restored = false;
                    if let Some(description) = &self.description {
                        description.as_str().clone_into(&mut known.description);
                    }
                }
                Ok(())
            }
            (ImportType::Existing, None) => Err(Refusal::KeyMaterialMismatch),
            (ImportType::New, Some(_)) => Err(Refusal::DuplicateKeyMaterial),
            (ImportType::New, None) => {
                if let Some(pending) = &key.pending {
                    let (new, pending) = (hex::encode(id), hex::encode(pending.id));
                    let arn = arn.to_owned();
                    return Err(Refusal::OtherMaterialPending { new, arn, pending });
                }
                if key.versions() >= VERSIONS_MAX {
                    return Err(Refusal::RotationLimit { arn: arn.to_owned() });
                }
                let description = self.description.as_ref().map_or("", MaterialDescription::as_str);
                let mut new = record::BackingKey {
                    material: material.bytes().to_vec(),
                    id: id.to_vec(),
                    created_ms: now_ms,
                    valid_to_ms: self.valid_to_ms,
                    description: description.to_owned(),
                    ..Default::default()
                };
                if is_first {
                    new.version = 1;
                    stored.backing_keys.push(new);
                } else {
                    stored.pending = Some(new);
                }
                Ok(())
            }
        }
    }
}

/// Whether imported material expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ExpirationModel {
    Expires,
    DoesNotExpire,
}

impl AwsEnum for ExpirationModel {
    const ALL: &[Self] = &[Self::Expires, Self::DoesNotExpire];

    fn name(self) -> &'static str {
        match self {
            Self::Expires => "KEY_MATERIAL_EXPIRES",
            Self::DoesNotExpire => "KEY_MATERIAL_DOES_NOT_EXPIRE",
        }
    }
}

/// Whether the material is new to the key or imported again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum ImportType {
    New,
    Existing,
}

impl AwsEnum for ImportType {
    const ALL: &[Self] = &[Self::New, Self::Existing];

    fn name(self) -> &'static str {
        match self {
            Self::New => "NEW_KEY_MATERIAL",
            Self::Existing => "EXISTING_KEY_MATERIAL",
        }
    }
}

/// The material id for a response. Empty except for symmetric encryption keys.
pub(super) fn visible_material_id(spec: KeySpec, id: MaterialId) -> Vec<u8> {
    if spec == KeySpec::SymmetricDefault { id.to_vec() } else { Vec::new() }
}
