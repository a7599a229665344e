//! ListKeys with details: a page has exactly what the single operations would return.

use conclave_audit::parameters::parameter;
use conclave_kms::access::default_key_policy;
use conclave_kms::{Decision, Response, decide};
use prost::Message;

use super::*;
use crate::common::created;

const OPERATIONS: [&str; 6] = [
    "DescribeKey",
    "GetKeyLastUsage",
    "GetKeyPolicy",
    "ListGrants",
    "GetKeyRotationStatus",
    "ListKeyRotations",
];

fn with_details() -> v1::ListKeysRequest {
    v1::ListKeysRequest { limit: Some(1_000), details: strings(&OPERATIONS), ..Default::default() }
}

fn grant_to_describe(key: &str, grantee: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: grantee.to_owned(),
        operations: strings(&["DescribeKey"]),
        ..Default::default()
    }
}

impl Service {
    fn read_unless_refused<T: TryFrom<Response>>(
        &mut self,
        principal: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> Option<T> {
        T::try_from(self.call(principal, request).reply.ok()?).ok()
    }

    /// Checks a page against the single operations, and returns the ARNs of its keys.
    pub(crate) fn compare_page_with_single_calls(&mut self, name: &str) -> Vec<String> {
        let page: v1::ListKeysResponse = self.call(name, with_details()).response();
        assert_eq!(page.keys.len(), page.details.len());
        let mut policies = Vec::new();
        for (key, details) in page.keys.iter().zip(page.details) {
            let id = || key.key_id.clone();
            let request = v1::DescribeKeyRequest { key_id: id(), ..Default::default() };
            let single: Option<v1::DescribeKeyResponse> = self.read_unless_refused(name, request);
            assert_eq!(details.key_metadata, single.and_then(|it| it.key_metadata), "{name}");

            let request = v1::GetKeyPolicyRequest { key_id: id(), ..Default::default() };
            let single: Option<v1::GetKeyPolicyResponse> = self.read_unless_refused(name, request);
            let policy = details.policy_index.map(|at| page.policies[at as usize].clone());
            assert_eq!(policy, single.map(|it| it.policy), "{name}");
            policies.extend(policy);

            let request = v1::ListGrantsRequest { key_id: id(), ..Default::default() };
            let single: Option<v1::ListGrantsResponse> = self.read_unless_refused(name, request);
            assert_eq!(details.grants.map(|it| it.grants), single.map(|it| it.grants), "{name}");

            let request = v1::ListKeyRotationsRequest { key_id: id(), ..Default::default() };
            let single: Option<v1::ListKeyRotationsResponse> =
                self.read_unless_refused(name, request);
            let last_ms =
                single.map(|it| it.rotations.last().map_or(0, |it| it.rotation_date_ms()));
            assert_eq!(details.last_rotation_ms, last_ms, "{name}");

            let request = v1::GetKeyRotationStatusRequest { key_id: id() };
            assert_eq!(details.rotation_status, self.read_unless_refused(name, request), "{name}");
            let request = v1::GetKeyLastUsageRequest { key_id: id() };
            assert_eq!(details.last_usage, self.read_unless_refused(name, request), "{name}");
        }
        assert!(page.policies.iter().all(|text| policies.contains(text)), "{name}");
        page.keys.into_iter().map(|key| key.key_arn).collect()
    }
}

#[test]
fn a_page_shows_exactly_what_the_single_operations_allow() {
    let mut service = Service::new();
    let list = json!({ "Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*" });
    let has_alias = json!({ "ForAnyValue:StringEquals": { "kms:ResourceAliases": "alias/plain" } });
    let reads = OPERATIONS.map(|name| format!("kms:{name}"));
    let some =
        json!({ "Effect": "Allow", "Action": reads, "Resource": "*", "Condition": has_alias });
    service.add_holder("lister", json!([list]));
    service.add_holder("by-alias", json!([list, some]));
    service.key("alias/plain");
    service.key("alias/other");
    for name in OPERATIONS {
        let alias = format!("alias/{name}");
        service.key(&alias);
        let key = service.id_of(&alias);
        let is_auditor = json!({ "StringEquals": { "aws:username": "aud" } });
        service.must("ada", key_policy(&key, "Deny", &format!("kms:{name}"), is_auditor));
        service.must("ada", grant_to_describe(&key, "lister"));
        service.encrypt(&key, b"x");
        service.must("ada", v1::RotateKeyOnDemandRequest { key_id: key });
    }
    for name in ["ada", "aud", "uma", "lister", "by-alias"] {
        assert_eq!(service.compare_page_with_single_calls(name).len(), 8);
    }

    let entry = service.call("aud", with_details()).entry;
    assert_eq!(parameter(&entry, "Details"), Some(OPERATIONS.join(",").as_str()));
    assert_eq!(parameter(&entry, "Result.KeyCount"), Some("8"));
    for name in OPERATIONS {
        assert_eq!(parameter(&entry, &format!("Result.Withheld.{name}")), Some("1"), "{name}");
    }
    let unknown = v1::ListKeysRequest { details: strings(&["Decrypt"]), ..Default::default() };
    assert_eq!(Request::try_from(unknown).unwrap_err().name(), "ValidationException");
}

#[test]
fn large_policies_shorten_a_page_and_many_grants_are_cut() {
    let mut service = Service::new();
    service.create_many(45);
    let all: v1::ListKeysResponse = service.call("aud", with_details()).response();
    assert_eq!(all.policies.len(), 1);
    for (number, key) in all.keys.iter().enumerate() {
        let policy = all.policies[0].clone() + &" ".repeat(30_000 + number);
        let key_id = key.key_id.clone();
        service.must("ada", v1::PutKeyPolicyRequest { key_id, policy, ..Default::default() });
    }
    for _ in 0..21 {
        service.must("ada", grant_to_describe(&all.keys[0].key_id, "uma"));
    }
    let first: v1::ListKeysResponse = service.call("aud", with_details()).response();
    assert!(first.truncated && first.encoded_len() < 1_100_000);
    assert!(first.details[0].grants.as_ref().unwrap().truncated);
    let request = v1::ListKeysRequest { marker: first.next_marker.unwrap(), ..with_details() };
    let second: v1::ListKeysResponse = service.call("aud", request).response();
    assert_eq!([first.keys, second.keys].concat(), all.keys);
}

#[test]
fn a_page_under_way_does_not_outlive_a_right() {
    let mut service = Service::new();
    service.create_many(120);
    let list = json!({ "Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*" });
    service.add_holder("lister", json!([list]));
    service.add_principal("viewer", &["auditor"]);
    let caller = service.caller("viewer");
    let request = with_details().try_into().unwrap();
    let store = service.store.clone();
    let first_turn = decide(&mut service.ctx(&store, &caller), &request).unwrap();
    assert!(matches!(first_turn, Decision::Continue));

    let roles = strings(&["lister"]);
    service.must("olga", v1::SetPrincipalRolesRequest { name: "viewer".to_owned(), roles });
    let page: v1::ListKeysResponse = service.call_as(&caller, &request).response();
    assert_eq!(page.details, vec![v1::KeyDetails::default(); 120]);
    assert!(page.policies.is_empty());
}

#[test]
fn a_role_from_operators_shows_only_the_policy_of_a_locked_key() {
    let mut service = Service::new();
    let key = service.key("");
    let lock = key_policy(&key, "Deny", "*", json!({ "Null": { "aws:username": false } }));
    service
        .must("ada", v1::PutKeyPolicyRequest { bypass_policy_lockout_safety_check: true, ..lock });
    let (role, until_ms) = ("key-administrator".to_owned(), service.now_ms + 60_000);
    let lent = Request::role_from_operators(role, "repair".into(), until_ms, "1".into()).unwrap();
    let caller = service.caller("olga");
    service.call_as(&caller, &lent).reply.unwrap();

    let page: v1::ListKeysResponse = service.call("olga", with_details()).response();
    assert_eq!(page.details, [v1::KeyDetails { policy_index: Some(0), ..Default::default() }]);
    service.compare_page_with_single_calls("olga");
}

/// Whether a page needs several turns for keys that only grants let a caller with many roles describe.
fn takes_several_turns(keys: usize, grants_per_key: usize, policy_padding: usize) -> bool {
    let mut service = Service::new();
    let list = json!({ "Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*" });
    let roles = ["a", "b", "c", "d", "e", "f"];
    for role in roles {
        service.add_holder(role, json!([list]));
    }
    service.add_principal("viewer", &roles);
    let policy = default_key_policy(&service.domain) + &" ".repeat(policy_padding);
    for _ in 0..keys {
        let request = v1::CreateKeyRequest { policy: policy.clone(), ..Default::default() };
        let key = created(service.call("ada", request)).key_id;
        for _ in 0..grants_per_key {
            service.must("ada", grant_to_describe(&key, "viewer"));
        }
    }
    let request = v1::ListKeysRequest { details: strings(&["DescribeKey"]), ..with_details() };
    // This call also fills the catalog, which takes turns of its own.
    let page: v1::ListKeysResponse = service.call("viewer", request.clone()).response();
    assert_eq!(page.details.iter().filter(|it| it.key_metadata.is_some()).count(), keys);

    let (store, caller) = (service.store.clone(), service.caller("viewer"));
    let turn = decide(&mut service.ctx(&store, &caller), &request.try_into().unwrap()).unwrap();
    matches!(turn, Decision::Continue)
}

#[test]
fn a_small_page_takes_one_turn() {
    assert!(!takes_several_turns(7, 1, 0));
}

/// A turn holds a serving thread.
#[test]
fn the_search_for_grants_counts_towards_the_end_of_a_turn() {
    assert!(takes_several_turns(50, 2, 0));
}

#[test]
fn large_policies_of_keys_with_grants_count_towards_the_end_of_a_turn() {
    assert!(takes_several_turns(7, 1, 20_000));
}
