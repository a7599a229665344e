//! Approve, remove, use: an approval works exactly if nobody has taken its right away since.

use std::collections::BTreeSet;

use conclave_crypto::SeededEntropy;
use conclave_kms::Request;
use conclave_kms::access::Settings;
use conclave_proto::{Feature, v1};
use conclave_seeds::Seeds;
use conclave_store::{Kind, MemoryStore, View};
use conclave_test_devices::PIN;
use serde_json::json;

use super::sequence::pick;
use crate::account_admin::{TEAM, add_empty_account, resume, suspend};
use crate::authorization::suspension;
use crate::certificates::set_roles;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{ACCOUNT, Service, create_alias, pairs, tags};
use crate::key_stores::{add_store, connect, disconnect, update_store};

const SEQUENCES: u64 = 6;
const STEPS: usize = 120;
/// Has every right, and needs no approval.
const BOSS: &str = "boss";
const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;

/// The cases of a domain at this level. Only the first needs a new action.
fn cases_at(level: u32) -> &'static [Case] {
    &CASES[usize::from(!Feature::SuspendedPrincipals.is_in(level))..]
}

/// A right, with a requester of its own.
struct Case {
    name: &'static str,
    give: fn(&str) -> Request,
    take: fn(&mut Search),
}

const CASES: [Case; 11] = [
    Case {
        name: "activity",
        give: |_| suspension::resume("ada").try_into().unwrap(),
        take: |it| it.service.must(BOSS, suspension::suspend("ada")),
    },
    Case {
        name: "use",
        give: |key| v1::EnableKeyRequest { key_id: key.into() }.try_into().unwrap(),
        take: |it| it.service.must(BOSS, v1::DisableKeyRequest { key_id: it.key.clone() }),
    },
    Case {
        name: "key-tags",
        give: |key| {
            v1::TagResourceRequest { key_id: key.into(), tags: tags(&[("a", "1")]) }
                .try_into()
                .unwrap()
        },
        take: |it| {
            let (key_id, tag_keys) = (it.key.clone(), vec!["a".to_owned()]);
            it.service.must(BOSS, v1::UntagResourceRequest { key_id, tag_keys });
        },
    },
    Case {
        name: "aliases",
        give: |key| create_alias("alias/a", key).try_into().unwrap(),
        take: |it| {
            it.service.must(BOSS, v1::DeleteAliasRequest { alias_name: "alias/a".into() });
        },
    },
    Case {
        name: "grants",
        give: |key| grant(key).try_into().unwrap(),
        take: |it| {
            let key_id = it.key.clone();
            it.service.must(BOSS, v1::EnableKeyRequest { key_id: key_id.clone() });
            let v1::CreateGrantResponse { grant_id, .. } =
                it.service.call(BOSS, grant(&key_id)).response();
            it.service
                .must(BOSS, v1::RevokeGrantRequest { key_id, grant_id, ..Default::default() });
        },
    },
    Case {
        name: "roles",
        give: |_| set_roles("uma", &["key-user"]).try_into().unwrap(),
        take: |it| it.service.must(BOSS, set_roles("uma", &[])),
    },
    Case {
        name: "tags",
        give: |_| tag_uma(&[("team", "a")]).try_into().unwrap(),
        take: |it| it.service.must(BOSS, tag_uma(&[])),
    },
    Case {
        name: "temporary",
        give: |_| request_role("in reserve").try_into().unwrap(),
        take: |it| {
            let id = approval_id(it.service.call("temporary", request_role("now")));
            it.service.sign_approval(&it.approver, &id);
            it.service.must("temporary", request_role("now"));
            it.end_role();
        },
    },
    Case {
        name: "policies",
        give: |_| attach().try_into().unwrap(),
        take: |it| {
            let detach = vec!["more".to_owned()];
            it.service.must(
                BOSS,
                v1::UpdateRoleRequest { name: "app".into(), detach, ..Default::default() },
            );
        },
    },
    Case {
        name: "credentials",
        give: |_| v1::EnrollMfaRequest { nonce: vec![1; 16] }.try_into().unwrap(),
        take: |it| {
            let (name, serial) = ("credentials".to_owned(), "abcd".to_owned());
            let request = v1::RevokeCertificateRequest {
                name,
                serial,
                allow_unseen: true,
                ..Default::default()
            };
            it.service.must(BOSS, request);
        },
    },
    Case {
        name: "accounts",
        give: |_| resume("team").try_into().unwrap(),
        take: |it| {
            it.service.must(BOSS, suspend("team"));
        },
    },
];

