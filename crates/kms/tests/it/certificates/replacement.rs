//! A token for an existing name gives a principal a new certificate without the offline root, and
//! ends all its other credentials.

use std::time::Duration;

use conclave_crypto::totp;
use conclave_kms::certificates::find_principal_refusal;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::credentials::decode_totp_secret;

impl Service {
    /// A token of olga, which ada has approved.
    fn approved_token(&mut self, request: v1::CreateEnrolmentTokenRequest) -> Arc<Identity> {
        let olga = client("olga");
        let id = approval_id(self.call_with(&olga, request.clone()));
        self.sign_approval(&Signer::new("ada"), &id);
        identity(
            &self
                .call_with(&olga, request)
                .response::<v1::CreateEnrolmentTokenResponse>()
                .chain_pem,
        )
    }

    fn enrol(&mut self, token: &Arc<Identity>) -> Arc<Identity> {
        let enrolled: v1::EnrolClientResponse = self.call_with(token, enrolment()).response();
        identity(&enrolled.chain_pem)
    }

    pub(super) fn replace(&mut self, name: &str) -> Arc<Identity> {
        let token = self.approved_token(replacement_request(name));
        self.enrol(&token)
    }

    fn principal_info(&mut self, name: &str) -> v1::PrincipalInfo {
        let listed: v1::ListPrincipalsResponse =
            self.call("olga", v1::ListPrincipalsRequest::default()).response();
        listed.principals.into_iter().find(|it| it.name == name).unwrap()
    }

    /// The answer for calls without a transaction.
    fn refuses_status(&mut self, certificate: &Identity) -> bool {
        let store = self.store.clone();
        let node = Caller::node("node-1");
        find_principal_refusal(&mut self.ctx(&store, &node), certificate).unwrap().is_some()
    }
}

#[test]
fn the_use_ends_every_other_certificate_and_access_key_of_the_name() {
    let mut service = with_ca();
    let seen = service.seen("uma");
    let renewed = service.renew(&seen);
    let never_seen = client("uma");
    let access_key = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
    service.call_with(&renewed, access_key).reply.unwrap();

    let token = service.approved_token(replacement_request("uma"));
    assert!(service.listed(&token).token.unwrap().replaces);
    assert!(service.works(&renewed), "an unused token stops nobody");
    let conflicts = service.decide_early(&renewed, renewal());
    let enrolled = service.call_with(&token, enrolment());
    assert_eq!(parameter(&enrolled.entry, "Replaces"), "true");
    assert!(!parameter(&enrolled.entry, "DeletedAccessKeys").is_empty());
    let new = identity(&enrolled.response::<v1::EnrolClientResponse>().chain_pem);

    assert!(conflicts(&mut service), "a renewal does not slip through");
    for old in [&seen, &renewed, &never_seen] {
        assert_denied(service.present(old), "is revoked");
        assert_denied(service.call_with(old, renewal()), "is revoked");
        assert!(service.refuses_status(old));
    }
    for old in [&seen, &renewed] {
        assert_eq!(service.listed(old).state, "revoked");
    }
    let principal = service.principal_info("uma");
    assert_eq!(principal.access_keys, []);
    assert_eq!(principal.roles, ["key-user"]);
    assert_eq!(principal.enrolment.unwrap().approvers[0].principal, "ada");
    let successor = service.renew(&new);
    for good in [&new, &successor] {
        assert!(service.works(good) && !service.refuses_status(good));
        assert_eq!(service.listed(good).state, "valid");
    }
}

#[test]
fn a_later_certificate_of_the_root_works_and_renews_until_the_next_replacement() {
    let mut service = with_ca();
    let first = service.replace("uma");
    service.now_ms += 10 * 60_000;
    let now = std::time::UNIX_EPOCH + Duration::from_millis(service.now_ms);
    let issued = ROOT.issue_client(&"uma".parse().unwrap(), 365, now).unwrap();
    let later = identity(&issued.certificate_pem);
    let renewed = service.renew(&later);
    assert!(service.works(&renewed) && service.works(&first));

    let second = service.replace("uma");
    for old in [&first, &later, &renewed] {
        assert_denied(service.present(old), "is revoked");
    }
    assert!(service.works(&second));
}

