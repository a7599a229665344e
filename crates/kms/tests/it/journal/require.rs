//! Under the mode `require`, generated material protects nothing until it is saved.

use conclave_kms::journal::Reviver;
use conclave_kms::links::FollowUp;
use conclave_kms::{KeySpec, KeyUsage};
use conclave_proto::RefusalCause;

use super::*;
use crate::common::{caller, created, encrypt};
use crate::import_helpers::{AES, ImportParams, create_key};

#[track_caller]
fn assert_unsaved(result: CallResult, exception: &str) {
    let refusal = result.reply.unwrap_err();
    assert_eq!((refusal.name(), refusal.cause()), (exception, Some(RefusalCause::KeyUnsaved)));
    assert!(refusal.message().contains("conclave backup journal status"), "{refusal}");
}

pub(super) fn is_waiting(service: &mut Service, response: &mut Response) -> bool {
    assert!(response.awaits_journal(|| service.store.clone()));
    let store = service.store.clone();
    let progress = response.follow_journal(&mut service.ctx(&store, &Caller::node("node-1")));
    progress.unwrap() == FollowUp::Waiting
}

#[test]
fn a_new_key_is_creating_until_it_is_saved() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("require");
        let request = v1::CreateKeyRequest::default().try_into().unwrap();
        let first = created(service.call_as(&caller("ada", "once"), &request));
        assert_eq!((first.key_state.as_str(), first.enabled), ("Creating", false));
        let key = first.key_id.clone();
        assert_eq!(service.key_line(&key), "Creating v1");
        assert_unsaved(service.call("uma", encrypt(&key, b"x")), "KMSInvalidStateException");
        let pair = v1::CreateKeyRequest {
            key_spec: "ECC_NIST_P256".to_owned(),
            key_usage: "SIGN_VERIFY".to_owned(),
            ..Default::default()
        };
        let key_id = created(service.call("ada", pair)).key_id;
        let public = v1::GetPublicKeyRequest { key_id, ..Default::default() };
        assert_unsaved(service.call("uma", public.clone()), "KMSInvalidStateException");
        // An administrator's changes neither wait, nor end the wait.
        let disabled = service.call("ada", disable(&key)).reply.unwrap();
        let disabled = v1::DisableKeyResponse::try_from(disabled).unwrap().key.unwrap();
        assert_eq!(disabled.key_state, describe(&mut service, &key).key_state);
        let enabled = service.call("ada", enable(&key)).reply.unwrap();
        let enabled = v1::EnableKeyResponse::try_from(enabled).unwrap().key.unwrap();
        assert_eq!(enabled.key_state, "Creating");
        assert_eq!(service.key_line(&key), "Creating v1");

        let mut retry = service.call_as(&caller("ada", "once"), &request).reply.unwrap();
        assert!(is_waiting(&mut service, &mut retry));
        assert!(
            matches!(&retry, Response::CreateKey(it) if it.key_metadata.as_ref() == Some(&first))
        );
        service.save_keys();
        assert!(!is_waiting(&mut service, &mut retry));
        let last = v1::CreateKeyResponse::try_from(retry).unwrap().key_metadata.unwrap();
        assert_eq!((last.key_state.as_str(), last.enabled), ("Enabled", true));
        assert_eq!(service.version_in_use(&key), 1);
        service.call("uma", public).reply.unwrap();
    });
}

#[test]
fn a_rotation_is_pending_while_the_old_version_works() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("require");
        let key = service.key("");
        service.save_keys();
        let mut response = service.call("ada", rotate(&key)).reply.unwrap();
        assert!(is_waiting(&mut service, &mut response));
        assert_eq!(service.version_in_use(&key), 1);
        assert_unsaved(service.call("ada", rotate(&key)), "ConflictException");
        service.save_keys();
        assert!(!is_waiting(&mut service, &mut response));
        assert_eq!(
            v1::RotateKeyOnDemandResponse::try_from(response).unwrap().key.unwrap().versions,
            2
        );
        assert_eq!((service.version_in_use(&key), service.backlog()), (2, [0, 0]));

        let rotation = v1::EnableKeyRotationRequest { key_id: key.clone(), ..Default::default() };
        service.call("ada", rotation).reply.unwrap();
        for rotations in [1, 0] {
            service.now_ms += 366 * 86_400_000;
            assert_eq!(service.run_due_actions(service.now_ms).len(), rotations);
            assert_eq!(service.version_in_use(&key), 2);
        }
        service.save_keys();
        assert_eq!((service.version_in_use(&key), service.due().len()), (3, 1));
    });
}