#[test]
fn one_person_gets_no_removed_right_back_with_an_earlier_approval() {
    let mut search = Search::new(Feature::LEVEL_MAX);
    let seeds = Seeds::from_env(0..SEQUENCES);
    for seed in seeds.iter() {
        search.run(seed);
        assert!(search.regained.is_empty(), "CONCLAVE_SEED={seed}: {:?}", search.regained);
    }
    assert!(!seeds.expects_coverage() || search.ended.len() == CASES.len(), "{:?}", search.ended);
}

#[test]
fn the_search_regains_rights_below_the_level_where_no_removal_is_counted() {
    let mut search = Search::new(Feature::Removals.level() - 1);
    for seed in 0..SEQUENCES {
        search.run(seed);
        assert_eq!(search.service.store.list(Kind::Removals, None, 1), []);
    }
    // An approval has always named the version of the role that it changes.
    let expected = cases_at(search.service.store.feature_level())
        .iter()
        .map(|case| case.name)
        .filter(|name| *name != "policies");
    assert_eq!(search.regained, expected.collect());
}

impl Search {
    /// Approves `request` of `requester`, runs `between`, and returns whether the approval still works.
    fn outlasts(
        requester: &str,
        request: fn(&str) -> Request,
        between: impl FnOnce(&mut Self),
    ) -> bool {
        let mut search = Self::new(Feature::LEVEL_MAX);
        search.service = add_store(search.service);
        search.service.must(BOSS, create_alias("alias/a", &search.key));
        let (caller, request) = (search.service.caller(requester), request(&search.key));
        let id = approval_id(search.service.call_as(&caller, &request));
        search.service.sign_approval(&search.approver, &id);
        between(&mut search);
        let listed: v1::ListApprovalsResponse =
            search.service.call(requester, v1::ListApprovalsRequest::default()).response();
        let caller = search.service.caller(requester);
        let result = search.service.call_as(&caller, &request);
        let is_allowed = result.reply.is_ok();
        assert_eq!(listed.requests.len(), usize::from(is_allowed));
        assert_eq!(result.entry.reason.contains("earlier approvals have ended"), !is_allowed);
        is_allowed
    }
}

#[test]
fn a_disconnection_or_a_new_pin_ends_the_approvals_to_connect_a_store() {
    let request = |_: &str| connect("main").try_into().unwrap();
    assert!(Search::outlasts("use", request, |_| {}));
    assert!(!Search::outlasts("use", request, |it| it.service.must(BOSS, disconnect("main"))));
    assert!(!Search::outlasts("use", request, |it| it.service.must(BOSS, update_store(PIN, ""))));
}

#[test]
fn a_new_tag_or_alias_ends_the_approvals_to_remove_one_because_a_deny_may_test_it() {
    let untag = |key: &str| {
        let request =
            v1::UntagResourceRequest { key_id: key.into(), tag_keys: vec!["frozen".into()] };
        request.try_into().unwrap()
    };
    let delete =
        |_: &str| v1::DeleteAliasRequest { alias_name: "alias/a".into() }.try_into().unwrap();
    assert!(Search::outlasts("key-tags", untag, |_| {}));
    assert!(!Search::outlasts("key-tags", untag, |it| {
        let (key_id, tags) = (it.key.clone(), tags(&[("frozen", "yes")]));
        it.service.must(BOSS, v1::TagResourceRequest { key_id, tags });
    }));
    assert!(Search::outlasts("aliases", delete, |_| {}));
    assert!(!Search::outlasts("aliases", delete, |it| {
        it.service.must(BOSS, v1::DeleteAliasRequest { alias_name: "alias/a".into() });
        it.service.must(BOSS, create_alias("alias/a", &it.key));
    }));
}

