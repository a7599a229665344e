//! `conclave key public-key --jwks`, and `key sign` and `key verify` with `--jwt`, against a scripted
//! node.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_crypto::{ec::Curve, ecdsa};
use conclave_proto::v1;
use serde_json::{Value, json};
use tonic::Code;

use crate::common::{CliFixture, ScriptedResponse, mode};

/// The id, the state and the aliases of each key. Version 2 of `transit/app` is destroyed.
const KEYS: [(&str, &str, &[&str]); 16] = [
    ("a", "Enabled", &["alias/first", "alias/team/first"]),
    ("b", "Enabled", &["alias/second"]),
    ("stranger", "Enabled", &["alias/team/first/-v1"]),
    ("off", "Disabled", &["alias/off"]),
    ("ecdh", "Enabled", &["alias/agreement"]),
    ("v1", "Enabled", &["alias/transit/app/-v1"]),
    ("v3", "Disabled", &["alias/transit/app/-v3"]),
    ("v4", "Enabled", &["alias/transit/app", "alias/transit/app/-v4"]),
    ("w2", "Enabled", &["alias/transit/gone", "alias/transit/gone/-v2"]),
    ("x2", "Enabled", &["alias/transit/hidden", "alias/transit/hidden/-v2"]),
    ("y1", "Enabled", &["alias/transit/restored"]),
    ("y2", "Enabled", &["alias/transit/restored/-v2"]),
    ("z1", "Enabled", &["alias/transit/misused/-v1"]),
    ("z2", "Disabled", &["alias/transit/misused", "alias/transit/misused/-v2"]),
    ("only", "Disabled", &["alias/transit/single"]),
    ("aes", "Enabled", &["alias/symmetric"]),
];

/// The caller may describe neither alias, and only the second exists.
const DENIED: [&str; 2] = ["alias/transit/gone/-v1", "alias/transit/hidden/-v1"];

/// An ECDSA signature with r = 5 and s = 128.
const SHORT_SIGNATURE: [u8; 9] = [0x30, 7, 2, 1, 5, 2, 2, 0, 0x80];

fn find_key(name: &str) -> Option<v1::KeyMetadata> {
    let mut keys = KEYS.into_iter().map(|(id, state, aliases)| v1::KeyMetadata {
        arn: format!("arn:aws:kms:eu:111122223333:key/{id}"),
        key_state: state.to_owned(),
        key_usage: if id == "ecdh" { "KEY_AGREEMENT" } else { "SIGN_VERIFY" }.to_owned(),
        aliases: aliases.iter().map(|alias| (*alias).to_owned()).collect(),
        ..Default::default()
    });
    keys.find(|key| key.arn == name || key.aliases.iter().any(|alias| alias == name))
}

fn with_keys() -> CliFixture {
    let spki = ecdsa::SigningKey::generate(Curve::P256).unwrap().public().to_spki();
    CliFixture::with_node(move |call| {
        if call.path.ends_with("/ListAliases") {
            let mut page = v1::ListAliasesResponse::default();
            page.aliases.push(Default::default());
            DENIED[1].clone_into(&mut page.aliases[0].alias_name);
            return ScriptedResponse::of(&page);
        }
        let is_describe = call.path.ends_with("/DescribeKey");
        let name = match is_describe {
            true => call.decode::<v1::DescribeKeyRequest>().key_id,
            false => call.decode::<v1::GetPublicKeyRequest>().key_id,
        };
        match find_key(&name) {
            None if DENIED.contains(&name.as_str()) => {
                ScriptedResponse::Error(Code::PermissionDenied, "AccessDeniedException", "eu:42:7")
            }
            None => ScriptedResponse::Error(Code::NotFound, "NotFoundException", "eu:42:7"),
            Some(key) if is_describe => {
                ScriptedResponse::of(&v1::DescribeKeyResponse { key_metadata: Some(key) })
            }
            Some(key) if key.key_state == "Disabled" => {
                ScriptedResponse::Error(Code::FailedPrecondition, "DisabledException", "eu:42:7")
            }
            Some(key) if key.arn.ends_with("/aes") => ScriptedResponse::Error(
                Code::FailedPrecondition,
                "UnsupportedOperationException",
                "eu:42:7",
            ),
            Some(key) => ScriptedResponse::of(&v1::GetPublicKeyResponse {
                key_id: key.arn,
                key_usage: key.key_usage,
                public_key: spki.clone(),
                ..Default::default()
            }),
        }
    })
}

