//! One agent for two domains. A tap before `us` shows every request that arrives there.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::aws::{Agent, Request};
use super::domains::{Domains, usage_error};
use super::tap::Tap;
use crate::harness::{LONG, wait_for};

fn create_key() -> Request {
    Request::new("CreateKey", &json!({}))
}

/// The domain that has created a key.
fn domain_of(created: Result<Value, Value>) -> String {
    created.unwrap()["KeyMetadata"]["Arn"].as_str().unwrap().split(':').nth(3).unwrap().to_owned()
}

/// Requests that mention `eu`, but have no single readable signature.
fn odd_requests(secret: &str) -> Vec<Request> {
    let edited = |edit: fn(&str) -> String| {
        let mut request = create_key().sign("eu", secret);
        request.authorizations[0] = edit(&request.authorizations[0]);
        request
    };
    let mut presigned = create_key();
    presigned.path = "/?X-Amz-Credential=ID%2F20260101%2Feu%2Fkms%2Faws4_request";
    vec![
        create_key().sign("eu", secret).sign("us", secret),
        create_key().sign("us", secret).sign("eu", secret),
        create_key().sign("eu", secret).sign("eu", secret),
        edited(|_| String::new()),
        edited(|_| "Bearer eu".to_owned()),
        edited(str::to_lowercase),
        edited(|it| it.replace("HMAC", "ECDSA-P256")),
        edited(|it| it.replace(", ", " ")),
        edited(|it| it.replace("/eu/", "/us/eu/")),
        edited(|it| it.replace("/eu/", "/éu/")),
        edited(|it| it.replace("Credential=", "Credential=ID/20260101/us/")),
        edited(|it| format!("{}, {it}", it.replace("/eu/", "/us/"))),
        presigned,
    ]
}

