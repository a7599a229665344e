//! The examples of `conclave-client`, and through them `Client::from_env`, under `conclave dev`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_prerequisites::has;
use serde_json::{Value, json};

use crate::harness::{Cluster, run};

const OUTPUTS: [(&str, &str); 3] = [
    ("encrypt", "tenant a: hello\ntenant b: InvalidCiphertextException\n"),
    ("envelope", "decrypted 1048576 bytes, equal to the original: true\n"),
    ("sign", "pay 10: valid is true\npay 99: KMSInvalidSignatureException\n"),
];

fn path_of(example: &str) -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_conclave")).with_file_name("examples").join(example)
}

/// Cargo builds the examples of another crate only for the tests of the whole workspace.
fn has_examples() -> bool {
    let mut names = OUTPUTS.iter().map(|(name, _)| *name).chain(["encrypt_field", "sign_token"]);
    let are_built = names.all(|name| path_of(name).exists());
    has("`cargo build --workspace --examples`", are_built)
}

fn example(name: &str, cluster: &Cluster) -> Command {
    let mut command = Command::new(path_of(name));
    command.env_clear().envs(cluster.env()).current_dir(cluster.dir.path());
    command
}

fn assert_fails(command: &mut Command, cause: &str) {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{cause}: {output:?}");
}

#[test]
fn the_examples_encrypt_and_sign() {
    if !has_examples() {
        return;
    }
    let cluster = Cluster::start(1);
    for (name, expected) in OUTPUTS {
        assert_eq!(String::from_utf8(run(&mut example(name, &cluster))).unwrap(), expected);
    }
}

#[test]
fn the_example_encrypts_fields_under_a_customers_key() {
    if !has_examples() {
        return;
    }
    let cluster = Cluster::start(1);
    run(cluster.cli().args(["key", "create", "--alias", "customer-17"]));
    assert_eq!(run(&mut example("encrypt_field", &cluster)), b"ada@example.com\n");

    run(cluster.cli().args(["key", "disable", "customer-17"]));
    assert_fails(&mut example("encrypt_field", &cluster), "is disabled");
}

#[test]
fn the_example_signs_a_token_with_a_key_of_the_published_set() {
    if !has_examples() {
        return;
    }
    let cluster = Cluster::start(1);
    let command = |line: &str| {
        let mut command = cluster.cli();
        command.args(line.split(' ')).current_dir(cluster.dir.path());
        command
    };
    run(&mut command("key create --alias tokens --spec ECC_NIST_P256 --usage SIGN_VERIFY"));
    let set = run(&mut command("key public-key --jwks tokens"));
    let set: Value = serde_json::from_slice(&set).unwrap();

    let token = String::from_utf8(run(&mut example("sign_token", &cluster))).unwrap();
    let (message, signature) = token.trim_end().rsplit_once('.').unwrap();
    let header = URL_SAFE_NO_PAD.decode(message.split_once('.').unwrap().0).unwrap();
    let header: Value = serde_json::from_slice(&header).unwrap();
    assert_eq!(header, json!({ "alg": "ES256", "kid": set["keys"][0]["kid"] }));

    fs::write(cluster.dir.path().join("message"), message).unwrap();
    fs::write(cluster.dir.path().join("signature"), signature).unwrap();
    let verify = "key verify tokens --algorithm ECDSA_SHA_256 --jwt --in message";
    run(command(verify).args(["--signature", "signature"]));
}

#[test]
fn from_env_reads_the_variables_and_files_of_the_command_line() {
    if !has_examples() {
        return;
    }
    let cluster = Cluster::start(1);
    let program = || example("encrypt", &cluster);
    let path = |name: &str| cluster.dir.path().join(name);
    let endpoints = &cluster.env()["CONCLAVE_ENDPOINTS"];
    let domain = &cluster.env()["CONCLAVE_DOMAIN_ID"];

    assert_fails(program().env_clear(), "`conclave dev");
    assert_fails(program().env("CONCLAVE_ENDPOINTS", ","), "no endpoints; set CONCLAVE_ENDPOINTS");
    assert_fails(program().env("CONCLAVE_ENDPOINTS", "http://a:1"), "the scheme is not https");
    assert_fails(program().env("CONCLAVE_CLIENT_KEY", ""), "CONCLAVE_CLIENT_KEY is not set");
    assert_fails(program().env("CONCLAVE_CLIENT_KEY", "pki/absent.key"), "absent.key");
    for variable in ["CONCLAVE_DOMAIN_ID", "CONCLAVE_DOMAIN"] {
        assert_fails(program().env(variable, "x"), &format!("{variable}: "));
    }

    // A profile replaces the variables, and its name never falls back to them.
    let table = format!(
        "[eu]\nendpoints = [{endpoints:?}]\ndomain_id = {domain:?}\nca_cert = 'ca.pem'\n\
         client_cert = 'dev.pem'\nclient_key = 'dev.key'\n"
    );
    fs::write(path("pki/profiles.toml"), table).unwrap();
    let mut profiled = program();
    profiled.env_clear().env("CONCLAVE_PROFILES", "pki/profiles.toml");
    assert_fails(&mut profiled, "set CONCLAVE_PROFILE to one of eu");
    run(profiled.env("CONCLAVE_PROFILE", "eu").env("CONCLAVE_ENDPOINTS", "no endpoint"));
    assert_fails(profiled.env("CONCLAVE_PROFILE", "us"), "has no profile for the domain");
    assert_fails(program().env("CONCLAVE_PROFILE", "eu"), "needs a file of profiles");

    // With temporary credentials, the client never falls back to its certificate.
    conclave_pki::write_private(&path("session"), b"{}").unwrap();
    assert_fails(program().env("CONCLAVE_SESSION_FILE", "session"), "no temporary credentials");
    assert_fails(
        profiled.env("CONCLAVE_PROFILE", "eu").env("CONCLAVE_SESSION_FILE", "session"),
        "conflicts",
    );

    run(program().env("CONCLAVE_RECOVERY_FILE", "recoveries"));
    assert!(path("recoveries").exists());
    assert_fails(program().env("CONCLAVE_RECOVERY_FILE", "env"), "is no recovery file");
    assert_fails(program().env("CONCLAVE_RECOVERY_FILE", ""), "CONCLAVE_RECOVERY_FILE is empty");

    // A renewal has replaced the certificate, but not yet the key.
    fs::rename(path("pki/dev.key"), path("pki/dev.key.renewing")).unwrap();
    fs::copy(path("pki/auditor.key"), path("pki/dev.key")).unwrap();
    run(&mut program());
}