fn key_ids(set: &Value) -> Vec<&str> {
    set["keys"].as_array().unwrap().iter().map(|key| key["kid"].as_str().unwrap()).collect()
}

#[test]
fn a_key_set_has_each_key_once_and_the_enabled_versions_of_a_transit_key() {
    let world = with_keys();
    let args = ["key", "public-key", "--jwks", "first", "second", "team/first", "transit/app"];
    let set: Value = serde_json::from_str(&world.ok(&args)).unwrap();
    assert_eq!(key_ids(&set), ["a", "b", "v1", "v4"]);
    assert!(set["keys"][0]["use"] == "sig" && set["keys"][0]["alg"] == "ES256", "{set}");
    assert_eq!(world.json(&args), set);

    let one_version = world.json(&["key", "public-key", "--jwks", "--key", "transit/app/-v1"]);
    assert_eq!(key_ids(&one_version), ["v1"]);
    assert_eq!(key_ids(&world.json(&["key", "public-key", "--jwks", "transit/gone"])), ["w2"]);
    assert!(world.ok(&["key", "public-key", "first"]).starts_with("-----BEGIN PUBLIC KEY-----"));
    assert!(world.fails(2, &["key", "public-key", "first", "second"]).contains("--jwks"));
    world.fails(2, &["key", "public-key", "--jwks", "--der", "first"]);
    world.fails(2, &["key", "public-key", "--jwks"]);
}

#[test]
fn a_version_beyond_the_latest_gets_a_warning_unless_it_is_named() {
    let world = with_keys();
    let args = ["key", "public-key", "--jwks", "transit/restored", "transit/restored/-v2"];
    for (args, ids, is_warned) in
        [(&args[..4], vec!["y1"], true), (&args[..], vec!["y1", "y2"], false)]
    {
        let done = world.run(args);
        assert_eq!(key_ids(&serde_json::from_slice::<Value>(&done.stdout).unwrap()), ids);
        let stderr = String::from_utf8(done.stderr).unwrap();
        assert_eq!(stderr.contains("lacks alias/transit/restored/-v2"), is_warned, "{stderr}");
    }
}

#[test]
fn an_unusable_key_is_named_and_the_published_set_stays() {
    let world = with_keys();
    let path = world.path("jwks.json");
    assert_eq!(world.ok(&["key", "public-key", "--jwks", "first", "--out", "jwks.json"]), "");
    let published = fs::read(&path).unwrap();
    assert_eq!(key_ids(&serde_json::from_slice::<Value>(&published).unwrap()), ["a"]);
    assert_eq!(mode(&path), 0o644);
    for name in ["off", "agreement", "missing", "transit/hidden", "transit/app/-v3"] {
        let args = ["key", "public-key", "--jwks", "second", name, "--out", "jwks.json"];
        let error = world.fails(1, &args);
        assert!(error.contains(&format!("alias/{name}")), "{error}");
        assert!(!error.contains("key enable"), "{error}");
        assert_eq!(fs::read(&path).unwrap(), published);
    }
    let error = world.fails(1, &["key", "public-key", "--jwks", "symmetric"]);
    assert!(error.contains("alias/symmetric cannot sign JWTs"), "{error}");
}

#[test]
fn a_disabled_latest_version_leaves_the_set_with_a_warning() {
    let world = with_keys();
    for (name, ids) in [("transit/misused", vec!["z1"]), ("transit/single", vec![])] {
        let done = world.run(&["key", "public-key", "--jwks", name]);
        let stderr = String::from_utf8(done.stderr).unwrap();
        assert!(done.status.success() && stderr.contains("lacks the latest version"), "{stderr}");
        assert_eq!(key_ids(&serde_json::from_slice::<Value>(&done.stdout).unwrap()), ids);
    }
}

