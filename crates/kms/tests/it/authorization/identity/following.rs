//! Followed issuers: the signed terms, the commits of fetched keys, and the operators' stops.

use conclave_proto::Feature;

use super::*;

const KEYS_URL: &str = "https://issuer.test/keys";
const AGE_MS_MAX: u64 = 3_600_000;
const CA: &str = "\
-----BEGIN CERTIFICATE-----
MIIBMDCB46ADAgECAhQVuAkQDGFjCWD5Mwi9CJ895PnkqTAFBgMrZXAwDTELMAkG
A1UEAwwCY2EwIBcNMjYxMjI5MjIyMTMwWhgPMjEyNjEyMDUyMjIxMzBaMA0xCzAJ
BgNVBAMMAmNhMCowBQYDK2VwAyEAt3kFPGx6ShMsv0HJ4wkfJXDGUBHRcTDd3qr1
blu56eqjUzBRMB0GA1UdDgQWBBQNReECyjbAEoJlOfSU6MXorw00WjAfBgNVHSME
GDAWgBQNReECyjbAEoJlOfSU6MXorw00WjAPBgNVHRMBAf8EBTADAQH/MAUGAytl
cANBAG9LQx3UCR++Z2km4vAUMgq1nPktHo297hzpzPt4u2pdTcC51opccScn1cCU
L5u7gpnqkmR8g6kvIcwqDG7DUQ8=
-----END CERTIFICATE-----
";
const CA_FINGERPRINT: &str = "cd6421c11f864e62b937dd564390d125613e7259424caad553d523d05559a6b5";

fn source() -> v1::KeySource {
    v1::KeySource { url: KEYS_URL.into(), ca_pem: CA.into(), age_seconds_max: 3_600 }
}

fn key_set(keys: &[u64]) -> String {
    json!({ "keys": keys.iter().copied().map(jwk).collect::<Value>() }).to_string()
}

fn unfollow() -> v1::UnfollowIssuerRequest {
    v1::UnfollowIssuerRequest { name: "k8s".into() }
}

fn end_sessions() -> v1::EndIssuerSessionsRequest {
    v1::EndIssuerSessionsRequest { name: "k8s".into() }
}

/// Like [`trusting`], after the operators have turned the fixed key 1 into a followed set.
fn following() -> Service {
    let mut service = trusting();
    service.follow();
    service
}

impl Service {
    pub(crate) fn follow_request(&mut self, name: &str, audience: &str) -> v1::PutIssuerRequest {
        let issuer = IssuerTerms::parse(name.into(), URL.into(), audience.into()).unwrap();
        let checked = KeySource::parse(&source()).unwrap();
        v1::PutIssuerRequest {
            name: name.into(),
            url: URL.into(),
            audience: audience.into(),
            key_source: Some(source()),
            approvals: self
                .approve_identity(&IdentityChange::FollowIssuer { issuer, source: checked }),
            ..Default::default()
        }
    }

    fn follow(&mut self) {
        let request = self.follow_request("k8s", "conclave");
        self.must("olga", request);
    }

    fn plan_fetch(&mut self) -> Option<KeyFetch> {
        KeyFetch::plan(&mut self.ctx(&self.store.clone(), &Caller::node("n")), "k8s").unwrap()
    }

    fn judge(&mut self, fetch: &KeyFetch, document: &str) -> Option<FetchVerdict> {
        let document = FetchedKeys::parse(document.as_bytes());
        fetch.judge(&mut self.ctx(&self.store.clone(), &Caller::node("n")), &document).unwrap()
    }

    /// Acts like the leader. Returns the action of the audit entry, if the fetch has one.
    fn fetch(&mut self, document: &str) -> Option<String> {
        let fetch = self.plan_fetch().unwrap();
        let request = self.judge(&fetch, document).unwrap().request?;
        let committed = self.call_as(&Caller::node("n"), &request);
        committed.reply.unwrap();
        Some(committed.entry.action)
    }

