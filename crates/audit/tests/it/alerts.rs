//! Each account sees only the alerts of its own statements.

use conclave_audit::accounts::AccountView;
use conclave_audit::alerts::{alert_parameter, alerts_of, foreign_alert};
use conclave_audit::parameters::CALLER_ACCOUNT;
use conclave_proto::audit::{AccessCheck, Entry, Outcome, Pair};

const CALLER: &str = "000000000002";
const OWNER: &str = "000000000003";

#[test]
fn a_re_encryption_between_two_accounts_shows_each_its_own_alerts() {
    let check = |account| AccessCheck {
        resource: format!("arn:aws:kms:eu:{account}:key/k"),
        ..Default::default()
    };
    let of_owner = foreign_alert(OWNER, "key-policy#Shared");
    // A comma in a Sid must not smuggle a name into the owner's view.
    let of_role = format!("role:app/p#A,{OWNER}/key-policy#Forged");
    let alert = alert_parameter([&of_role, "key-policy#Own", &of_owner]).unwrap();
    let entry = Entry {
        principal: "team.app".to_owned(),
        action: "ReEncrypt".to_owned(),
        outcome: Outcome::Success.into(),
        checks: vec![check(OWNER), check(CALLER)],
        parameters: vec![alert, Pair { name: CALLER_ACCOUNT.into(), value: CALLER.into() }],
        ..Default::default()
    };
    let seen_by = |account: &str| {
        let view = AccountView {
            account: account.into(),
            name: "team".into(),
            first_account: "000000000001".into(),
            since_ms: 0,
        };
        alerts_of(&view.show(entry.clone()).unwrap()).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(seen_by(OWNER), [of_owner]);
    assert_eq!(seen_by(CALLER), ["key-policy#Own".to_owned(), of_role.replace(',', " ")]);
}

#[test]
fn many_alerts_of_one_policy_crowd_out_no_others() {
    let of_keys: Vec<_> = (0..8).map(|number| format!("key-policy#A{number}")).collect();
    let foreign: Vec<_> = of_keys.iter().map(|name| foreign_alert(OWNER, name)).collect();
    let names = of_keys.iter().chain(&foreign).map(String::as_str).chain(["role:app/p#Night"]);
    let more = |start: &str| vec![format!("{start}key-policy#(more)")];
    let expected = [&foreign[..4], &more("000000000003/"), &of_keys[..4], &more("")].concat();
    assert_eq!(alert_parameter(names).unwrap().value, expected.join(",") + ",role:app/p#Night");
}