#[test]
fn no_byte_of_a_request_for_eu_reaches_us_even_while_eu_is_down() {
    let mut domains = Domains::start();
    let us = Tap::start(&domains.endpoint("us"), Duration::ZERO);
    let near = Tap::start(&domains.endpoint("eu"), Duration::ZERO);
    let far = Tap::start(&domains.endpoint("eu"), Duration::from_millis(100));
    domains.redirect("us", &[&us.url]);
    // Even a node of `us` among the endpoints of `eu` gets no request.
    domains.redirect("eu", &[&us.url, &far.url, &near.url]);
    // The variables and the default both point to `us`.
    let mut variables = domains.env_of("us");
    variables.retain(|_, value| !value.is_empty());
    variables.insert("CONCLAVE_ENDPOINTS".to_owned(), us.url.clone());
    let start = |flags: &str| Agent::start(domains.cli(&format!("agent {flags}")).envs(&variables));
    let port = start("--profile us --listen 127.0.0.1:0 --credentials-file aws-credentials");
    let socket_flags = |name: &str| format!("--socket {}", domains.path(name).display());
    let socket = start(&format!("--profile us {}", socket_flags("a")));
    let secret = &domains.env["AWS_SECRET_ACCESS_KEY"];
    let signed = |region| create_key().sign(region, secret);

    for Agent { endpoint, .. } in [&port, &socket] {
        assert_eq!(domain_of(signed("eu").send(endpoint)), "eu");
        for region in ["ap", "EU", "eu-west-1", "eu,us", ""] {
            assert!(signed(region).refusal(endpoint).ends_with("SignatureException"), "{region}");
        }
        let unknown = signed("ap").send(endpoint).unwrap_err();
        assert_eq!(unknown["__type"], "InvalidSignatureException");
        assert!(unknown["message"].as_str().unwrap().ends_with("only for eu, us"), "{unknown}");
        for request in odd_requests(secret) {
            let name = request.refusal(endpoint);
            let names = ["IncompleteSignatureException", "MissingAuthenticationTokenException"];
            assert!(names.contains(&name.as_str()), "{:?}: {name}", request.authorizations);
        }
    }
    assert_eq!(create_key().refusal(&port.endpoint), "MissingAuthenticationTokenException");
    assert_eq!(create_key().sign("us", "x").refusal(&port.endpoint), "UnrecognizedClientException");
    // The body does not choose the domain.
    let arn = "arn:aws:kms:us:000000000000:key/00000000-0000-4000-8000-000000000000";
    let describe = Request::new("DescribeKey", &json!({ "KeyId": arn })).sign("eu", secret);
    assert_eq!(describe.refusal(&port.endpoint), "NotFoundException");
    wait_for("the agent to prefer the near node", LONG, || {
        let before = far.long_records();
        (0..6).for_each(|_| assert_eq!(domain_of(signed("eu").send(&port.endpoint)), "eu"));
        (far.long_records() == before).then_some(())
    });
    assert!(near.long_records() >= 6);
    assert_eq!(us.long_records(), 0);

    // The control: the tap sees each request for `us`.
    let mut seen = 0;
    let mut assert_served_by_us = |request: Request, endpoint: &str| {
        assert_eq!(us.long_records(), seen);
        assert_eq!(domain_of(request.send(endpoint)), "us");
        assert!(us.long_records() > seen);
        seen = us.long_records();
    };
    assert_served_by_us(signed("us"), &port.endpoint);
    assert_served_by_us(create_key(), &socket.endpoint);

    // While `eu` hangs, an agent starts, and `us` answers before the waiting requests end.
    domains.signal("eu", Signal::STOP);
    let late = start(&format!("--timeout 1 {}", socket_flags("b")));
    std::thread::scope(|scope| {
        let waiting = [(); 8].map(|()| scope.spawn(|| signed("eu").send(&port.endpoint)));
        assert_eq!(signed("eu").refusal(&late.endpoint), "KMSInternalException");
        assert_served_by_us(signed("us"), &late.endpoint);
        assert_served_by_us(signed("us"), &port.endpoint);
        assert!(waiting.iter().all(|request| !request.is_finished()));
        domains.signal("eu", Signal::CONT);
        waiting.into_iter().for_each(|it| assert_eq!(domain_of(it.join().unwrap()), "eu"));
    });
    domains.signal("eu", Signal::KILL);
    assert!(signed("eu").send(&late.endpoint).is_err());
    assert_eq!(create_key().refusal(&late.endpoint), "MissingAuthenticationTokenException");
    assert_served_by_us(signed("us"), &late.endpoint);
    assert_eq!(
        domains.json("key list --ids-only --profile us")["keys"].as_array().unwrap().len(),
        5
    );

    let error_of =
        |flags: &str| usage_error(&mut domains.cli(&format!("agent --socket c {flags}")));
    assert!(error_of("--profile ap").contains("only for eu, us"));
    assert!(error_of("--endpoints 127.0.0.1:1").contains("conflicts with the profiles"));

    // A profile with unusable files fails only its own requests, until the files are repaired.
    let hide = |name: &str| {
        let key = domains.path(&format!("{name}/pki/dev.key"));
        let hidden = key.with_extension("hidden");
        fs::rename(&key, &hidden).unwrap();
        move || fs::rename(&hidden, &key).unwrap()
    };
    let start = |name: &str| {
        Agent::start(&mut domains.cli(&format!("agent --socket {}", domains.path(name).display())))
    };
    let repair_eu = hide("eu");
    assert_eq!(domain_of(signed("us").send(&start("d").endpoint)), "us");
    let repair_us = hide("us");
    assert!(error_of("--profile eu").contains("the profile us is unusable"));
    repair_eu();
    let waiting = start("e");
    let refusal = signed("us").send(&waiting.endpoint).unwrap_err();
    assert!(refusal.to_string().contains("the profile us is unusable"), "{refusal}");
    repair_us();
    wait_for("the repaired profile", LONG, || signed("us").send(&waiting.endpoint).ok());
    drop(waiting);
    assert_eq!(domain_of(signed("us").send(&start("e").endpoint)), "us");
}
