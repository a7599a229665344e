//! The output, files and exit codes of the command, tested against a scripted node. Scripts rely on
//! all three.

use std::{fs, io::Write, process::Stdio, time::SystemTime};

use crate::common::{CliFixture, ScriptedResponse, mode, share_text};
use conclave_crypto::{HpkePrivateKey, SystemEntropy};
use conclave_pki::{CertificateAuthority, IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::v1::{self, export_audit_response::Item};
use conclave_seal::StartCode;
use conclave_seal::start_code::{Method, decrypt_request};
use prost::Message;
use serde_json::Value;
use tonic::Code;

const KEY_ID: &str = "92a95ed3-b7e6-4864-8657-2298c70d414a";

#[test]
fn pki_writes_a_working_ca_and_overwrites_nothing() {
    let world = CliFixture::without_node();
    let [cert, key] = ["pki/ca.pem", "pki/ca.key"].map(|name| world.path(name));
    let pem = fs::read_to_string(&cert).unwrap();
    CertificateAuthority::load(&pem, &fs::read_to_string(&key).unwrap()).unwrap();
    assert_eq!((mode(&key), mode(&world.path("pki/ops.key"))), (0o600, 0o600));

    let node = world.json(&["pki", "inspect", "--in", "pki/n1.pem"]);
    let node = &node["certificates"][0];
    assert_eq!(node["identity"], "spiffe://test/node/n1");
    assert_eq!(node["hosts"], serde_json::json!(["127.0.0.1"]));

    let error = world.fails(2, &["pki", "init", "--cluster", "other", "--dir", "pki"]);
    assert!(error.contains("exists already"), "{error}");
    assert_eq!(fs::read_to_string(&cert).unwrap(), pem);
    world.ok(&["pki", "issue", "client", "ann", "--dir", "pki", "--out", "hers"]);
    assert_eq!(mode(&world.path("hers/ann.key")), 0o600);
}

#[test]
fn each_failure_has_its_exit_code() {
    let alone = CliFixture::without_node();
    alone.fails(2, &["key", "create", "--tag", "nonsense"]);
    alone.fails(2, &["pki", "inspect", "--in", "nothing.pem"]);
    let error = alone.fails(2, &["audit", "verify", "--in", "x"]);
    assert!(error.contains("CONCLAVE_AUDIT_KEY"), "{error}");
    let error = alone.fails(3, &["status", "--timeout", "1", "--output", "json"]);
    let error: Value = serde_json::from_str(&error).unwrap();
    assert_eq!(error["error"]["name"], "Unreachable");
    assert!(error["error"]["request_id"].is_string());

    let refusing = CliFixture::with_node(|_| {
        ScriptedResponse::Error(Code::NotFound, "NotFoundException", "eu:1:0")
    });
    let error = refusing
        .fails(1, &["key", "describe", "alias/a", "--request-id", "mine", "--output", "json"]);
    let error: Value = serde_json::from_str(&error).unwrap();
    assert_eq!(error["error"]["name"], "NotFoundException");
    assert_eq!(error["error"]["request_id"], "mine");

    let silent = CliFixture::with_node(|_| ScriptedResponse::Silence);
    silent.fails(4, &["key", "disable", KEY_ID, "--timeout", "1"]);
    let sealed = CliFixture::with_node(|_| {
        ScriptedResponse::Error(Code::Unavailable, "KMSInternalException", "")
    });
    sealed.fails(3, &["key", "disable", KEY_ID, "--timeout", "5"]);
}

#[test]
fn bytes_go_in_and_out_as_they_are() {
    let world = CliFixture::with_node(|call| match call.path.as_str() {
        "/conclave.v1.Kms/Encrypt" => {
            let request: v1::EncryptRequest = call.decode();
            assert_eq!(request.encryption_context["app"], "a=b");
            let ciphertext = request.plaintext.iter().rev().copied().collect();
            ScriptedResponse::of(&v1::EncryptResponse {
                ciphertext_blob: ciphertext,
                key_id: request.key_id,
                ..Default::default()
            })
        }
        _ => {
            let request: v1::DecryptRequest = call.decode();
            let plaintext = request.ciphertext_blob.iter().rev().copied().collect();
            ScriptedResponse::of(&v1::DecryptResponse {
                plaintext,
                key_id: "arn".to_owned(),
                ..Default::default()
            })
        }
    });
    let mut child = world
        .command(&["encrypt", "--key", KEY_ID, "--context", "app=a=b"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"\x00\xffab").unwrap();
    assert_eq!(child.wait_with_output().unwrap().stdout, b"ba\xff\x00");

    fs::write(world.path("plain"), b"abc").unwrap();
    let args = ["encrypt", "--key", KEY_ID, "--context", "app=a=b", "--in", "plain"];
    let json = world.json(&args);
    assert_eq!((&json["ciphertext"], &json["key_id"]), (&"Y2Jh".into(), &KEY_ID.into()));
    assert_eq!(json["revision"], "eu:42:7");
    world.ok(&[&args[..], &["--out", "sealed"]].concat());
    world.ok(&["decrypt", "--in", "sealed", "--out", "again"]);
    assert_eq!(fs::read(world.path("again")).unwrap(), b"abc");
    assert_eq!(mode(&world.path("again")), 0o600);
}

#[test]
fn lists_follow_their_pages() {
    let world = CliFixture::with_one_account(|call| {
        let request: v1::ListKeysRequest = call.decode();
        let second = request.marker == "more";
        let keys = if second { vec!["c"] } else { vec!["a", "b"] };
        let keys = keys
            .into_iter()
            .take(usize::try_from(request.limit.unwrap()).unwrap())
            .map(str::to_owned);
        ScriptedResponse::of(&v1::ListKeysResponse {
            keys: keys.map(|key_id| v1::KeyListEntry { key_arn: key_id.clone(), key_id }).collect(),
            next_marker: (!second).then(|| "more".to_owned()),
            truncated: !second,
            read_index: 9,
            ..Default::default()
        })
    });
    let ids = |json: Value| -> Vec<String> {
        let keys = json["keys"].as_array().unwrap().clone();
        keys.iter().map(|key| key["key_id"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(ids(world.json(&["key", "list", "--ids-only"])), ["a", "b", "c"]);
    assert_eq!(ids(world.json(&["key", "list", "--ids-only", "--limit", "1"])), ["a"]);
}

/// Also checks that aliases are resolved before a change, and listed in alphabetical order.
#[test]
fn aliases_tags_and_descriptions_reach_the_named_key() {
    let world = CliFixture::with_one_account(|call| match call.path.as_str() {
        "/conclave.v1.Kms/DescribeKey" => {
            let request: v1::DescribeKeyRequest = call.decode();
            assert_eq!(request.key_id, "alias/old");
            let key = v1::KeyMetadata { arn: "arn".to_owned(), ..Default::default() };
            ScriptedResponse::of(&v1::DescribeKeyResponse { key_metadata: Some(key) })
        }
        "/conclave.v1.Kms/UpdateAlias" => {
            let request: v1::UpdateAliasRequest = call.decode();
            assert_eq!(
                (request.alias_name.as_str(), request.target_key_id.as_str()),
                ("alias/a", "arn")
            );
            ScriptedResponse::of(&v1::UpdateAliasResponse {})
        }
        "/conclave.v1.Kms/ListAliases" => {
            let request: v1::ListAliasesRequest = call.decode();
            let second = request.marker == "more";
            let names = if second { vec!["alias/a"] } else { vec!["alias/c", "alias/b"] };
            let entry = |name: &str| v1::AliasListEntry {
                alias_name: name.to_owned(),
                alias_arn: format!("arn:{name}"),
                target_key_id: request.key_id.clone(),
                creation_date_ms: 1,
                last_updated_date_ms: 2,
            };
            ScriptedResponse::of(&v1::ListAliasesResponse {
                aliases: names.into_iter().map(entry).collect(),
                next_marker: (!second).then(|| "more".to_owned()),
                truncated: !second,
                read_index: 9,
            })
        }
        "/conclave.v1.Kms/TagResource" => {
            let request: v1::TagResourceRequest = call.decode();
            assert_eq!(
                (request.tags[1].tag_key.as_str(), request.tags[1].tag_value.as_str()),
                ("b", "x=y")
            );
            ScriptedResponse::of(&v1::TagResourceResponse {})
        }
        "/conclave.v1.Kms/UntagResource" => {
            let request: v1::UntagResourceRequest = call.decode();
            assert_eq!(request.tag_keys, ["a", "b"]);
            ScriptedResponse::of(&v1::UntagResourceResponse {})
        }
        "/conclave.v1.Kms/UpdateKeyDescription" => {
            let request: v1::UpdateKeyDescriptionRequest = call.decode();
            assert_eq!(request.description, "what it is for");
            ScriptedResponse::of(&v1::UpdateKeyDescriptionResponse {})
        }
        other => panic!("{other}"),
    });
    let moved = world.json(&["alias", "update", "alias/a", "--key", "alias/old"]);
    assert_eq!((&moved["alias"], &moved["key_id"]), (&"alias/a".into(), &"arn".into()));
    assert_eq!(moved["revision"], "eu:42:7");
    let listed = world.json(&["alias", "list", "--key", KEY_ID]);
    let names: Vec<_> =
        listed["aliases"].as_array().unwrap().iter().map(|it| &it["alias"]).collect();
    assert_eq!(names, ["alias/a", "alias/b", "alias/c"]);
    assert_eq!(listed["aliases"][0]["key_id"], KEY_ID);
    let tagged = world.json(&["key", "tag", KEY_ID, "--tag", "a=1", "--tag", "b=x=y"]);
    assert_eq!(tagged["tags"][0], serde_json::json!({ "key": "a", "value": "1" }));
    assert_eq!(
        world.json(&["key", "untag", KEY_ID, "--tag", "a", "--tag", "b"])["removed"][1],
        "b"
    );
    let described =
        world.json(&["key", "update-description", KEY_ID, "--description", "what it is for"]);
    assert_eq!(described["key_id"], KEY_ID);
    world.fails(2, &["key", "tag", KEY_ID]);
    world.fails(2, &["alias", "create", "alias/a"]);
}

#[test]
fn a_node_does_not_advertise_a_host_that_its_certificate_is_not_for() {
    let world = CliFixture::without_node();
    fs::write(
        world.path("conclave.toml"),
        "data_dir = \"data\"\ncache_dir = \"cache\"\nstart_code_file = \"start-code\"\n\
         zone = \"a\"\n\
         [api]\nlisten = \"127.0.0.1:0\"\nadvertise = \"n1.example.test:7400\"\n\
         [peer]\nlisten = \"127.0.0.1:0\"\nadvertise = \"127.0.0.1:7401\"\n\
         [tls]\nca = \"pki/ca.pem\"\ncert = \"pki/n1.pem\"\nkey = \"pki/n1.key\"\n",
    )
    .unwrap();
    let done = world.run(&["server", "--config", "conclave.toml"]);
    let stderr = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success() && stderr.contains("is not for that host"), "{stderr}");
}

/// The private key never leaves the machine that uses the key.
#[test]
fn the_ca_certifies_a_key_that_it_never_sees() {
    let world = CliFixture::without_node();
    fs::create_dir(world.path("n2")).unwrap();
    world.ok(&["pki", "request", "n2", "--dir", "n2"]);
    assert_eq!(mode(&world.path("n2/n2.key")), 0o600);
    let issue = ["pki", "issue", "node", "n2", "--dir", "pki", "--host", "10.0.0.2", "--request"];
    world.ok(&[&issue[..], &["n2/n2.csr"]].concat());
    assert!(!world.path("pki/n2.key").exists());
    let files = TlsFiles {
        ca: world.path("pki/ca.pem"),
        cert: world.path("pki/n2.pem"),
        key: world.path("n2/n2.key"),
    };
    let node = TlsMaterial::load(&files, &[IdentityKind::Node], SystemTime::now()).unwrap();
    assert_eq!(node.identity().to_string(), "spiffe://test/node/n2");

    // A modified certificate request is refused.
    let request = fs::read_to_string(world.path("n2/n2.csr")).unwrap();
    let at = request.len() / 2;
    let other = if request.as_bytes()[at] == b'A' { "B" } else { "A" };
    let changed = format!("{}{other}{}", &request[..at], &request[at + 1..]);
    fs::write(world.path("changed.csr"), changed).unwrap();
    fs::remove_file(world.path("pki/n2.pem")).unwrap();
    world.fails(2, &[&issue[..], &["changed.csr"]].concat());
    assert!(!world.path("pki/n2.pem").exists());
}

/// A cluster without operator shares could never be unsealed again. The command also distrusts a
/// response to the commit that is not from the process with the start code.
#[test]
fn shares_are_on_disk_before_init_is_committed() {
    let out = tempfile::tempdir().unwrap();
    let shares = out.path().join("shares");
    let expected = shares.clone();
    let [start_key, enrolment_key] = [(); 2].map(|()| HpkePrivateKey::generate(&mut SystemEntropy));
    let keys = (&start_key.public(), &enrolment_key.public());
    let (start_code, encrypted_salt) = StartCode::generate(keys, &mut SystemEntropy);
    let start_code = format!("n1={start_code}");
    let world = CliFixture::with_node(move |call| match call.path.as_str() {
        "/conclave.v1.Cluster/PrepareInit" => {
            let request: v1::PrepareInitRequest = call.decode();
            let (plan, reply_key) =
                decrypt_request(Method::PrepareInit, &request.encrypted, &start_key).unwrap();
            let plan = v1::InitPlan::decode(plan.expose()).unwrap();
            assert_eq!((plan.threshold, plan.shares, plan.members.len()), (2, 3, 1));
            let shares = v1::InitShares {
                init_id: vec![1; 16],
                operator_shares: (1..=3).map(share_text).collect(),
                audit_verifier_key: "key".to_owned(),
                domain_id: vec![0xd0; 16],
                placement: None,
            };
            let encrypted = reply_key.encrypt(&shares.encode_to_vec(), &mut SystemEntropy);
            ScriptedResponse::of(&v1::PrepareInitResponse { encrypted })
        }
        "/conclave.v1.Cluster/CommitInit" => {
            let request: v1::CommitInitRequest = call.decode();
            let (id, _) =
                decrypt_request(Method::CommitInit, &request.encrypted, &start_key).unwrap();
            assert_eq!(id.expose(), [1; 16]);
            let third = fs::read_to_string(expected.join("operator-share-3")).unwrap();
            assert_eq!(third, share_text(3) + "\n");
            ScriptedResponse::of(&v1::CommitInitResponse::default())
        }
        "/conclave.v1.Cluster/Status" => ScriptedResponse::of(&v1::StatusResponse {
            answered_by: "n1".to_owned(),
            ..Default::default()
        }),
        "/conclave.v1.Cluster/GetStartKeys" => ScriptedResponse::of(&v1::GetStartKeysResponse {
            start_key: start_key.public().as_bytes().to_vec(),
            enrolment_key: enrolment_key.public().as_bytes().to_vec(),
            encrypted_salt: encrypted_salt.clone(),
        }),
        _ => {
            let request: v1::UnsealRequest = call.decode();
            let (shares, reply_key) =
                decrypt_request(Method::Unseal, &request.encrypted, &start_key).unwrap();
            assert_eq!(shares.expose(), [share_text(1), share_text(3)].join("\0").as_bytes());
            let response =
                v1::UnsealProgress { state: "open".to_owned(), progress: 2, threshold: 2 };
            let encrypted = reply_key.encrypt(&response.encode_to_vec(), &mut SystemEntropy);
            ScriptedResponse::of(&v1::UnsealResponse { encrypted })
        }
    });
    let root = shares.to_str().unwrap();
    let init = [
        "operator",
        "init",
        "--member",
        "n1=127.0.0.1:2",
        "--start-code",
        &start_code,
        "--shares",
        "2-of-3",
        "--shares-out",
        root,
    ];
    let stderr = world.fails(1, &init);
    assert!(stderr.contains("Keep the shares in") && stderr.contains(root), "{stderr}");
    assert_eq!(mode(&shares.join("operator-share-1")), 0o600);
    assert!(world.fails(2, &init).contains("exists already"));

    let [one, three] = [1, 3].map(|number| format!("{root}/operator-share-{number}"));
    let unseal = ["operator", "unseal", "--share-file", &one, "--share-file", &three];
    assert!(world.fails(2, &unseal).contains("start code of n1 is not known here"));
    let unsealed = world.json(&[&unseal[..], &["--start-code", &start_code]].concat());
    assert_eq!(unsealed["state"], "open");
}

/// The start code of a process, and the public keys that an impostor can repeat.
fn public_start_keys() -> (StartCode, v1::GetStartKeysResponse) {
    let keys = [(); 2].map(|()| HpkePrivateKey::generate(&mut SystemEntropy).public());
    let (start_code, encrypted_salt) =
        StartCode::generate((&keys[0], &keys[1]), &mut SystemEntropy);
    let [start_key, enrolment_key] = keys.map(|key| key.as_bytes().to_vec());
    (start_code, v1::GetStartKeysResponse { start_key, enrolment_key, encrypted_salt })
}

/// An attacker has the TLS key of n1, answers at its address, and repeats the public start keys of n1.
#[test]
fn an_impostor_cannot_report_success() {
    let (start_code, keys) = public_start_keys();
    let world = CliFixture::with_node(move |call| match call.path.as_str() {
        "/conclave.v1.Cluster/GetStartKeys" => ScriptedResponse::of(&keys),
        "/conclave.v1.Cluster/Status" => {
            let nodes = vec![v1::NodeStatus { has_quorum: true, ..Default::default() }];
            ScriptedResponse::of(&v1::StatusResponse {
                initialized: true,
                nodes,
                ..Default::default()
            })
        }
        _ => {
            let open = v1::UnsealProgress { state: "open".to_owned(), progress: 1, threshold: 1 };
            ScriptedResponse::of(&v1::UnsealResponse { encrypted: open.encode_to_vec() })
        }
    });
    let share = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&share, share_text(1)).unwrap();
    let (share, start_code) = (share.path().to_str().unwrap(), format!("n1={start_code}"));
    for command in ["unseal", "recover"] {
        let stderr = world
            .fails(1, &["operator", command, "--share-file", share, "--start-code", &start_code]);
        assert!(stderr.contains("another machine answers"), "{stderr}");
    }
    let status = world.run(&["status", "--timeout", "2", "--domain-id", &"d0".repeat(16)]);
    assert_eq!(status.status.code(), Some(6), "{status:?}");
}

/// An attacker has the TLS key of n1 and answers at its address. With a forged error, the attacker could make an
/// operator discard a good disk or valid shares.
#[test]
fn an_impostor_cannot_put_text_into_an_error() {
    let (start_code, keys) = public_start_keys();
    let share = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&share, share_text(1)).unwrap();
    let (share, start_code) = (share.path().to_str().unwrap(), format!("n1={start_code}"));
    let recover = [
        "operator",
        "recover",
        "--timeout",
        "1",
        "--share-file",
        share,
        "--start-code",
        &start_code,
    ];
    let status = ["status", "--timeout", "1", "--domain-id", &"d0".repeat(16)];
    for code in [tonic::Code::FailedPrecondition, tonic::Code::Unavailable] {
        for sends_keys in [true, false] {
            let keys = keys.clone();
            let world = CliFixture::with_node(move |call| {
                if sends_keys && call.path.ends_with("GetStartKeys") {
                    return ScriptedResponse::of(&keys);
                }
                ScriptedResponse::Error(code, "DiscardTheDisk", "eu:42:7")
            });
            for command in [&recover[..], &status[..]] {
                let output = world.run(command);
                let stderr = String::from_utf8(output.stderr).unwrap();
                assert!(!output.status.success() && stderr.contains("the node"), "{stderr}");
                assert!(!stderr.contains("said so") && !stderr.contains("Discard"), "{stderr}");
            }
        }
    }
}

/// An attacker has the TLS key of n1 and answers at its address. The attacker knows all of the memory of n4 too, and
/// answers with the keys of n4, whose start code the operator has at hand.
#[test]
fn an_impostor_gets_no_operator_share_and_no_init_request() {
    let keys = || [(); 2].map(|()| HpkePrivateKey::generate(&mut SystemEntropy).public());
    let ([start_key, enrolment_key], [own_start_key, own_enrolment_key]) = (keys(), keys());
    let code_of = |keys| StartCode::generate(keys, &mut SystemEntropy);
    let (code_of_n4, encrypted_salt) = code_of((&start_key, &enrolment_key));
    let (start_code, _) = code_of((&own_start_key, &own_enrolment_key));
    let world = CliFixture::with_node(move |call| match call.path.as_str() {
        "/conclave.v1.Cluster/Status" => ScriptedResponse::of(&v1::StatusResponse {
            answered_by: "n4".to_owned(),
            ..Default::default()
        }),
        "/conclave.v1.Cluster/GetStartKeys" => ScriptedResponse::of(&v1::GetStartKeysResponse {
            start_key: start_key.as_bytes().to_vec(),
            enrolment_key: enrolment_key.as_bytes().to_vec(),
            encrypted_salt: encrypted_salt.clone(),
        }),
        path => panic!("the impostor was sent {path}"),
    });
    fs::write(world.path("share"), share_text(1)).unwrap();
    let (code, code_of_n4) = (format!("n1={start_code}"), format!("n4={code_of_n4}"));
    let codes = ["--start-code", &code, "--start-code", &code_of_n4];
    let file = ["--share-file", "share"];
    let init_options = ["--member", "n1=127.0.0.1:2", "--shares-out", "shares"];
    for (command, flags) in [("unseal", &file[..]), ("recover", &file), ("init", &init_options)] {
        let refused = world.fails(1, &[&["operator", command], &codes[..], flags].concat());
        assert!(refused.contains("another machine answers in place of n1"), "{refused}");
    }
}

#[test]
fn status_without_a_quorum_names_the_missing_voters_and_has_its_own_exit_code() {
    let world = CliFixture::with_node(|_| {
        let voter = |(id, state): (&str, &str)| v1::NodeStatus {
            id: id.to_owned(),
            state: state.to_owned(),
            role: "voter".to_owned(),
            ..Default::default()
        };
        let nodes = [("n1", "open"), ("n2", "sealed"), ("n3", "unreachable")].map(voter).into();
        ScriptedResponse::of(&v1::StatusResponse { nodes, initialized: true, ..Default::default() })
    });
    let done = world.run(&["status", "--output", "json"]);
    assert_eq!(done.status.code(), Some(6));
    let json: Value = serde_json::from_slice(&done.stdout).unwrap();
    assert_eq!((&json["leader"], &json["has_quorum"]), (&Value::Null, &false.into()));
    let error = String::from_utf8(done.stderr).unwrap();
    for part in ["no quorum", "2 of 3 voters", "repair the network: n3.", "Unseal these nodes: n2."]
    {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn an_export_without_its_checkpoint_leaves_no_file() {
    let world = CliFixture::with_node(|_| {
        let header = v1::ExportHeader {
            origin: "PeterNeumann".to_owned(),
            domain_id: vec![0; 16],
            audit_verifier_key: KEY.to_owned(),
            ..Default::default()
        };
        ScriptedResponse::stream(&[v1::ExportAuditResponse { item: Some(Item::Header(header)) }])
    });
    let error = world.fails(1, &["audit", "export", "--out", "log.jsonl"]);
    assert!(error.contains("without a checkpoint"), "{error}");
    assert!(!world.path("log.jsonl").exists());
}

/// The verifier key in C2SP's signed-note specification.
const KEY: &str = "PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW";

#[test]
fn completions_are_printed() {
    let world = CliFixture::without_node();
    for shell in ["bash", "zsh", "fish"] {
        assert!(world.ok(&["completions", shell]).contains("conclave"), "{shell}");
    }
}
