//! A model-based test of a key with imported material: imports, deletions, expiries and rotations
//! in any order. `life.rs` covers generated keys.

mod model;

use std::cell::RefCell;

use self::model::{ImportType, Model, ModelState, TestStep, step};
use crate::common::{NOW_MS, Service, decrypt, encrypt};
use crate::import_helpers::{AES, ImportParams, create_key, import, parameters_request, send};
use conclave_input::time::DAY_MS;
use conclave_kms::{Cache, KeySpec, KeyUsage};
use conclave_proto::v1;
use conclave_store::MemoryStore;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

/// The number of distinct materials.
const MATERIALS: usize = 4;

/// A service that is reset for every test case.
struct Fixture {
    service: Service,
    initial_store: MemoryStore,
    key: String,
    wrapped: ImportParams,
    ids: Vec<String>,
    ciphertexts: Vec<Vec<u8>>,
}

fn material(number: usize) -> [u8; 32] {
    [u8::try_from(number).unwrap() + 1; 32]
}

impl Fixture {
    fn new() -> Self {
        let mut service = Service::new();
        let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
        let initial_store = service.store.clone();
        // A clock far in the future yields import parameters that outlast every test case. The plan
        // needs no commit.
        let caller = service.caller("ivy");
        service.now_ms += 100 * 365 * DAY_MS;
        let request = parameters_request(&key, AES).try_into().unwrap();
        let response = service.decide(&caller, &request).reply.unwrap();
        let parameters = v1::GetParametersForImportResponse::try_from(response).unwrap();
        service.now_ms = NOW_MS;
        let wrapped = ImportParams { key: key.clone(), algorithm: AES, parameters };
        // Material ids depend only on the material and the key, so all test cases share the ids.
        let mut ids = Vec::new();
        for number in 0..MATERIALS {
            let imported = import(&mut service, &wrapped.request(&material(number))).unwrap();
            ids.push(imported.key_material_id.unwrap());
            service.store = initial_store.clone();
        }
        Self { service, initial_store, key, wrapped, ids, ciphertexts: Vec::new() }
    }

    fn reset(&mut self) {
        self.service.store = self.initial_store.clone();
        self.service.cache = Cache::new();
        self.service.now_ms = NOW_MS;
        self.ciphertexts.clear();
    }

    fn apply(&mut self, step: &TestStep) -> Result<(), String> {
        let (service, key_id) = (&mut self.service, self.key.clone());
        let done = match step {
            TestStep::Enable => {
                send::<v1::EnableKeyResponse>(service, "ada", v1::EnableKeyRequest { key_id })
                    .map(drop)
            }
            TestStep::Disable => {
                send::<v1::DisableKeyResponse>(service, "ada", v1::DisableKeyRequest { key_id })
                    .map(drop)
            }
            TestStep::Schedule { days } => {
                let pending_window_in_days = Some(*days);
                let request = v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days };
                send::<v1::ScheduleKeyDeletionResponse>(service, "ada", request).map(drop)
            }
            TestStep::Cancel => {
                let request = v1::CancelKeyDeletionRequest { key_id };
                send::<v1::CancelKeyDeletionResponse>(service, "ada", request).map(drop)
            }
            TestStep::Rotate => {
                let request = v1::RotateKeyOnDemandRequest { key_id };
                send::<v1::RotateKeyOnDemandResponse>(service, "ada", request).map(drop)
            }
            TestStep::Import { material: number, import_type, days } => {
                let expires = match days {
                    Some(_) => "KEY_MATERIAL_EXPIRES",
                    None => "KEY_MATERIAL_DOES_NOT_EXPIRE",
                };
                let request = v1::ImportKeyMaterialRequest {
                    expiration_model: expires.to_owned(),
                    valid_to_ms: days.map(|days| service.now_ms + days * DAY_MS),
                    import_type: match import_type {
                        None => String::new(),
                        Some(ImportType::New) => "NEW_KEY_MATERIAL".to_owned(),
                        Some(ImportType::Existing) => "EXISTING_KEY_MATERIAL".to_owned(),
                    },
                    ..self.wrapped.request(&material(*number))
                };
                import(service, &request).map(|imported| {
                    assert_eq!(imported.key_material_id.as_ref(), Some(&self.ids[*number]));
                })
            }
            TestStep::Delete(which) => {
                let key_material_id = which.map(|which| self.ids[which].clone());
                let key_material_id = key_material_id.unwrap_or_default();
                let request = v1::DeleteImportedKeyMaterialRequest { key_id, key_material_id };
                send::<v1::DeleteImportedKeyMaterialResponse>(service, "ada", request).map(drop)
            }
            TestStep::Encrypt => {
                let plaintext = self.ciphertexts.len().to_string();
                let request = encrypt(&self.key, plaintext.as_bytes());
                send::<v1::EncryptResponse>(service, "uma", request)
                    .map(|output| self.ciphertexts.push(output.ciphertext_blob))
            }
            TestStep::Decrypt(_) if self.ciphertexts.is_empty() => Ok(()),
            TestStep::Decrypt(which) => {
                let number = which % self.ciphertexts.len();
                send::<v1::DecryptResponse>(service, "uma", decrypt(&self.ciphertexts[number])).map(
                    |decrypted| assert_eq!(decrypted.plaintext, number.to_string().into_bytes()),
                )
            }
            TestStep::AdvanceAllClocks { days } => {
                service.now_ms += days * DAY_MS;
                service.run_due_actions(service.now_ms);
                Ok(())
            }
            TestStep::AdvanceOneClock { days } => {
                let others_ms = service.now_ms;
                service.now_ms += days * DAY_MS;
                let done = service.run_due_actions(others_ms);
                service.now_ms = others_ms;
                assert!(done.is_empty(), "one clock is not enough");
                Ok(())
            }
        };
        done.map_err(|refused| refused.split(':').next().unwrap().to_owned())
    }

    /// Compares the visible state of the key with the model.
    fn check(&mut self, model: &Model) {
        let (service, key_id) = (&mut self.service, self.key.clone());
        let due: Vec<_> = service.due().iter().map(|due| due.due_at().unwrap().0).collect();
        assert_eq!(due, model.due_ms().into_iter().collect::<Vec<_>>());
        let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
        let metadata = send::<v1::DescribeKeyResponse>(service, "aud", request);
        if model.stored_state == ModelState::Destroyed {
            assert!(metadata.unwrap_err().starts_with("NotFoundException"));
            return;
        }
        let metadata = metadata.unwrap().key_metadata.unwrap();
        assert_eq!(metadata.key_state, model.state());
        assert_eq!(metadata.enabled, model.state() == "Enabled");
        let versions = u32::try_from(model.versions.len()).unwrap();
        assert_eq!((metadata.versions, metadata.origin.as_str()), (versions, "EXTERNAL"));
        let current = model.versions.last();
        let current_id = current.map(|current| &self.ids[current.material]);
        assert_eq!(metadata.current_key_material_id.as_ref(), current_id);
        // The first expiry makes the whole key pending import.
        let first = model.versions.iter().filter_map(|version| version.valid_to_ms).min();
        let is_present = current.is_some_and(|current| current.is_present);
        assert_eq!(metadata.valid_to_ms, first.filter(|_| is_present));
        assert_eq!(metadata.expiration_model.is_some(), is_present);

        let listed = send::<v1::ListKeyRotationsResponse>(
            service,
            "aud",
            v1::ListKeyRotationsRequest {
                key_id,
                include_key_material: "ALL_KEY_MATERIAL".to_owned(),
                ..Default::default()
            },
        );
        let listed: Vec<_> = listed
            .unwrap()
            .rotations
            .into_iter()
            .map(|it| {
                let is_present = it.import_state.unwrap() == "IMPORTED";
                let is_rotation = it.rotation_type.is_some();
                let id = it.key_material_id.unwrap();
                (id, it.key_material_state.unwrap(), is_present, is_rotation, it.valid_to_ms)
            })
            .collect();
        let all = model.versions.iter().chain(&model.pending).enumerate();
        let all = all.map(|(number, version)| {
            let state = match number + 1 {
                before if before < model.versions.len() => "NON_CURRENT",
                at if at == model.versions.len() => "CURRENT",
                _ => "PENDING_ROTATION",
            };
            let is_rotation = number > 0 && state != "PENDING_ROTATION";
            let id = self.ids[version.material].clone();
            (id, state.to_owned(), version.is_present, is_rotation, version.valid_to_ms)
        });
        assert_eq!(listed, all.collect::<Vec<_>>());
    }
}

