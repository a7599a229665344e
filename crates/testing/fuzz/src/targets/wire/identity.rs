//! The targets of workload identity: the form of STS, tokens, key sets and saved changes.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_aws::sts;
use conclave_crypto::ed25519::SigningKey;
use conclave_crypto::{Key, aead};
use conclave_kms::identity::{
    FetchedKeys, HiddenCause, IdentityChange, KeySet, MissingKey, SessionTerms, VerifiedToken,
    find_session, find_session_name, read_issuers,
};
use conclave_kms::{Cache, RequestContext};
use conclave_proto::record;
use conclave_store::{Kind, MemoryStore, RecordId, Write};
use prost::Message;
use serde_json::{Value, json};

use crate::Target;
use crate::fixture::{FIXTURE, NOW_MS, caller, entropy};

pub(crate) const STS_REQUEST: Target = Target {
    name: "sts_request",
    run: sts_request,
    valid: || vec![FORM.into()],
    smoke_cases: 2_000,
};
pub(crate) const WEB_TOKEN: Target = Target {
    name: "web_token",
    run: web_token,
    valid: || vec![UNSIGNED_TOKEN.into()],
    smoke_cases: 2_000,
};
pub(crate) const SESSION_TOKEN: Target = Target {
    name: "session_token",
    run: session_token,
    valid: || vec![SESSION.clone().into()],
    smoke_cases: 2_000,
};
pub(crate) const KEY_SET: Target = Target {
    name: "key_set",
    run: key_set,
    valid: || vec![json!({ "keys": keys() }).to_string().into()],
    smoke_cases: 2_000,
};
pub(crate) const IDENTITY_CHANGE: Target =
    Target { name: "identity_change", run: identity_change, valid: changes, smoke_cases: 2_000 };

const FORM: &str = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleSessionName=job&\
    RoleArn=arn%3Aaws%3Aiam%3A%3A000000000001%3Arole%2Fa&WebIdentityToken=a.b.c&DurationSeconds=900";
/// The header and the claims, which the target signs. A mutated signed token would never verify.
const UNSIGNED_TOKEN: &str =
    r#"{"alg":"EdDSA","kid":"a"}|{"iss":"u","sub":"s","aud":["c"],"exp":2e9,"nbf":1,"g":[1]}"#;
const ISSUER: RecordId = RecordId::new(Kind::Issuer, [9; 16]);
const SESSION_KEY: [u8; 32] = [7; 32];

static SIGNER: LazyLock<SigningKey> =
    LazyLock::new(|| SigningKey::generate(&mut entropy()).expect("a key"));

static STORE: LazyLock<MemoryStore> = LazyLock::new(|| {
    let keys = (1..).zip(keys()).map(|(id, key)| record::IssuerKey { id, jwk: key.to_string() });
    let issuer = record::Issuer {
        name: "i".into(),
        url: "u".into(),
        audience: "c".into(),
        keys: keys.collect(),
        session_key: SESSION_KEY.into(),
        ..Default::default()
    };
    let blob =
        FIXTURE.init.keyring.encrypt_record(&ISSUER, &issuer.encode_to_vec(), &mut entropy());
    let mut store = FIXTURE.store.clone();
    store.write(vec![Write::put(ISSUER, blob).under(RecordId::singleton(Kind::Domain))]);
    store
});

static SESSION: LazyLock<String> = LazyLock::new(|| {
    let content = record::Session { secret: vec![b's'; 40], ..Default::default() }.encode_to_vec();
    let key = Key::from_slice(&SESSION_KEY).expect("32 bytes");
    let encrypted = aead::encrypt(&key, &mut entropy(), b"conclave/session-token/v1", &content);
    BASE64.encode([&[1][..], ISSUER.id(), &encrypted].concat())
});

fn sts_request(input: &[u8]) -> bool {
    sts::check_action(input).is_ok()
        && sts::is_assume_role(input)
        && sts::parse_assume_role(input).is_ok_and(|request| SessionTerms::parse(&request).is_ok())
}

