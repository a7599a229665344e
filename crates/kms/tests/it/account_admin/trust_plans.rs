//! One approval covers the steps of a plan, each once, and only in the planned state.

use conclave_store::Kind;
use serde_json::json;

use super::trust_terms::{add, approve, assert_needs, policy, widen, with_people};
use super::*;
use crate::authorization::identity::{distrust, remove_issuer};
use crate::certificates::set_mark;
use crate::common::approvals::approval_id;
use crate::common::{created, pairs};

const WAITS: &str = "needs a second person";

fn with_terms() -> Service {
    let mut service = with_people();
    service.set_trust_terms("two-person", &[], "pod:").reply.unwrap();
    service
}

/// Trusts `pod:a`, widens the role, and trusts `pod:b`.
fn plan() -> v1::RequestTrustPlanRequest {
    let before = pairs(&[("first", &policy("kms:Encrypt"))]);
    let after = pairs(&[("first", &policy("kms:Encrypt")), ("more", &policy("kms:Decrypt"))]);
    let steps = [(true, before, "pod:a"), (false, after.clone(), "pod:a"), (true, after, "pod:b")];
    let steps = steps.map(|(adds_trust, policies, subject)| v1::PlannedStep {
        adds_trust,
        role: "app".into(),
        policies,
        trusts: vec![trust(subject)],
    });
    v1::RequestTrustPlanRequest { steps: steps.into() }
}

fn begun() -> Service {
    let mut service = with_terms();
    approve(&mut service, "team.ben", plan());
    assert!(service.call("team.olga", plan()).entry.approval.is_some());
    service
}

#[test]
fn an_interrupted_plan_goes_on_without_a_second_approval() {
    let mut service = begun();
    let step = service.call("team.olga", add("pod:a"));
    // A verifier would reject signatures of another action.
    assert!(
        step.reply.is_ok()
            && step.entry.approval.is_none()
            && parameter(&step.entry, "Plan").is_some()
    );
    service.must("team.olga", v1::RequestTrustPlanRequest { steps: plan().steps.split_off(1) });
    service.must("team.olga", widen("kms:Decrypt"));
    service.must("team.olga", add("pod:b"));
    let open: v1::ListApprovalsResponse =
        service.call("team.olga", v1::ListApprovalsRequest::default()).response();
    assert_eq!(open.requests, []);
}

#[test]
fn a_step_works_once() {
    let mut service = begun();
    assert_exclusive(&mut service, [(); 2].map(|()| call_of("team.olga", add("pod:a"))));
    service.must("team.olga", add("pod:a"));
    service.must("team.ben", distrust("pod:a"));
    assert_needs(service.call("team.olga", add("pod:a")), WAITS);
    assert_needs(service.call("team.olga", plan()), WAITS);
    assert_needs(service.call("team.olga", add("pod:a")), WAITS);
}

#[test]
fn only_a_plan_that_has_begun_outlasts_a_removal_and_only_its_requesters() {
    let longer = v1::TrustInfo { duration_seconds_max: 7_200, ..trust("pod:a") };
    let mut plan = plan();
    plan.steps.truncate(1);
    plan.steps[0].trusts = vec![longer.clone()];
    let step = v1::AddTrustRequest { trust: Some(longer), ..add("pod:a") };
    for (has_begun, remover) in
        [false, true].into_iter().flat_map(|it| [(it, "team.olga"), (it, "team.ben")])
    {
        let mut service = with_terms();
        approve(&mut service, "team.ben", add("pod:a"));
        service.must("team.olga", add("pod:a"));
        approve(&mut service, "team.ben", plan.clone());
        if has_begun {
            service.must("team.olga", plan.clone());
        }
        service.must(remover, distrust("pod:a"));
        if !has_begun || remover == "team.ben" {
            assert_needs(service.call("team.olga", plan.clone()), WAITS);
            assert_needs(service.call("team.olga", step.clone()), WAITS);
            approve(&mut service, "team.ben", plan.clone());
        }
        service.must("team.olga", plan.clone());
        service.must("team.olga", step.clone());
    }
}

#[test]
fn a_step_that_a_lagging_node_has_decided_before_a_removal_conflicts() {
    let mut service = begun();
    approve(&mut service, "team.ben", add("pod:c"));
    service.must("team.olga", add("pod:c"));
    let caller = service.caller("team.olga");
    let early = service.decide(&caller, &add("pod:a").try_into().unwrap());
    assert!(early.reply.is_ok() && early.body.guards.keys().any(|it| it.kind() == Kind::Removals));
    service.must("team.ben", distrust("pod:c"));
    assert!(matches!(service.store.commit(early.body, service.now_ms), Outcome::Conflict { .. }));
    assert_needs(service.call("team.olga", add("pod:a")), WAITS);
}

#[test]
fn a_mark_does_not_return_with_an_approval_from_before_its_removal() {
    let mut service = with_terms();
    approve(&mut service, "team.ben", set_mark("team.uma", true));
    service.must("team.olga", set_mark("team.uma", true));
    approve(&mut service, "team.ben", set_mark("team.uma", true));
    service.must("team.ben", set_mark("team.uma", false));
    assert_needs(service.call("team.olga", set_mark("team.uma", true)), WAITS);
}

#[test]
fn a_step_fits_only_its_requester_and_the_planned_state() {
    let mut service = begun();
    let longer = v1::TrustInfo { duration_seconds_max: 43_199, ..trust("pod:a") };
    for request in
        [add("pod:*"), add("pod:b"), v1::AddTrustRequest { trust: Some(longer), ..add("pod:a") }]
    {
        assert_needs(service.call("team.olga", request), WAITS);
    }
    assert_needs(service.call("team.ben", add("pod:a")), WAITS);
    service.must("team.olga", add("pod:a"));
    assert_needs(service.call("team.olga", widen("*")), WAITS);
    approve(&mut service, "team.ben", add("pod:c"));
    service.must("team.olga", add("pod:c"));
    assert_needs(service.call("team.olga", widen("kms:Decrypt")), WAITS);
}