/// A failure reports a minimal sequence of steps.
#[test]
fn a_key_of_imported_material_does_what_the_model_does() {
    let fixture = RefCell::new(Fixture::new());
    let config =
        ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() };
    let scripts = prop::collection::vec(step(), 1..60);
    let run = TestRunner::new(config).run(&scripts, |steps| {
        let mut fixture = fixture.borrow_mut();
        fixture.reset();
        let mut model = Model::new();
        for step in &steps {
            let expected = model.apply(step);
            let result = fixture.apply(step);
            prop_assert_eq!(result, expected.map_err(str::to_owned), "{:?}", step);
            fixture.check(&model);
        }
        Ok(())
    });
    run.unwrap();
}

/// A fixed script with the situations that the random test is meant to reach.
#[test]
fn a_life_with_everything_in_it() {
    let mut fixture = Fixture::new();
    let mut model = Model::new();
    let import = |material, import_type, days| TestStep::Import { material, import_type, days };
    let new = Some(ImportType::New);
    let script = [
        (import(0, None, None), "Enabled"),
        (TestStep::Encrypt, "Enabled"),
        // The original material is accepted again, and a different material is refused.
        (import(0, None, Some(30)), "Enabled"),
        (import(1, None, None), "Enabled"),
        (import(1, new, Some(20)), "Enabled"),
        (import(2, new, None), "Enabled"),
        (TestStep::Rotate, "Enabled"),
        (TestStep::Encrypt, "Enabled"),
        (TestStep::AdvanceOneClock { days: 25 }, "Enabled"),
        (TestStep::AdvanceAllClocks { days: 19 }, "Enabled"),
        (TestStep::AdvanceAllClocks { days: 1 }, "PendingImport"),
        (TestStep::Decrypt(0), "PendingImport"),
        (import(1, None, None), "Enabled"),
        (TestStep::Delete(Some(0)), "PendingImport"),
        (TestStep::Schedule { days: 7 }, "PendingDeletion"),
        (import(0, None, None), "PendingDeletion"),
        (TestStep::Cancel, "PendingImport"),
        (import(0, None, None), "Enabled"),
        (TestStep::Decrypt(0), "Enabled"),
        (TestStep::Delete(None), "PendingImport"),
        (TestStep::Schedule { days: 7 }, "PendingDeletion"),
        (TestStep::AdvanceAllClocks { days: 7 }, "gone"),
    ];
    for (step, state) in script {
        let expected = model.apply(&step);
        assert_eq!(fixture.apply(&step), expected.map_err(str::to_owned), "{step:?}");
        assert_eq!(model.state(), state, "{step:?}");
        fixture.check(&model);
    }
}