#[test]
fn a_lower_mode_releases_the_keys_and_keeps_their_markers() {
    at_each_level(|level| {
        for mode in ["follow", "off"] {
            let mut service = Service::at_level(level).with_journal("require");
            let rotated = service.key("");
            service.save_keys();
            service.call("ada", rotate(&rotated)).reply.unwrap();
            let new_keys: Vec<_> = (0..30).map(|_| service.key("")).collect();
            assert!(Request::release_keys(&service.store).unwrap().is_none());

            let mut response = service.call("olga", set_mode(mode)).reply.unwrap();
            let late = Request::release_keys(&service.store).unwrap().unwrap();
            assert!(is_waiting(&mut service, &mut response));
            service.release_keys();
            assert!(!is_waiting(&mut service, &mut response));
            assert_eq!((service.version_in_use(&rotated), service.backlog()), (2, [31, 0]));

            service.call("olga", set_mode("require")).reply.unwrap();
            assert_eq!(service.as_node(&late).reply.unwrap_err(), Refusal::Conflict);
            assert!(new_keys.iter().all(|key| service.version_in_use(key) == 1));
        }
    });
}

#[test]
fn imported_material_never_waits_but_the_generated_version_of_a_transit_key_does() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("require");
        let key_id = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
        let params = ImportParams::new(&mut service, &key_id, AES);
        let backup = service.store.clone();
        service.call("ivy", params.request(&[1; 32])).reply.unwrap();
        assert_eq!((service.version_in_use(&key_id), service.backlog()), (1, one_unblocked(level)));

        service.store = backup.clone();
        let transit = v1::ImportTransitKeyRequest {
            key_id: key_id.clone(),
            import_token: params.parameters.import_token.clone(),
            cipher: "aes256-gcm96".to_owned(),
            versions: vec![v1::TransitVersion {
                version: 1,
                encrypted_key_material: params.wrap(&[1; 32]),
            }],
            ..Default::default()
        };
        let mut response = service.call("ivy", transit).reply.unwrap();
        assert!(is_waiting(&mut service, &mut response));
        assert_unsaved(service.call("uma", encrypt(&key_id, b"x")), "KMSInvalidStateException");
        let entries = service.save_keys();
        let ciphertext = service.encrypt(&key_id, b"x");

        assert_eq!(service.restore_key(&backup, &entries), "Extended +2 disabled");
        service.call("ada", enable(&key_id)).reply.unwrap();
        assert!(service.can_decrypt(&ciphertext));
        assert_eq!(describe(&mut service, &key_id).transit.unwrap().versions, 1);
    });
}

#[test]
fn a_managed_key_waits_and_comes_back_enabled() {
    at_each_level(|level| {
        const ALIAS: &str = "alias/aws/s3";
        let mut service = Service::at_level(level).with_journal("require");
        let register = |principal: &str| v1::RegisterServiceRequest {
            name: "s3".to_owned(),
            principal: principal.to_owned(),
        };
        let unregistered = service.store.clone();
        service.call("olga", register("uma")).reply.unwrap();
        let backup = service.store.clone();
        let mut first_use = service.call("uma", encrypt(ALIAS, b"x")).reply.unwrap();
        assert!(is_waiting(&mut service, &mut first_use));
        assert_unsaved(service.call("uma", encrypt(ALIAS, b"x")), "KMSInvalidStateException");
        let entries = service.save_keys();
        assert!(!is_waiting(&mut service, &mut first_use));
        let ciphertext = service.encrypt(ALIAS, b"x");

        // The restored version decrypts at once, and only the next version encrypts.
        assert_eq!(service.restore_key(&backup, &entries), "Created +1");
        assert!(service.can_decrypt(&ciphertext));
        assert_unsaved(service.call("uma", encrypt(ALIAS, b"x")), "KMSInvalidStateException");
        service.save_keys();
        assert_eq!(service.version_in_use(ALIAS), 2);

        let request = service.restore_requests(&entries).remove(0);
        let revival = request.revived_by(Some(Reviver::default()));
        assert!(revival.preview(&backup, &service.keyring, None).unwrap().unwrap().is_disabled);

        service.store = unregistered;
        service.call("olga", register("aud")).reply.unwrap();
        let of_other_principal = service.store.clone();
        let restored = service.restore_keys(&of_other_principal, &entries).remove(0).unwrap();
        assert_eq!(restored.taken_aliases, [ALIAS]);
    });
}
