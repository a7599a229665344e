//! What RestoreKey does with each state of the backup.

use conclave_audit::aliases::AliasHistory;
use conclave_kms::{ALIASES_MAX, KeySpec, KeyUsage};
use conclave_seal::membership::Placement;

use super::*;
use crate::common::{caller, create_alias, created, tags};
use crate::import_helpers::{AES, ImportParams, create_key, send};

const POLICY: &str =
    r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}}"#;

fn policy_of(service: &mut Service, key: &str) -> String {
    let request = v1::GetKeyPolicyRequest { key_id: key.to_owned(), ..Default::default() };
    send::<v1::GetKeyPolicyResponse>(service, "ada", request).unwrap().policy
}

#[test]
fn an_existing_key_gains_only_versions_and_then_rotates() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let key = service.key("");
        service.call("ada", disable(&key)).reply.unwrap();
        let backup = service.store.clone();
        let policy = policy_of(&mut service, &key);
        let key_id = key.clone();
        let put =
            v1::PutKeyPolicyRequest { key_id, policy: POLICY.to_owned(), ..Default::default() };
        service.call("ada", put).reply.unwrap();
        service.call("ada", create_alias("alias/late", &key)).reply.unwrap();
        service.call("ada", enable(&key)).reply.unwrap();
        let mut entries = Vec::new();
        let ciphertexts = [(); 2].map(|()| {
            service.call("ada", rotate(&key)).reply.unwrap();
            entries.extend(service.save_keys());
            service.encrypt(&key, b"x")
        });

        assert_eq!(service.restore_key(&backup, &entries), "Extended +2");
        assert_eq!(service.key_line(&key), "Disabled v4");
        assert_eq!(policy_of(&mut service, &key), policy);
        assert!(describe(&mut service, &key).aliases.is_empty());
        service.call("ada", enable(&key)).reply.unwrap();
        assert!(ciphertexts.iter().all(|ciphertext| service.can_decrypt(ciphertext)));
        assert_eq!((service.version_in_use(&key), service.backlog()), (4, one_unblocked(level)));

        // A node repeats all requests after a crash.
        let restored = service.store.clone();
        assert_eq!(service.restore_key(&restored, &entries), "Unchanged +0");
        let record = record_of(Kind::Key, &key);
        assert_eq!(service.store.digest(&record), restored.digest(&record));
    });
}

#[test]
fn a_missing_key_comes_back_disabled_with_its_policy_and_its_free_aliases() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let old = service.key("alias/0");
        service.save_keys();
        let backup = service.store.clone();
        service
            .call("ada", v1::DeleteAliasRequest { alias_name: "alias/0".to_owned() })
            .reply
            .unwrap();
        // The largest key: each part is at its limit.
        let policy = format!("{POLICY:32768}");
        let tag = |n| v1::Tag { tag_key: format!("{n:0128}"), tag_value: "v".repeat(256) };
        let request = v1::CreateKeyRequest {
            policy: policy.clone(),
            description: "d".repeat(8192),
            tags: (0..50).map(tag).collect(),
            alias: "alias/0".to_owned(),
            ..Default::default()
        };
        let key = created(service.call("ada", request)).key_id;
        for number in 1..ALIASES_MAX {
            service.call("ada", create_alias(&format!("alias/{number:0250}"), &key)).reply.unwrap();
        }
        let rotation = v1::EnableKeyRotationRequest { key_id: key.clone(), ..Default::default() };
        service.call("ada", rotation).reply.unwrap();
        let ciphertext = service.encrypt(&key, b"x");
        let entries = service.save_keys();

        service.store = backup.clone();
        service.keys_max = 1;
        let request = service.restore_requests(&entries).remove(0);
        assert!(request.change_times_ms().contains(&service.now_ms));
        let CallResult { reply: Ok(Response::RestoredKey(restored)), entry } =
            service.as_node(&request.into())
        else {
            panic!("not restored");
        };
        assert_eq!(restore_line(&restored), "Created +1 disabled");
        assert_eq!(restored.taken_aliases, ["alias/0"]);
        assert_eq!(service.id_of("alias/0"), old);
        assert_eq!(policy_of(&mut service, &key), policy);
        let found = describe(&mut service, &key);
        assert_eq!([found.aliases.len(), found.tags.len()], [49, 50]);
        let mut history = AliasHistory::default();
        history.add(&entry).unwrap();
        assert_eq!(history.aliases_of(&key), found.aliases);
        assert!(!service.can_decrypt(&ciphertext));
        service.call("ada", enable(&key)).reply.unwrap();
        assert!(service.can_decrypt(&ciphertext));
        assert_eq!((service.version_in_use(&key), service.due().len()), (2, 1));
    });
}

#[test]
fn a_destroyed_key_stays_destroyed() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let key_id = service.key("");
        let entries = service.save_keys();
        let deletion = v1::ScheduleKeyDeletionRequest {
            key_id: key_id.clone(),
            pending_window_in_days: Some(7),
        };
        service.call("ada", deletion).reply.unwrap();
        service.now_ms += 7 * 86_400_000;
        service.run_due_actions(service.now_ms);
        let backup = service.store.clone();
        assert_eq!(service.restore_key(&backup, &entries), "Destroyed +0");
        assert!(service.stored_key(&key_id).is_none());
    });
}

