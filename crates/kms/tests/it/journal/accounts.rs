//! A restored key stays in its account.

use conclave_audit::accounts::AccountView;
use conclave_audit::parameters::parameter;
use conclave_kms::journal::Reviver;

use super::*;
use crate::common::{create_alias, created, encrypt};

const PAY: &str = "222222222222";

/// Creates the account `pay`, in which `pay.kim` manages and uses keys.
fn create_account(service: &mut Service, id: &str) {
    let operators = vec!["pay.a".to_owned(), "pay.b".to_owned()];
    let request = v1::CreateAccountRequest {
        name: "pay".into(),
        id: id.into(),
        operators,
        keys_max: None,
        ..Default::default()
    };
    service.must("olga", request);
    add_user(service, "pay.a", "pay.kim");
}

fn add_user(service: &mut Service, operator: &str, name: &str) {
    let roles = vec!["key-administrator".to_owned(), "key-user".to_owned()];
    service.must(
        operator,
        v1::CreatePrincipalRequest { name: name.into(), roles, ..Default::default() },
    );
}

fn create_key(service: &mut Service) -> v1::KeyMetadata {
    let request = v1::CreateKeyRequest { alias: "alias/app".into(), ..Default::default() };
    created(service.call("pay.kim", request))
}

#[test]
fn a_missing_account_comes_back_empty_and_under_a_free_name() {
    at_each_level(|level| {
        for (name, is_name_taken) in [("pay", false), ("restored-222222222222", true)] {
            let mut service = Service::at_level(level).with_journal("follow");
            let first = service.key("alias/app");
            service.save_keys();
            let start = service.store.clone();
            if is_name_taken {
                create_account(&mut service, "333333333333");
            }
            let backup = std::mem::replace(&mut service.store, start);

            create_account(&mut service, PAY);
            let key = create_key(&mut service);
            let encrypted = service.call("pay.kim", encrypt(&key.arn, b"x")).reply.unwrap();
            let ciphertext = v1::EncryptResponse::try_from(encrypted).unwrap().ciphertext_blob;
            let entries = service.save_keys();
            assert_eq!(service.restore_key(&backup, &entries), "Created +1 disabled");

            assert_eq!(service.id_of("alias/app"), first);
            for outsider in ["ada", "pay.kim"] {
                assert!(service.call(outsider, enable(&key.arn)).reply.is_err(), "{outsider}");
            }
            let operator = format!("{name}.new");
            let user = format!("{name}.kim");
            let repair =
                v1::AddAccountOperatorRequest { name: name.into(), operator: operator.clone() };
            service.must("olga", repair);
            add_user(&mut service, &operator, &user);
            service.must(&user, enable(&key.arn));
            service.must(&user, decrypt(&ciphertext));
            service.must(&user, encrypt("alias/app", b"x"));
        }
    });
}

#[test]
fn a_backup_from_before_accounts_gets_the_key_once_the_recovery_has_raised_its_level() {
    let mut service = Service::before(Feature::Accounts).with_journal("require");
    let mut backup = service.store.clone();
    service.raise_to(KEYS_ONLY_LEVEL);
    create_account(&mut service, PAY);
    let key = create_key(&mut service);
    // The txn has room for the account and for all aliases.
    for number in 1..conclave_kms::ALIASES_MAX {
        service.must("pay.kim", create_alias(&format!("alias/{number}"), &key.key_id));
    }
    let rotation = v1::EnableKeyRotationRequest { key_id: key.key_id, ..Default::default() };
    service.must("pay.kim", rotation);
    let entries = service.save_keys();

    service.store = backup.clone();
    let request = service.restore_requests(&entries).remove(0);
    let preview = request.preview(&backup, &service.keyring, None).unwrap().unwrap();
    assert_eq!(preview.missing_account.as_deref(), Some(PAY));
    backup.write(vec![conclave_store::feature_level::raise_to(KEYS_ONLY_LEVEL)]);
    let restored = service.restore_keys(&backup, &entries).remove(0).unwrap();
    assert_eq!(restored, preview);
    let listed: v1::ListKeysResponse =
        service.call("ada", v1::ListKeysRequest::default()).response();
    assert!(listed.keys.is_empty());
}

#[test]
fn the_key_of_a_removed_account_is_skipped() {
    at_each_level(|level| {
        let mut service = Service::at_level(level).with_journal("follow");
        create_account(&mut service, PAY);
        let start = service.store.clone();
        for name in ["pay.kim", "pay.b", "pay.a"] {
            service.must("pay.a", v1::DeletePrincipalRequest { name: name.into() });
        }
        service.must("olga", v1::RemoveAccountRequest { name: "pay".into() });
        let backup = std::mem::replace(&mut service.store, start);
        create_key(&mut service);
        let entries = service.save_keys();
        let [result] = service.restore_keys(&backup, &entries).try_into().unwrap();
        assert!(result.unwrap_err().message().contains(PAY));
    });
}

#[test]
fn a_revival_is_in_the_log_of_its_account_unless_that_is_suspended() {
    let mut service = Service::new().with_journal("follow");
    create_account(&mut service, PAY);
    let backup = service.store.clone();
    create_key(&mut service);
    let entries = service.save_keys();
    let revive = |service: &mut Service| {
        let reviver = Reviver { principal: "olga".to_owned(), shares: "1,2".to_owned() };
        let request = service.restore_requests(&entries).remove(0).revived_by(Some(reviver));
        service.as_node(&request.into())
    };

    service.store = backup.clone();
    let entry = revive(&mut service).entry;
    let (account, name) = (PAY.to_owned(), "pay".to_owned());
    let view = AccountView { account, name, first_account: "0".repeat(12), since_ms: 0 };
    assert_eq!(parameter(&view.show(entry).unwrap(), "RevivedBy"), Some("olga"));

    service.store = backup;
    service.must("olga", crate::account_admin::suspend("pay"));
    assert!(revive(&mut service).reply.unwrap_err().message().contains("suspended"));
}