    fn log_in_with(&mut self, key: u64) -> String {
        let reply = self.assume("app", &token(key, json!({}))).reply.unwrap();
        v1::AssumeRoleWithWebIdentityResponse::try_from(reply).unwrap().session_token
    }

    fn token_error(&mut self, key: u64) -> Option<TokenError> {
        self.verify_token(&token(key, json!({}))).err()
    }

    fn missing_keys(&mut self, token: &str) -> Vec<MissingKey> {
        let issuers = read_issuers(&mut self.ctx(&self.store.clone(), &Caller::node("n"))).unwrap();
        MissingKey::find(token, &issuers, self.now_ms)
    }
}

#[test]
fn golden_following_and_its_approval() {
    let following = record::Following {
        url: "u".into(),
        ca_pem: "c".into(),
        age_seconds_max: 3,
        id: 4,
        commits: 5,
        fetched_ms: 6,
        stopped: true,
        departed: vec![record::DepartedKey { id: 1, thumbprint: "t".into() }],
    };
    let issuer = record::Issuer { following: Some(following), ..Default::default() };
    assert_eq!(
        hex::encode(issuer.encode_to_vec()),
        "52250a01751201631803210400000000000000280530063801420c090100000000000000120174"
    );

    // Each operator has their own copy of the CA.
    let copy =
        v1::KeySource { ca_pem: format!("a comment\n{CA}").replace('\n', "\r\n"), ..source() };
    let source = KeySource::parse(&copy).unwrap();
    let change = IdentityChange::FollowIssuer { issuer: terms("k8s"), source };
    let approval::Action::ChangeIdentity(signed) = change.to_action() else { panic!("{change}") };
    assert_eq!(
        hex::encode(signed.digest),
        "5f65986b52d77426dd78c1f2dea19f535848b1d6367bffb5edd618d829dc7e34"
    );
    for words in [KEYS_URL, CA_FINGERPRINT, "YOU GIVE UP", "3600 s"] {
        assert!(change.to_string().contains(words), "{change}");
    }
}