fn web_token(input: &[u8]) -> bool {
    let issuers = look_up(read_issuers).expect("the record is intact");
    let verify = |token: &str| VerifiedToken::verify(token, &issuers, NOW_MS);
    let parts: Vec<_> = input.split(|byte| *byte == b'|').map(|part| BASE64.encode(part)).collect();
    let message = parts.join(".");
    for forged in [&*String::from_utf8_lossy(input), &message, &format!("{message}.")] {
        let error = verify(forged).expect_err("a token needs the issuer's signature");
        let HiddenCause { details, .. } = HiddenCause::of_token(forged, &issuers, error);
        assert!(details.len() < 2_048 && !details.contains(char::is_control), "{details:?}");
        assert!(find_session_name(forged).is_none_or(|name| name.is_ascii() && name.len() <= 64));
        for missing in MissingKey::find(forged, &issuers, NOW_MS) {
            assert!(!missing.kid.unwrap_or_default().contains(char::is_control));
        }
    }
    let signature = BASE64.encode(SIGNER.sign(message.as_bytes()));
    let Ok(token) = verify(&format!("{message}.{signature}")) else { return false };
    let name = token.principal();
    assert!(name.starts_with("oidc/i/") && !name.contains(char::is_control), "{name:?}");
    true
}

fn session_token(input: &[u8]) -> bool {
    let found = look_up(|ctx| find_session(ctx, &String::from_utf8_lossy(input)));
    let is_accepted = found.expect("the record is intact").is_some();
    assert_eq!(is_accepted, input == SESSION.as_bytes());
    is_accepted
}

fn key_set(input: &[u8]) -> bool {
    let is_usable = matches!(FetchedKeys::parse(input), FetchedKeys::Usable(_));
    assert_eq!(is_usable, KeySet::parse(&String::from_utf8_lossy(input)).is_ok());
    let Ok(set) = KeySet::parse(&String::from_utf8_lossy(input)) else { return false };
    let at_node = KeySet::parse(&set.to_json()).expect("a node takes what the command line sends");
    assert!(at_node.keys == set.keys && at_node.skipped.is_empty());
    true
}

fn identity_change(input: &[u8]) -> bool {
    let Ok(change) = serde_json::from_slice::<IdentityChange>(input) else { return false };
    let saved: IdentityChange = serde_json::from_value(json!(change)).expect("a round trip");
    assert_eq!((saved.to_action(), saved.to_string()), (change.to_action(), change.to_string()));
    true
}

fn keys() -> [Value; 3] {
    let x = BASE64.encode(SIGNER.verifying_key().as_bytes());
    let n = BASE64.encode([0xff; 256]);
    [
        json!({ "kid": "a", "kty": "OKP", "crv": "Ed25519", "x": x, "key_ops": ["verify"] }),
        json!({ "kid": "b", "kty": "EC", "crv": "P-256", "x": x, "y": x, "use": "sig" }),
        json!({ "kid": "c", "kty": "RSA", "alg": "RS256", "n": n, "e": "AQAB" }),
    ]
}

fn changes() -> Vec<Vec<u8>> {
    let issuer = json!({ "name": "i", "url": "u", "audience": "c" });
    let trust = json!({
        "issuer": issuer, "subject": "s*", "claims": { "/g": "1" }, "duration_seconds_max": 900,
        "has_claim_paths": true, "role": "r", "policies": { "p": "{}" },
    });
    let changes = [
        json!({ "put_issuer": { "issuer": issuer, "keys": keys() } }),
        json!({ "follow_issuer": { "issuer": issuer, "source": {
            "url": "https://u/", "ca_pem": "c", "age_seconds_max": 600,
        } } }),
        json!({ "add_trust": trust }),
        json!({ "update_role": { "role": "r", "policies": {} } }),
    ];
    changes.map(|change| change.to_string().into()).into()
}

fn look_up<T>(lookup: impl FnOnce(&mut RequestContext<'_>) -> T) -> T {
    lookup(&mut RequestContext {
        view: &*STORE,
        keyring: &FIXTURE.init.keyring,
        cache: &Cache::new(),
        entropy: &mut entropy(),
        now_ms: NOW_MS,
        node: "n1",
        region: "eu",
        member_region: None,
        domain: &FIXTURE.domain,
        keys_max: 0,
        caller: &caller("uma"),
    })
}