#[test]
fn disabling_a_disabled_key_ends_the_approvals_to_enable_it() {
    let mut search = Search::new(Feature::LEVEL_MAX);
    let Search { service, key, approver, .. } = &mut search;
    let disable = v1::DisableKeyRequest { key_id: key.clone() };
    let enable = v1::EnableKeyRequest { key_id: key.clone() };
    service.must(BOSS, disable.clone());
    let id = approval_id(service.call("use", enable.clone()));
    service.sign_approval(approver, &id);
    service.must(BOSS, disable);
    assert_eq!(approval_id(service.call("use", enable)), id);
}

#[test]
fn a_denial_blames_no_removal_for_approvals_that_have_expired() {
    let mut search = Search::new(Feature::LEVEL_MAX);
    let Search { service, key, approver, .. } = &mut search;
    let enable = v1::EnableKeyRequest { key_id: key.clone() };
    let id = approval_id(service.call("use", enable.clone()));
    service.sign_approval(approver, &id);
    service.now_ms += 2 * 86_400_000;
    let reason = service.call("use", enable).entry.reason;
    assert!(reason.contains("0 of 1") && !reason.contains("have ended"), "{reason}");
}

#[test]
fn only_the_grantee_retires_a_grant_without_ending_the_approvals_for_grants() {
    for (grantee, outlasts) in [("user/boss", true), ("role/all", true), ("user/uma", false)] {
        let retire = |it: &mut Search| {
            let request = v1::CreateGrantRequest {
                grantee_principal: format!("arn:aws:iam::{ACCOUNT}:{grantee}"),
                retiring_principal: format!("arn:aws:iam::{ACCOUNT}:user/{BOSS}"),
                ..grant(&it.key)
            };
            let v1::CreateGrantResponse { grant_token, .. } =
                it.service.call(BOSS, request).response();
            it.service.must(BOSS, v1::RetireGrantRequest { grant_token, ..Default::default() });
        };
        let give = |key: &str| grant(key).try_into().unwrap();
        assert_eq!(Search::outlasts("grants", give, retire), outlasts, "{grantee}");
    }
}

#[test]
fn an_ended_request_takes_no_approval_and_makes_room_for_the_next_request() {
    let mut search = Search::new(Feature::LEVEL_MAX);
    let Search { service, key, approver, .. } = &mut search;
    let enable = || v1::EnableKeyRequest { key_id: key.clone() };
    let id = approval_id(service.call("use", enable()));
    let approve = approver.sign(&service.show_approval("amy", &id).unwrap());
    service.must(BOSS, v1::DisableKeyRequest { key_id: key.clone() });
    let refusal = service.call_with(&approver.certificate, approve).entry.reason;
    assert!(refusal.contains("must ask again"), "{refusal}");
    approval_id(service.call("use", grant(key)));
    assert_eq!(service.store.list(Kind::Approval, None, 2).len(), 1);
}

struct Search {
    service: Service,
    start: MemoryStore,
    key: String,
    approver: Signer,
    /// The cases in which an approval from before a removal has worked, and those in which it has not.
    regained: BTreeSet<&'static str>,
    ended: BTreeSet<&'static str>,
}

#[derive(Clone, Copy, PartialEq)]
enum Approval {
    None,
    Fresh,
    BeforeRemoval,
}

