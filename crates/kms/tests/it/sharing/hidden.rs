//! A foreign key that is not shared looks like a key that does not exist.

use conclave_proto::{Feature, audit};

use super::affected::show;
use super::*;

/// The refusal and the audit entry of each way to name the key. Where an entry names the key's true
/// account, the result has the entry as the caller's account sees it.
fn probe(
    service: &mut Service,
    user: &str,
    account: &str,
    key: &TeamKey,
    ciphertext: &[u8],
    grant_token: &str,
) -> Vec<(Refusal, audit::Entry)> {
    let alias = format!("arn:aws:kms:eu:{}:alias/app", key.account);
    let arn = || key.arn.clone();
    let requests: Vec<Result<Request, _>> = vec![
        encrypt(&key.arn, b"x").try_into(),
        encrypt(&key.id, b"x").try_into(),
        encrypt(&alias, b"x").try_into(),
        decrypt(ciphertext).try_into(),
        v1::DecryptRequest { key_id: alias.clone(), ..decrypt(ciphertext) }.try_into(),
        v1::DescribeKeyRequest { key_id: arn(), ..Default::default() }.try_into(),
        v1::ListGrantsRequest { key_id: arn(), ..Default::default() }.try_into(),
        v1::ListAliasesRequest { key_id: key.id.clone(), ..Default::default() }.try_into(),
        v1::GetKeyTombstoneRequest { key_id: key.id.clone() }.try_into(),
        v1::EnableKeyRequest { key_id: arn() }.try_into(),
        v1::RetireGrantRequest { grant_token: grant_token.into(), ..Default::default() }.try_into(),
        Request::xks_describe(&key.id, Default::default()),
    ];
    let caller = crate::common::caller(user, "probe");
    let decide = |request: Result<Request, _>| {
        let plan = service.decide(&caller, &request.unwrap());
        let mut entry = service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
        if Feature::TrueKeyAccounts.is_in(service.store.state().feature_level()) {
            entry = match account {
                // The first account's auditors see the whole domain.
                ACCOUNT => audit::Entry::default(),
                _ => show(account, &entry).unwrap(),
            };
        }
        (plan.reply.unwrap_err(), entry)
    };
    requests.into_iter().map(decide).collect()
}

#[test]
fn nothing_that_one_side_does_alone_shows_in_a_refusal_or_its_entry() {
    for (owner, operator, user, account) in [
        ("pay.ada", "shop.olga", "shop.app", SHOP),
        ("pay.ada", "olga", "app", ACCOUNT),
        ("ada", "shop.olga", "shop.app", SHOP),
    ] {
        let levels = [Feature::LEVEL_MAX, Feature::TrueKeyAccounts.level() - 1];
        for (level, is_named_by_caller) in
            levels.into_iter().flat_map(|it| [(it, true), (it, false)])
        {
            let mut service = add_teams(Service::at_level(level));
            let named = keys_of(if owner == "ada" { ACCOUNT } else { PAY });
            let resources = if is_named_by_caller { vec!["*", &named] } else { vec!["*"] };
            let_app_use(&mut service, operator, &resources);
            let without_key = service.store.clone();

            let key = TeamKey::create(&mut service, owner);
            let ciphertext = key.ciphertext(&mut service);
            let admitted = if is_named_by_caller { "*" } else { account };
            key.put_policy(&mut service, &[allow(admitted)]);
            let grantee = if is_named_by_caller { "uma".into() } else { iam(account, "root") };
            let grant: v1::CreateGrantResponse =
                fetch(&mut service, owner, key.grant(&grantee, &["Decrypt", "RetireGrant"]));
            let look = |service: &mut Service| {
                probe(service, user, account, &key, &ciphertext, &grant.grant_token)
            };

            let enabled = look(&mut service);
            let key_id = key.id.clone();
            let pending_window_in_days = Some(7);
            service.must(owner, v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days });
            assert_eq!(look(&mut service), enabled);
            assert_eq!(service.run_due_actions(u64::MAX).len(), 2);
            assert_eq!(look(&mut service), enabled);
            service.store = without_key;
            assert_eq!(look(&mut service), enabled);
        }
    }
}

#[test]
fn the_first_account_gets_the_refusals_of_a_domain_without_accounts() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let ciphertext = key.ciphertext(&mut service);
    assert_eq!(key.encrypt(&mut service, "uma"), NOT_FOUND);
    assert_eq!(outcome(service.call("uma", decrypt(&ciphertext))), "InvalidCiphertextException");
    assert_eq!(key.encrypt(&mut service, "shop.uma"), DENIED);
    assert_eq!(outcome(service.call("shop.uma", decrypt(&ciphertext))), DENIED);
}

#[test]
fn the_use_of_an_own_key_guards_only_the_callers_account_in_addition() {
    let guards = |mut service: Service, administrator, user| {
        let key = TeamKey::create(&mut service, administrator);
        let caller = service.caller(user);
        let plan = service.decide(&caller, &encrypt(&key.id, b"x").try_into().unwrap());
        assert!(plan.reply.is_ok());
        plan.body.guards.keys().map(RecordId::kind).collect::<Vec<_>>()
    };
    let alone = guards(Service::new(), "ada", "uma");
    assert_eq!(guards(teams(), "ada", "uma"), alone);
    let mut of_team = guards(teams(), "pay.ada", "pay.uma");
    of_team.remove(of_team.iter().position(|kind| *kind == Kind::Account).unwrap());
    assert_eq!(of_team, alone);
}

#[test]
fn a_denial_says_whether_the_callers_own_roles_name_the_account() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let mut deny = |resource: &str| {
        let_app_use(&mut service, "shop.olga", &[resource]);
        let caller = service.caller("shop.app");
        let plan = service.decide(&caller, &encrypt(&key.arn, b"x").try_into().unwrap());
        let entry = service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
        [plan.reply.unwrap_err().message(), entry.checks[0].explanation.clone()]
    };
    for text in deny("*") {
        assert!(text.contains("role of the caller names the key's account"), "{text}");
    }
    for text in deny(&keys_of(PAY)) {
        assert!(text.contains("its account does not share it"), "{text}");
    }
}
