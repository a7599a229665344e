//! What the commands say about the usual mistakes with accounts.

use serde_json::json;

use super::{OWNER_ID, Person, SERVICE, USER_ID, policy};

/// Both streams of a command that must succeed, as text for people.
#[track_caller]
fn read_text(person: &Person<'_>, line: &str) -> String {
    let output = person.sign_in(person.cluster.cli()).args(line.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{line}: {text}");
    text
}

pub(super) fn check_explanations(
    owner: &Person<'_>,
    user: &Person<'_>,
    service: &Person<'_>,
    key: &str,
) {
    let encrypt = |id: &str| format!("encrypt {key} --in plain --out {id}.enc --request-id {id}");
    user.fail(&encrypt("unshared"), "no role of the caller names the key's account");
    owner.fail("policy explain unshared", "once both accounts have named each other");

    read_text(service, &encrypt("allowed"));
    let [of_owner, of_user] = [owner, user].map(|it| read_text(it, "policy explain allowed"));
    for text in [&of_owner, &of_user] {
        assert!(text.contains("values are not shown") && !text.contains("(omitted)"), "{text}");
    }
    let roles = |text: &str| text.lines().find(|it| it.starts_with("roles:")).unwrap().to_owned();
    assert!(roles(&of_owner).ends_with("not shown across accounts"), "{of_owner}");
    assert!(roles(&of_user).ends_with("walnut-borrower"), "{of_user}");

    for name in [SERVICE, &format!("arn:aws:iam::{USER_ID}:user/{SERVICE}")] {
        let line = format!("policy simulate {key} --principal {name} --action Encrypt");
        owner.fail(&line, "cannot be simulated");
    }
}

pub(super) fn check_names(owner: &Person<'_>) {
    let granted =
        read_text(owner, &format!("grant create app --grantee {SERVICE} --operation Encrypt"));
    assert!(granted.contains("arn:aws:iam::ID:user/NAME"), "{granted}");

    owner.save("bare/a.toml", "[principals.svc]");
    owner.fail("apply -f bare --plan", "begin with 'quince.'");
    owner.save("unquoted/a.toml", "[principals.quince.svc]");
    owner.fail("apply -f unquoted --plan", "needs quotes");

    let user = |name: &str| format!("arn:aws:iam::{USER_ID}:user/{name}");
    let named = json!({ "AWS": [OWNER_ID, user("app"), user(SERVICE)] });
    let statement =
        json!({ "Effect": "Allow", "Principal": named, "Action": "kms:*", "Resource": "*" });
    owner.save("users.json", &policy(json!([statement])));
    let check = format!("policy check users.json --account {OWNER_ID} --account {USER_ID}");
    for line in [&check, "key policy put app --in users.json"] {
        let text = read_text(owner, line);
        assert!(text.contains("user/app matches nobody") && !text.contains(SERVICE), "{text}");
    }
}

/// What a reader cannot see is not called absent. `key` is the ARN of a key of `owner`.
pub(super) fn check_hidden_parts(admin: &Person<'_>, owner: &Person<'_>, key: &str) {
    for command in ["list", "usage"] {
        assert!(read_text(admin, &format!("audit {command} {key}")).contains("Encrypt"));
    }
    let describe = ["key", "describe", key];
    let refused = admin.sign_in(admin.cluster.cli()).args(describe).output().unwrap();
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(text.contains("does not exist\nThis covers your account"), "{text}");
    admin.fail(&format!("key describe {key}"), "This covers your account");
    assert!(read_text(admin, "audit status").contains("No shipping target"));
    assert!(read_text(owner, "audit status").contains("Only the first account"));
    assert_eq!(owner.succeed("audit status")["omits_targets"], true);
}

pub(super) fn check_refused_keys(owner: &Person<'_>) {
    owner.succeed("key create --alias mac --spec HMAC_256 --usage GENERATE_VERIFY_MAC");
    let refused =
        owner.sign_in(owner.cluster.cli()).args(["key", "rotate", "mac"]).output().unwrap();
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && text.contains("Only symmetric"), "{text}");

    owner.save("wrong.mac", &"x".repeat(32));
    let verify = "key verify-mac mac --algorithm HMAC_SHA_256 --in plain --signature wrong.mac";
    let refused = owner.sign_in(owner.cluster.cli()).args(verify.split(' ')).output().unwrap();
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && text.contains("does not match"), "{text}");

    let statement = json!({ "Effect": "Allow", "Principal": { "AWS": OWNER_ID }, "Action": "kms:PutKeyPolicy", "Resource": "*" });
    owner.save("blind.json", &policy(json!([statement])));
    owner.succeed("key policy put mac --in blind.json");
    owner.fail("key describe mac", "AccessDeniedException");
    owner.succeed("key policy put mac --in shared.json");
    owner.succeed("key describe mac");
}

pub(super) fn check_last_removal(admin: &Person<'_>) {
    admin.succeed("account create fig --keys-max 1 --operator fig.ada --operator fig.ben");
    admin.succeed("pki issue client fig.ada --dir pki --days 1");
    let ada = Person::new(admin.cluster, "fig.ada");
    ada.succeed("principal remove fig.ben");
    let text = read_text(&ada, "principal remove fig.ada");
    assert!(text.contains("is removed") && !text.contains("Not listed"), "{text}");
}