#[test]
fn a_plan_ends_with_what_it_rests_on() {
    let changes: [fn(&mut Service); 5] = [
        |service| drop(service.call("team.olga", widen("*")).reply.unwrap()),
        |service| drop(service.call("team.olga", set_mark("team.ben", false)).reply.unwrap()),
        |service| drop(service.call("olga", set_approvers(&["aud"])).reply.unwrap()),
        |service| service.now_ms += 86_400_000,
        |service| {
            service.must("olga", remove_issuer());
            service.set_trust_terms("two-person", &[], "").reply.unwrap();
        },
    ];
    for change in changes {
        let mut service = begun();
        change(&mut service);
        assert_needs(service.call("team.olga", add("pod:a")), WAITS);
    }
}

#[test]
fn the_second_person_sees_the_subjects_the_rights_and_the_grants_of_each_role() {
    let mut service = with_terms();
    assert_needs(service.call("team.olga", plan_of("app", "job:a")), "beyond its issuer's terms");
    let key_id = created(service.call("team.ada", v1::CreateKeyRequest::default())).key_id;
    let grantee_principal = format!("arn:aws:iam::{TEAM}:role/new");
    service.must(
        "team.ada",
        v1::CreateGrantRequest {
            key_id,
            grantee_principal,
            operations: strings(&["Decrypt"]),
            ..Default::default()
        },
    );
    let steps = [plan().steps, plan_of("new", "pod:new").steps].concat();
    let id = approval_id(service.call("team.olga", v1::RequestTrustPlanRequest { steps }));
    let shown: v1::ListApprovalsResponse = service
        .call(
            "team.ben",
            v1::ListApprovalsRequest { id, with_name_uses: true, ..Default::default() },
        )
        .response();
    assert!(
        ["pod:a", "pod:b", "pod:new", "kms:Decrypt"]
            .iter()
            .all(|it| shown.requests[0].documents[0].contains(it))
    );
    assert!(shown.name_uses.unwrap().uses[0].place.ends_with(", for new"));
}

#[test]
fn the_largest_plan_fits_into_an_approval_and_an_audit_entry() {
    let mut service = with_terms();
    let steps = (0..64).flat_map(|it| plan_of(&format!("{it:064}"), "pod:a").steps).collect();
    let request = v1::RequestTrustPlanRequest { steps };
    assert_eq!(outcome(service.call("team.uma", request.clone())), DENIED);
    approve(&mut service, "team.ben", request.clone());
    service.must("team.olga", request);
}

/// One person may add trusts, but the approver aud must agree, and has agreed to the plan.
fn begun_with_approver() -> Service {
    let mut service = with_people();
    service.must("olga", set_approvers(&["aud"]));
    service.set_trust_terms("one-person", &[], "pod:").reply.unwrap();
    approve(&mut service, "aud", plan());
    service.must("team.olga", plan());
    service
}

#[test]
fn a_plan_without_a_second_person_works_until_the_terms_demand_one() {
    let mut service = begun_with_approver();
    service.must("team.olga", add("pod:a"));
    service.set_trust_terms("two-person", &[], "pod:").reply.unwrap();
    assert_needs(
        service.call("team.olga", widen("kms:Decrypt")),
        "has 0 of 1 approvals, and needs a second person",
    );
}

#[test]
fn the_approvals_of_a_plan_count_for_no_other_kind_of_request() {
    let mut service = begun_with_approver();
    let request = v1::RequestRoleRequest {
        role: "key-user".into(),
        duration_seconds: 60,
        reason: "why".into(),
    };
    assert_needs(service.call("team.olga", request), "has 0 of 1 approvals");
}

#[test]
fn a_single_approved_trust_begins_no_plan() {
    let mut service = with_terms();
    approve(&mut service, "team.ben", add("pod:a"));
    let added = service.call("team.olga", add("pod:a"));
    assert!(added.reply.is_ok() && added.entry.approval.is_some());
    assert_eq!(parameter(&added.entry, "Plan"), None);
    let open: v1::ListApprovalsResponse =
        service.call("team.olga", v1::ListApprovalsRequest::default()).response();
    assert_eq!(open.requests, []);
}

#[test]
fn the_documents_of_a_plan_have_at_most_36_kib() {
    let mut service = with_terms();
    // The policies of one role cannot reach the limit.
    let padded = |bytes: usize| {
        let steps = [("one", 18_000), ("two", bytes)].map(|(role, bytes)| {
            let statement = json!({ "Sid": "a".repeat(bytes), "Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*" });
            let policies = pairs(&[("p", &json!({ "Statement": statement }).to_string())]);
            v1::PlannedStep { policies, ..plan_of(role, "pod:a").steps.remove(0) }
        });
        v1::RequestTrustPlanRequest { steps: steps.into() }
    };
    let shown_bytes = |service: &mut Service, request: v1::RequestTrustPlanRequest| {
        let id = approval_id(service.call("team.olga", request));
        service.show_approval("team.ben", &id).unwrap().documents.concat().len()
    };
    let room = 36_864 - (shown_bytes(&mut service, padded(1)) - 1);
    assert_eq!(shown_bytes(&mut service, padded(room)), 36_864);
    let refusal = service.call("team.olga", padded(room + 1)).reply.unwrap_err();
    assert!(refusal.message().contains("too long for one approval"), "{refusal}");
    assert_eq!(refusal.approval_id(), None);
}