#[test]
fn the_versions_of_two_histories_decrypt_under_one_number() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let key = service.key("");
        let backup = service.store.clone();
        let mut entries = Vec::new();
        let ciphertexts = [(); 2].map(|()| {
            service.store = backup.clone();
            service.call("ada", rotate(&key)).reply.unwrap();
            entries.extend(service.save_keys());
            service.encrypt(&key, b"x")
        });
        let of_second_history = service.store.clone();
        for (backup, line) in [(backup, "Extended +2"), (of_second_history, "Extended +1")] {
            assert_eq!(service.restore_key(&backup, &entries), line);
            assert!(ciphertexts.iter().all(|ciphertext| service.can_decrypt(ciphertext)));
            assert_eq!(service.version_in_use(&key), 3);
        }
    });
}

/// A retry with the same request id creates a key with the same id in each history.
#[test]
fn a_second_key_pair_under_one_id_is_named() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let empty = service.store.clone();
        let request = v1::CreateKeyRequest {
            key_spec: "ECC_NIST_P256".to_owned(),
            key_usage: "SIGN_VERIFY".to_owned(),
            ..Default::default()
        };
        let request = || request.clone().try_into().unwrap();
        service.call_as(&caller("ada", "once"), &request()).reply.unwrap();
        let entries = service.save_keys();
        service.store = empty;
        service.call_as(&caller("ada", "once"), &request()).reply.unwrap();
        let backup = service.store.clone();
        assert_eq!(service.restore_key(&backup, &entries), "Unchanged +0 unfit");
    });
}

#[test]
fn imported_material_returns_without_enabling_a_key_or_replacing_its_version() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
        let params = ImportParams::new(&mut service, &key, AES);
        let before_import = service.store.clone();
        service.call("ivy", params.request(&[1; 32])).reply.unwrap();
        let before_rotation = service.store.clone();
        let import_type = "NEW_KEY_MATERIAL".to_owned();
        let second = v1::ImportKeyMaterialRequest { import_type, ..params.request(&[2; 32]) };
        service.call("ivy", second).reply.unwrap();
        service.call("ada", rotate(&key)).reply.unwrap();
        let ciphertext = service.encrypt(&key, b"x");
        let entries = service.save_keys();
        let delete =
            v1::DeleteImportedKeyMaterialRequest { key_id: key.clone(), ..Default::default() };
        service.call("ada", delete).reply.unwrap();
        let before_second_import = service.store.clone();

        let mut returns = vec![(before_import, "Extended +2 disabled")];
        if is_continuous(&before_second_import) {
            // The replay has reached the deletion, and a salvage undoes no change.
            assert_eq!(service.restore_key(&before_second_import, &entries), "Unchanged +0");
            assert!(!service.can_decrypt(&ciphertext));
        } else {
            returns.push((before_second_import, "Extended +1 disabled"));
        }
        for (backup, line) in returns {
            assert_eq!(service.restore_key(&backup, &entries), line);
            assert_eq!(service.key_line(&key), "Disabled v2");
            service.call("ada", enable(&key)).reply.unwrap();
            assert!(service.can_decrypt(&ciphertext));
            assert_eq!(service.version_in_use(&key), 2);
        }
        assert_eq!(service.restore_key(&before_rotation, &entries), "Extended +1 undone");
        assert!(service.can_decrypt(&ciphertext));
        assert_eq!(service.version_in_use(&key), 1);
        let include_key_material = "ALL_KEY_MATERIAL".to_owned();
        let list = v1::ListKeyRotationsRequest {
            key_id: key.clone(),
            include_key_material,
            ..Default::default()
        };
        let listed: v1::ListKeyRotationsResponse = send(&mut service, "ada", list).unwrap();
        let states: Vec<_> = listed.rotations.iter().map(|it| it.key_material_state()).collect();
        assert_eq!(states, ["CURRENT", "NON_CURRENT"]);
        service.call("ivy", params.request(&[2; 32])).reply.unwrap();
        assert_eq!(service.version_in_use(&key), 2);
    });
}

#[test]
fn a_residency_rule_of_the_backup_keeps_a_key_out() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        let placement = record::Placement { regions: vec!["fra".to_owned()], ..Default::default() };
        service.store.write(vec![Placement::parse(&placement).unwrap().to_write()]);
        let without_rule = service.store.clone();
        let request = v1::CreateKeyRequest { tags: tags(&[("data", "us")]), ..Default::default() };
        let key = created(service.call("ada", request)).key_id;
        let entries = service.save_keys();

        service.store = without_rule;
        let rules = vec![record::ResidencyRule {
            name: "us-only".to_owned(),
            regions: vec!["iad".to_owned()],
            tag_key: "data".to_owned(),
            tag_value: "us".to_owned(),
            keep_out: true,
            ..Default::default()
        }];
        let residency = Some(record::Residency { version: 0, rules });
        service
            .call("olga", v1::PutResidencyRulesRequest { residency, approvals: Vec::new() })
            .reply
            .unwrap();
        let backup = service.store.clone();
        let refusal = service.restore_keys(&backup, &entries).remove(0).unwrap_err();
        assert!(refusal.message().contains("us-only"), "{refusal}");
        assert!(service.stored_key(&key).is_none());
        let request = service.restore_requests(&entries).remove(0);
        assert!(
            request.preview(&backup, &service.keyring, Some(&["iad".to_owned()])).unwrap().is_ok()
        );
    });
}