#[test]
fn a_key_set_is_written_through_a_link() {
    let world = with_keys();
    std::os::unix::fs::symlink("target.json", world.path("link.json")).unwrap();
    // The target exists only in the second round.
    for (name, id) in [("first", "a"), ("second", "b")] {
        world.ok(&["key", "public-key", "--jwks", name, "--out", "link.json"]);
        let published = fs::read(world.path("target.json")).unwrap();
        assert_eq!(key_ids(&serde_json::from_slice::<Value>(&published).unwrap()), [id]);
        assert!(world.path("link.json").is_symlink());
    }
}

#[test]
fn a_message_must_fit_a_jwt_and_the_algorithm() {
    let world = CliFixture::with_node(|_| {
        let signature = SHORT_SIGNATURE.to_vec();
        ScriptedResponse::of(&v1::SignResponse { signature, ..Default::default() })
    });
    let sign = ["key", "sign", "k", "--jwt", "--in", "message", "--algorithm", "ECDSA_SHA_256"];
    let with_alg = |alg: &str| URL_SAFE_NO_PAD.encode(json!({ "alg": alg }).to_string()) + ".e30";
    for (message, is_warned) in
        [(with_alg("ES256"), false), ("{}.{}".to_owned(), true), ("e30".to_owned(), true)]
    {
        fs::write(world.path("message"), message).unwrap();
        let done = world.run(&sign);
        let stderr = String::from_utf8(done.stderr).unwrap();
        assert!(done.status.success(), "{stderr}");
        assert_eq!(stderr.contains("base64url"), is_warned, "{stderr}");
    }
    fs::write(world.path("message"), with_alg("RS256")).unwrap();
    assert!(world.fails(2, &sign).contains("ECDSA_SHA_256 signs ES256"));
}

#[test]
fn a_signature_has_the_form_of_a_jwt_in_both_directions() {
    let world = CliFixture::with_node(|call| {
        if call.path.ends_with("/Sign") {
            let signature = SHORT_SIGNATURE.to_vec();
            return ScriptedResponse::of(&v1::SignResponse { signature, ..Default::default() });
        }
        let signature_valid = call.decode::<v1::VerifyRequest>().signature == SHORT_SIGNATURE;
        ScriptedResponse::of(&v1::VerifyResponse { signature_valid, ..Default::default() })
    });
    fs::write(world.path("message"), "e30.e30").unwrap();
    let widen = |width: usize| {
        let mut raw = vec![0_u8; 2 * width];
        raw[width - 1] = 5;
        raw[2 * width - 1] = 0x80;
        raw
    };
    let sign = ["key", "sign", "k", "--jwt", "--in", "message", "--algorithm"];
    let verify =
        ["key", "verify", "k", "--jwt", "--in", "message", "--signature", "sig", "--algorithm"];
    for (algorithm, expected) in [
        ("ECDSA_SHA_256", widen(32)),
        ("ECDSA_SHA_384", widen(48)),
        ("ECDSA_SHA_512", widen(66)),
        ("RSASSA_PSS_SHA_256", SHORT_SIGNATURE.to_vec()),
        ("ED25519_SHA_512", SHORT_SIGNATURE.to_vec()),
    ] {
        let sign = [&sign[..], &[algorithm]].concat();
        let verify = [&verify[..], &[algorithm]].concat();
        let text = world.ok(&sign);
        assert_eq!(text, URL_SAFE_NO_PAD.encode(expected), "{algorithm}");
        for printed in [format!("{text}\n"), world.json(&sign).to_string()] {
            fs::write(world.path("sig"), printed).unwrap();
            assert_eq!(world.json(&verify)["valid"], json!(true), "{algorithm}");
        }
    }
    let error = world.fails(2, &[&verify[..], &["ECDSA_SHA_256"]].concat());
    assert!(error.contains("the form of a JWT"), "{error}");
    for algorithm in ["ED25519_PH_SHA_512", "ML_DSA_SHAKE_256", "ES256"] {
        let error = world.fails(2, &[&sign[..], &[algorithm]].concat());
        assert!(error.contains(algorithm) && error.contains("ECDSA_SHA_256"), "{error}");
    }
    fs::write(world.path("message"), "e30.e30\n").unwrap();
    let warning = world.run(&[&sign[..], &["ECDSA_SHA_256"]].concat()).stderr;
    assert!(String::from_utf8(warning).unwrap().contains("ends with a line break"));
}
