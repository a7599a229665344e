//! A replay shows who still needs an old version of a key.

use conclave_analysis::access::Replay;
use conclave_proto::audit::{AccessCheck, Entry};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use crate::common::{create_key, create_role, event, finish_key, must, policy, read_model};

/// Replays a use of a key by `alice`, against a new Deny of the versions below 2.
fn replay(action: &str, checked: &str, parameters: &[(&str, &str)]) -> Value {
    let domain = TestDomain::default();
    let anything = json!({ "Effect": "Allow", "Action": "kms:*", "Resource": "*" });
    create_role(&domain, "app", policy(anything));
    let roles = vec!["app".to_owned()];
    let alice = v1::CreatePrincipalRequest { name: "alice".into(), roles, ..Default::default() };
    must(&domain, "operator", alice);
    let metadata = create_key(&domain, Default::default());
    let arn = metadata.arn.clone();
    let allow = json!({ "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" });
    let deny = json!({
        "Effect": "Deny", "Principal": "*", "Action": "kms:*", "Resource": "*",
        "Condition": { "NumericLessThan": { "conclave:KeyVersion": 2 } },
    });
    let [current, planned] = [json!([allow]), json!([allow, deny])].map(|statements| {
        let mut model = read_model(&domain);
        model.keys.insert(arn.clone(), finish_key(&domain, metadata.clone(), policy(statements)));
        model
    });
    let check = AccessCheck { action: checked.into(), resource: arn.clone(), ..Default::default() };
    let mut replay = Replay::new(current, planned);
    replay.decide(0, Entry { checks: vec![check], ..event(0, action, &[&arn], parameters) });
    replay.finish().to_json()
}

#[test]
fn a_replay_finds_the_uses_of_a_retired_version_and_the_entries_without_a_version() {
    let rsa = ("EncryptionAlgorithm", "RSAES_OAEP_SHA_256");
    for (action, checked, parameter, broken, is_unknown) in [
        ("Decrypt", "kms:Decrypt", Some(("KeyVersion", "1")), 1, false),
        ("Decrypt", "kms:Decrypt", Some(("KeyVersion", "2")), 0, false),
        ("Decrypt", "kms:Decrypt", None, 0, true),
        ("Decrypt", "kms:Decrypt", Some(rsa), 0, false),
        ("ReEncrypt", "kms:ReEncryptFrom", Some(("SourceKeyVersion", "1")), 1, false),
        ("ReEncrypt", "kms:ReEncryptFrom", None, 0, true),
        ("Encrypt", "kms:Encrypt", Some(("KeyVersion", "1")), 0, false),
        ("GetStoredKey", "kms:Decrypt", Some(("KeyVersion", "1")), 0, false),
    ] {
        let report = replay(action, checked, parameter.as_slice());
        assert_eq!(report["broken"], broken, "{action} {parameter:?}: {report}");
        let warnings = report["warnings"].to_string();
        let is_named = warnings.contains("alice") && warnings.contains("lack the key version");
        assert_eq!(is_named, is_unknown, "{action} {parameter:?}: {report}");
    }
}