impl Search {
    fn new(level: u32) -> Self {
        let mut service = Service::of_domain_at_level("eu", 1, level);
        let key = service.key("");
        add_empty_account(&mut service, "team", TEAM);
        let mut giving = Vec::from_iter(
            cases_at(level).iter().map(|case| (case.give)(&key).action().policy_name()),
        );
        giving.extend(
            ["kms:UntagResource", "kms:DeleteAlias", "kms:ConnectCustomKeyStore"]
                .map(str::to_owned),
        );
        let guarded = json!({ "Statement": {
            "Effect": "Deny", "Action": giving, "Resource": "*",
            "Condition": { "NumericLessThan": { "conclave:Approvals": 1 } },
        } });
        for (name, text) in [("all", POLICY), ("app", POLICY), ("guarded", &guarded.to_string())] {
            let policies = pairs(&[("first", text)]);
            service.must(
                "olga",
                v1::CreateRoleRequest { name: name.into(), policies, ..Default::default() },
            );
        }
        service.add_principal(BOSS, &["all"]);
        service.add_principal("amy", &[]);
        CASES.iter().for_each(|case| service.add_principal(case.name, &["all", "guarded"]));
        let read: v1::GetAccessSettingsResponse =
            service.call("olga", v1::GetAccessSettingsRequest {}).response();
        let settings = v1::AccessSettings {
            version: read.settings.unwrap().version,
            approvers: vec!["amy".into()],
            approval_threshold: 1,
            ..Settings::default().info().clone()
        };
        service.must("olga", v1::PutAccessSettingsRequest { settings: Some(settings) });
        let (start, approver) = (service.store.clone(), Signer::new("amy"));
        Self { service, start, key, approver, regained: BTreeSet::new(), ended: BTreeSet::new() }
    }

    fn run(&mut self, seed: u64) {
        self.service.store = self.start.clone();
        let mut random = SeededEntropy::from_number(seed);
        let mut approvals = [Approval::None; CASES.len()];
        for _ in 0..STEPS {
            let cases = cases_at(self.start.feature_level());
            let position = pick(&mut random, cases.len());
            let (case, approval) = (&cases[position], &mut approvals[position]);
            if pick(&mut random, 3) == 0 {
                // Only a right that is there can be removed.
                let boss = self.service.caller(BOSS);
                self.service.call_as(&boss, &(case.give)(&self.key));
                (case.take)(self);
                if *approval == Approval::Fresh {
                    *approval = Approval::BeforeRemoval;
                }
                continue;
            }
            let caller = self.service.caller(case.name);
            let result = self.service.call_as(&caller, &(case.give)(&self.key));
            let is_denied = result.reply.as_ref().is_err_and(|it| it.approval_id().is_some());
            match (*approval, is_denied) {
                (Approval::BeforeRemoval, false) => _ = self.regained.insert(case.name),
                (Approval::BeforeRemoval, true) => _ = self.ended.insert(case.name),
                // The removal of another right must not end an approval.
                (Approval::Fresh, true) => panic!("CONCLAVE_SEED={seed}: {} is void", case.name),
                (Approval::None, false) => assert!(result.reply.is_err(), "{}", case.name),
                _ => {}
            }
            if is_denied {
                self.service.sign_approval(&self.approver, &approval_id(result));
                *approval = Approval::Fresh;
            } else if result.reply.is_ok() {
                *approval = Approval::None;
                if case.name == "temporary" {
                    self.end_role();
                }
            }
        }
    }

    fn end_role(&mut self) {
        let (principal, role) = ("temporary".to_owned(), "auditor".to_owned());
        self.service.must(BOSS, v1::EndRoleRequest { principal, role });
    }
}

fn grant(key: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: format!("arn:aws:iam::{ACCOUNT}:user/uma"),
        operations: vec!["Decrypt".to_owned()],
        ..Default::default()
    }
}

fn tag_uma(tags: &[(&str, &str)]) -> v1::SetPrincipalTagsRequest {
    v1::SetPrincipalTagsRequest { name: "uma".into(), tags: pairs(tags) }
}

fn request_role(reason: &str) -> v1::RequestRoleRequest {
    v1::RequestRoleRequest { role: "auditor".into(), duration_seconds: 60, reason: reason.into() }
}

fn attach() -> v1::UpdateRoleRequest {
    let attach = pairs(&[("more", POLICY)]);
    v1::UpdateRoleRequest { name: "app".into(), attach, ..Default::default() }
}
