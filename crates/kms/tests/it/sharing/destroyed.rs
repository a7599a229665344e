//! Only a key's own account learns from a decryption that the key was destroyed.

use conclave_kms::erasure::Survey;

use super::*;
use crate::erasure::{run_round, sweep_and_erase};

const DESTROYED: &str = "was destroyed on 2023-11-21T22:13:20Z";
const INVALID: &str = "InvalidCiphertextException";

/// Destroys a new key of `administrator`, and returns it with a ciphertext.
fn destroy_new_key(service: &mut Service, administrator: &'static str) -> (TeamKey, Vec<u8>) {
    let key = TeamKey::create(service, administrator);
    let ciphertext = key.ciphertext(service);
    let deletion =
        v1::ScheduleKeyDeletionRequest { key_id: key.id.clone(), pending_window_in_days: Some(7) };
    service.must(administrator, deletion);
    service.now_ms += 7 * conclave_input::time::DAY_MS;
    service.run_due_actions(service.now_ms);
    (key, ciphertext)
}

/// The refusals of Decrypt, of Decrypt with the key's ARN, and of ReEncrypt.
fn refusals(service: &mut Service, user: &str, key: &TeamKey, ciphertext: &[u8]) -> [Refusal; 3] {
    let destination = service.call(&user.replace("uma", "ada"), v1::CreateKeyRequest::default());
    let re_encrypt = v1::ReEncryptRequest {
        ciphertext_blob: ciphertext.to_vec(),
        destination_key_id: created(destination).key_id,
        ..Default::default()
    };
    let named = v1::DecryptRequest { key_id: key.arn.clone(), ..decrypt(ciphertext) };
    let results = [
        service.call(user, decrypt(ciphertext)),
        service.call(user, named),
        service.call(user, re_encrypt),
    ];
    results.map(|result| result.reply.unwrap_err())
}

#[test]
fn only_the_own_account_learns_of_a_destruction_and_the_exceptions_stay() {
    for (administrator, owner) in [("ada", "uma"), ("pay.ada", "pay.uma")] {
        let mut service = teams();
        let without_key = service.store.clone();
        let (key, ciphertext) = destroy_new_key(&mut service, administrator);
        let with_tombstone = service.store.clone();
        for user in ["uma", "pay.uma", "shop.uma"] {
            service.store = without_key.clone();
            let unknown = refusals(&mut service, user, &key, &ciphertext);
            service.store = with_tombstone.clone();
            let destroyed = refusals(&mut service, user, &key, &ciphertext);
            let expected = match user {
                "uma" => [INVALID, NOT_FOUND, INVALID],
                _ => [DENIED; 3],
            };
            assert_eq!(unknown.each_ref().map(Refusal::name), expected, "{user}");
            assert_eq!(destroyed.each_ref().map(Refusal::name), expected, "{user}");
            for (destroyed, unknown) in destroyed.iter().zip(&unknown) {
                // Each denial ends with its own request id.
                let text = |it: &Refusal| it.message().split("explain").next().unwrap().to_owned();
                if user == owner {
                    assert!(text(destroyed).contains(DESTROYED), "{destroyed:?}");
                } else {
                    assert_eq!(text(destroyed), text(unknown));
                    assert_eq!(destroyed.cause(), unknown.cause());
                }
            }
        }
    }
}

#[test]
fn a_principal_who_may_not_decrypt_learns_of_no_destruction() {
    for (administrator, auditor) in [("ada", "aud"), ("pay.ada", "pay.aud")] {
        let mut service = teams();
        let (_, ciphertext) = destroy_new_key(&mut service, administrator);
        let refusal = service.call(auditor, decrypt(&ciphertext)).reply.unwrap_err();
        assert_eq!(refusal.name(), DENIED);
        assert!(!refusal.message().contains("destroyed"), "{refusal:?}");
    }
}

#[test]
fn a_refusal_that_names_a_destruction_guards_the_tombstone() {
    for (administrator, user) in [("ada", "uma"), ("pay.ada", "pay.uma")] {
        let mut service = teams();
        let (_, ciphertext) = destroy_new_key(&mut service, administrator);
        let caller = service.caller(user);
        let plan = service.decide(&caller, &decrypt(&ciphertext).try_into().unwrap());
        assert!(plan.body.guards.keys().any(|record| record.kind() == Kind::Tombstone));
    }
}

#[test]
fn a_further_account_learns_only_the_kind_of_an_obstacle() {
    let mut service = teams();
    let keys = ["ada", "pay.ada"].map(|it| (it, destroy_new_key(&mut service, it).0.id));
    let survey = Survey::doubt(record::ObstacleKind::OldFiles, "/data/before-promotion-7");
    run_round(&mut service, &survey);
    let [first, further] = keys.map(|(administrator, key_id)| {
        let reply = service.call(administrator, v1::GetKeyTombstoneRequest { key_id }).reply;
        v1::GetKeyTombstoneResponse::try_from(reply.unwrap()).unwrap()
    });
    for (response, has_details) in [(first, true), (further, false)] {
        assert_eq!(Vec::from_iter(response.obstacles.iter().map(|it| &it.kind)), ["old-files"]);
        let text = format!("{response:?}");
        assert_eq!(["node-1", "before-promotion"].map(|it| text.contains(it)), [has_details; 2]);
    }
}

#[test]
fn only_the_first_account_learns_which_members_have_not_swept() {
    let mut service = teams();
    for (administrator, expected) in [("ada", vec!["node-1"]), ("pay.ada", Vec::new())] {
        let key_id = destroy_new_key(&mut service, administrator).0.id;
        let reply = service.call(administrator, v1::GetKeyTombstoneRequest { key_id }).reply;
        let response = v1::GetKeyTombstoneResponse::try_from(reply.unwrap()).unwrap();
        assert_eq!(response.unswept_members, expected);
    }
}

#[test]
fn the_entry_of_an_erasure_names_the_key_in_its_own_account() {
    let mut service = teams();
    let (key, _) = destroy_new_key(&mut service, "pay.ada");
    assert_eq!(sweep_and_erase(&mut service, &key.id).entry.resources, [key.arn]);
}