#[test]
fn the_terms_need_an_exact_https_url_a_few_cas_and_a_limited_age() {
    let url = |url: &str| v1::KeySource { url: url.into(), ..source() };
    let ca = |ca_pem: String| v1::KeySource { ca_pem, ..source() };
    for (wrong, words) in [
        (url("http://issuer.test/keys"), "begins with https://"),
        (url("https://me:hunter2@issuer.test/keys"), "no credentials"),
        (url("https://issuer.test/a/../keys"), "dot segments"),
        (url("https://issuer.test\\.other.test/keys"), "https://HOST/PATH"),
        (url("https://0x7f.1/keys"), "https://HOST/PATH"),
        (url("https://issuer.test/keys#part"), "fragment"),
        (ca(String::new()), "no PEM certificate"),
        (ca(CA.repeat(9)), "the limit is 8"),
        (ca(format!("{CA}  {CA}")), "cannot be read"),
        (v1::KeySource { age_seconds_max: 599, ..source() }, "10 minutes to 30 days"),
        (v1::KeySource { age_seconds_max: 30 * 86_400 + 1, ..source() }, "10 minutes to 30 days"),
    ] {
        let message = KeySource::parse(&wrong).unwrap_err().to_string();
        assert!(message.contains(words) && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn following_needs_its_feature_level_and_approvals_of_exactly_its_terms() {
    let mut service = Service::before(Feature::FollowedIssuers);
    service.put_issuer("k8s", &[1]);
    let approved = service.follow_request("k8s", "conclave");
    assert_fails(service.call("olga", approved.clone()), "needs feature level 10");
    assert_fails(service.call("olga", end_sessions()), "needs feature level 10");

    service.raise_to(Feature::LEVEL_MAX);
    assert_fails(service.call("olga", unfollow()), "has fixed keys");
    for other in [
        v1::KeySource { url: "https://other.test/keys".into(), ..source() },
        v1::KeySource { ca_pem: CA.repeat(2), ..source() },
        v1::KeySource { age_seconds_max: 7_200, ..source() },
    ] {
        let request = v1::PutIssuerRequest { key_source: Some(other), ..approved.clone() };
        assert_fails(service.call("olga", request), "approvals of k operators");
    }
    let both = v1::PutIssuerRequest { jwks: key_set(&[2]), ..approved.clone() };
    assert!(Request::try_from(both).is_err());
    service.must("olga", approved);

    // Otherwise one issuer's server could claim the tokens of the other.
    let twin = service.issuer_request("twin", &[2]);
    assert_fails(service.call("olga", twin), "choose another audience");
}

#[test]
fn a_key_that_leaves_admits_no_login_but_its_sessions_go_on() {
    let mut service = trusting();
    let of_fixed_key = service.log_in_with(1);
    service.follow();
    assert_eq!(service.token_error(1), None, "the old keys serve until the first fetch");
    let pending = service.trust_request("app", trust("job:*"));
    let (subject, slow_login) = service.assume_request("app", &token(1, json!({})));

    service.now_ms += 1_000;
    assert_eq!(service.fetch(&key_set(&[2])).unwrap(), "UpdateIssuerKeys");
    let of_fetched_key = service.log_in_with(2);
    assert_eq!(service.token_error(1), Some(TokenError::Unverified));
    assert!(service.call_as(&subject, &slow_login).reply.is_err());
    service.must("olga", pending);

    // Two servers of the issuer disagree for a long time.
    for round in 0..70 {
        service.fetch(&key_set(&[3 + round % 2]));
    }
    assert!(service.session_works(&of_fixed_key) && service.session_works(&of_fetched_key));

    service.put_issuer("k8s", &[5]);
    assert!(!service.session_works(&of_fetched_key) && service.plan_fetch().is_none());
}

#[test]
fn the_record_remembers_only_the_last_departed_keys() {
    let mut service = following();
    let oldest = service.log_in_with(1);
    for key in 2..=65 {
        service.fetch(&key_set(&[key]));
    }
    assert!(service.session_works(&oldest));
    service.fetch(&key_set(&[66]));
    assert!(!service.session_works(&oldest));
}

#[test]
fn an_unchanged_set_is_committed_rarely_and_keys_expire_without_fetches() {
    let mut service = following();
    service.now_ms += AGE_MS_MAX / 10 - 1;
    assert_eq!(service.fetch(&key_set(&[1])), None);
    service.now_ms += 1;
    assert_eq!(service.fetch(&key_set(&[1])).unwrap(), "ConfirmIssuerKeys");
    assert_eq!(service.fetch(&key_set(&[1])), None);

    service.now_ms += AGE_MS_MAX - 1;
    let session = service.log_in_with(1);
    let (subject, slow_login) = service.assume_request("app", &token(1, json!({})));
    service.now_ms += 1;
    assert_eq!(service.fetch("<html>"), None);
    assert_eq!(service.token_error(1), Some(TokenError::KeysExpired));
    assert!(service.call_as(&subject, &slow_login).reply.is_err());
    assert!(service.session_works(&session));

    service.fetch(&key_set(&[1]));
    assert_eq!(service.token_error(1), None);
}

#[test]
fn an_unusable_set_adds_no_key_and_keeps_only_the_keys_that_it_may_list() {
    let private = changed(jwk(2), json!({ "d": "AAAA" }));
    for (document, keeps_key) in [
        (String::new(), true),
        (json!({ "error": "busy" }).to_string(), true),
        (json!({ "keys": [jwk(1), private] }).to_string(), true),
        (json!({ "keys": [private] }).to_string(), false),
        (key_set(&[]), false),
    ] {
        let mut service = following();
        let session = service.log_in_with(1);
        let fetch = service.plan_fetch().unwrap();
        assert!(service.judge(&fetch, &document).unwrap().problem.is_some(), "{document}");
        assert_eq!(service.fetch(&document).is_none(), keeps_key, "{document}");
        assert_eq!(service.token_error(1).is_none(), keeps_key, "{document}");
        assert!(service.token_error(2).is_some() && service.session_works(&session), "{document}");
        service.fetch(&key_set(&[2]));
        service.log_in_with(2);
    }
}

#[test]
fn a_slow_fetch_loses_against_every_later_change() {
    let changes: [fn(&mut Service); 6] = [
        |it| it.must("olga", unfollow()),
        |it| it.must("olga", end_sessions()),
        |it| it.must("olga", remove_issuer()),
        |it| it.put_issuer("k8s", &[1]),
        Service::follow,
        |it| assert!(it.fetch(&key_set(&[3])).is_some()),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut service = following();
        let leader = Caller::node("n");
        let fetch = service.plan_fetch().unwrap();
        let request = service.judge(&fetch, &key_set(&[2])).unwrap().request.unwrap();
        let plan = service.decide(&leader, &request);
        change(&mut service);

        let outcome = service.store.commit(plan.body, service.now_ms);
        assert!(matches!(outcome, Outcome::Conflict { .. }), "{number}: {outcome:?}");
        assert_fails(service.call_as(&leader, &request), "has changed during the fetch");
        assert!(service.judge(&fetch, &key_set(&[2])).is_none(), "{number}");
        assert_eq!(service.token_error(2), Some(TokenError::Unverified), "{number}");
    }
}

#[test]
fn one_operator_stops_the_following_but_cannot_extend_a_key_or_resume() {
    let mut service = following();
    let session = service.log_in_with(1);
    let earlier = service.follow_request("k8s", "conclave");
    service.now_ms += 1;
    service.must("olga", unfollow());
    assert!(service.plan_fetch().is_none() && service.session_works(&session));
    assert_eq!(service.token_error(1), None);
    assert_fails(service.call("olga", earlier), "approve again");

    service.now_ms += AGE_MS_MAX;
    assert_eq!(service.token_error(1), Some(TokenError::KeysExpired));
    service.follow();
    assert_eq!(service.token_error(1), Some(TokenError::KeysExpired), "only a fetch renews keys");
    service.fetch(&key_set(&[1]));
    service.log_in_with(1);
}

#[test]
fn one_operator_ends_all_sessions_and_the_trusts_stay() {
    let mut fixed = trusting();
    let session = fixed.log_in_with(1);
    fixed.must("olga", end_sessions());
    let new = fixed.log_in_with(1);
    assert!(fixed.session_works(&new) && !fixed.session_works(&session));

    let mut service = following();
    let of_departed_key = service.log_in_with(1);
    service.fetch(&key_set(&[2]));
    let of_present_key = service.log_in_with(2);
    service.must("olga", end_sessions());
    assert_eq!(service.token_error(2), Some(TokenError::Unverified));
    service.fetch(&key_set(&[1, 2]));
    let new = service.log_in_with(2);
    assert!(service.session_works(&new));
    assert!(!service.session_works(&of_departed_key) && !service.session_works(&of_present_key));
}

#[test]
fn only_a_current_token_with_the_url_and_the_audience_misses_a_key() {
    let missing = |kid: &str, can_fetch| {
        vec![MissingKey { issuer: "k8s".into(), kid: Some(kid.into()), can_fetch }]
    };
    let reused_kid = sign(2, &json!({ "alg": "EdDSA", "kid": "k1" }), &claims(json!({})));
    let mut service = trusting();
    assert_eq!(service.missing_keys(&token(2, json!({}))), missing("k2", false));
    assert_eq!(service.missing_keys(&reused_kid), []);

    service.follow();
    assert_eq!(service.missing_keys(&token(2, json!({ "aud": "conclave" }))), missing("k2", true));
    assert_eq!(service.missing_keys(&reused_kid), missing("k1", true));
    for other in
        [json!({ "iss": "https://other.test" }), json!({ "aud": "x" }), json!({ "exp": 1 })]
    {
        assert_eq!(service.missing_keys(&token(2, other)), []);
    }
    service.must("olga", unfollow());
    assert_eq!(service.missing_keys(&token(2, json!({}))), missing("k2", false));
}
