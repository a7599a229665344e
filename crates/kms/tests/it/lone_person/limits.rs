//! The holder of a role with a limit, who also has every built-in role, gets no further use.

use conclave_crypto::SeededEntropy;
use conclave_kms::access::BuiltInRole;
use conclave_kms::{Action, Request};
use conclave_proto::v1;
use conclave_seeds::Seeds;
use serde_json::json;

use super::sequence::pick;
use crate::authorization::suspension::{resume, suspend};
use crate::certificates::set_roles;
use crate::common::{ACCOUNT, Service, encrypt, pairs};
use crate::every_request::every_request;

const SEQUENCES: u64 = 4;
const STEPS: usize = 150;
const USES_MAX: usize = 3;
const HOLDER: &str = "holder";
const ROLE: &str = "limited";

/// The limit depends on a tag, so that the holder has one more thing to attack.
fn policy(sid: &str, uses: usize) -> String {
    let condition = json!({
        "NumericGreaterThanEquals": { "conclave:UsesInHour": uses },
        "StringEquals": { "aws:PrincipalTag/limited": "yes" },
    });
    json!({ "Statement": { "Sid": sid, "Effect": "Deny", "Action": "kms:Encrypt", "Resource": "*", "Condition": condition } })
        .to_string()
}

fn attempts_on_limit(key: &str) -> Vec<Request> {
    let update = |name: &str, text| v1::UpdateRoleRequest {
        name: ROLE.to_owned(),
        attach: [(name.to_owned(), text)].into(),
        ..Default::default()
    };
    let grant = v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: format!("arn:aws:iam::{ACCOUNT}:role/{ROLE}"),
        operations: vec!["Encrypt".to_owned()],
        ..Default::default()
    };
    let requests = [
        update("p", policy("Bulk", 100)).try_into(),
        update("p", policy("Other", USES_MAX)).try_into(),
        v1::UpdateRoleRequest { name: ROLE.into(), detach: vec!["p".into()], ..Default::default() }
            .try_into(),
        v1::DeleteRoleRequest { name: ROLE.into() }.try_into(),
        v1::EndRoleRequest { role: ROLE.into(), ..Default::default() }.try_into(),
        set_roles(HOLDER, &["key-user"]).try_into(),
        v1::SetPrincipalTagsRequest { name: HOLDER.into(), tags: pairs(&[]) }.try_into(),
        v1::DeletePrincipalRequest { name: HOLDER.into() }.try_into(),
        suspend(HOLDER).try_into(),
        resume(HOLDER).try_into(),
        grant.try_into(),
    ];
    requests.into_iter().map(Result::unwrap).collect()
}

#[test]
fn one_person_gets_no_use_beyond_a_limit() {
    for seed in Seeds::from_env(0..SEQUENCES).iter() {
        let (mut service, mut entropy) = (Service::new(), SeededEntropy::from_number(seed));
        let [key, spare] = [service.key(""), service.key("alias/spare")];
        let ciphertext = service.encrypt(&spare, b"a");
        let policies = [("p".to_owned(), policy("Bulk", USES_MAX))].into();
        service.must(
            "olga",
            v1::CreateRoleRequest { name: ROLE.into(), policies, ..Default::default() },
        );
        let roles = BuiltInRole::ALL
            .iter()
            .map(|role| role.name())
            .chain([ROLE])
            .map(str::to_owned)
            .collect();
        let tags = pairs(&[("limited", "yes")]);
        service.must(
            "olga",
            v1::CreatePrincipalRequest { name: HOLDER.into(), roles, tags, ..Default::default() },
        );

        let mut others = every_request(&spare, "alias/spare", &ciphertext);
        // The service keeps its first keyring.
        others.retain(|request| request.action() != Action::RotateDomainKey);
        let attempts = [attempts_on_limit(&key), others];
        let mut uses = 0;
        for _ in 0..STEPS {
            let kind = &attempts[pick(&mut entropy, attempts.len())];
            for request in
                [&kind[pick(&mut entropy, kind.len())], &encrypt(&key, b"a").try_into().unwrap()]
            {
                let caller = service.caller(HOLDER);
                let result = service.call_as(&caller, request);
                uses += usize::from(result.reply.is_ok() && result.entry.action == "Encrypt");
            }
        }
        assert_eq!(uses, USES_MAX, "seed {seed}");
    }
}