#[test]
fn it_needs_a_second_person_under_every_rule() {
    for rule in ["", "one-person", "two-person"] {
        let mut service = with_ca();
        service.choose_enrolment(rule).reply.unwrap();
        let alone = service.call_with(&client("olga"), replacement_request("uma"));
        assert_denied(alone, "needs a second person");

        let token = service.approved_token(replacement_request("uma"));
        service.must("olga", set_roles("ada", &["auditor"]));
        assert_denied(service.call_with(&token, enrolment()), "second person no longer counts");
    }
}

#[test]
fn it_never_serves_a_removed_name_an_operator_or_an_approver() {
    type Obstacle = fn(&mut Service);
    let changes: [(Obstacle, &str); 4] = [
        (|it| it.must("olga", v1::DeletePrincipalRequest { name: "uma".into() }), "was removed"),
        (|it| it.must("olga", set_roles("uma", &["key-user", "operator"])), "is an operator"),
        (|it| it.must("olga", set_approvers(&["uma", "ada"], 1)), "is an approver"),
        (|it| it.must("olga", set_roles("uma", &["auditor"])), "roles differ"),
    ];
    for (change, cause) in changes {
        let mut service = with_ca();
        let token = service.approved_token(replacement_request("uma"));
        change(&mut service);
        assert_denied(service.call_with(&client("olga"), replacement_request("uma")), cause);
        let listed = service.listed(&token);
        let state = if cause == "is an approver" { "suspended-token" } else { "ended-token" };
        assert_eq!(listed.state, state);
        assert_denied(service.call_with(&token, enrolment()), &listed.token.unwrap().cause);
    }
    let unknown = with_ca().call_with(&client("olga"), replacement_request("nobody"));
    assert_denied(unknown, "Nobody is asked");
}

#[test]
fn it_ends_the_other_tokens_of_the_name() {
    let mut service = with_ca();
    let first = new_token(&mut service, &client("olga"), "shop");
    let request = enrolment();
    service.call_with(&first, request.clone()).reply.unwrap();
    let [used, other] = [(); 2].map(|()| service.approved_token(replacement_request("shop")));

    let of_used = enrolment();
    service.call_with(&used, of_used.clone()).reply.unwrap();
    assert_denied(service.call_with(&first, request), "used already");
    assert_denied(service.call_with(&other, enrolment()), "another token has replaced");
    assert_denied(service.call_with(&used, enrolment()), "used already");
    let repeated: v1::EnrolClientResponse = service.call_with(&used, of_used).response();
    assert!(service.works(&identity(&repeated.chain_pem)), "a lost response burns nothing");
}

#[test]
fn it_ends_the_consents_of_the_earlier_holder() {
    let mut service = with_ca();
    service.add_principal("kim", &["key-administrator"]);
    service.choose_enrolment("two-person").reply.unwrap();
    let olga = client("olga");
    let id = approval_id(service.call_with(&olga, token_request("shop")));
    service.sign_approval(&Signer::new("kim"), &id);
    let approved_by_kim = new_token(&mut service, &olga, "shop");

    let roles = vec!["key-administrator".to_owned()];
    let token = service
        .approved_token(v1::CreateEnrolmentTokenRequest { roles, ..replacement_request("kim") });
    service.enrol(&token);
    let refused = service.call_with(&approved_by_kim, enrolment());
    assert_denied(refused, "second person no longer counts");
}

#[test]
fn the_second_factor_stays() {
    let mut service = with_ca();
    let old = client("uma");
    let enrol = || v1::EnrollMfaRequest { nonce: vec![1; 16] };
    let enrolled: v1::EnrollMfaResponse = service.call_with(&old, enrol()).response();
    let secret = decode_totp_secret(&enrolled.secret);
    let code = |now_ms| v1::VerifyMfaRequest {
        code: format!("{:06}", totp::code(&secret, now_ms / totp::STEP_MS)),
    };
    service.call_with(&old, code(service.now_ms)).reply.unwrap();

    let new = service.replace("uma");
    assert!(service.principal_info("uma").has_mfa);
    assert!(service.call_with(&new, enrol()).reply.is_err(), "the new holder sets no other secret");
    service.now_ms += totp::STEP_MS;
    service.call_with(&new, code(service.now_ms)).reply.unwrap();
}

#[test]
fn it_needs_its_feature_level() {
    let mut service = Service::before(Feature::ReplacementTokens);
    service.enable_new_ca();
    let early = service.call_with(&client("olga"), replacement_request("uma"));
    assert_denied(early, "needs feature level 9");
}
