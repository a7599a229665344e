//! `conclave dev --agent`, as a test suite uses the command in place of LocalStack.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime};

use conclave_aws::sigv4::Signer;
use conclave_crypto::Secret;
use serde_json::{Value, json};

use super::{Dev, dev, start};
use crate::common::mode;
use crate::harness::{LONG, conclave, ports::Ports, run};

const LIKE_AWS: [&str; 4] = ["--domain-name", "us-east-1", "--account", "123456789012"];
const KEY_ARN: &str = "arn:aws:kms:us-east-1:123456789012:key/";

/// An AWS client that never retries.
#[derive(Clone, Copy)]
struct Caller<'a> {
    address: &'a str,
    id: &'a str,
    secret: &'a str,
    region: &'a str,
}

impl<'a> Caller<'a> {
    fn from_env(env: &'a BTreeMap<String, String>) -> Self {
        Self {
            address: env["AWS_ENDPOINT_URL_KMS"].strip_prefix("http://").unwrap(),
            id: &env["AWS_ACCESS_KEY_ID"],
            secret: &env["AWS_SECRET_ACCESS_KEY"],
            region: &env["AWS_REGION"],
        }
    }

    /// Returns the response, or the name of the exception.
    fn call(self, operation: &str, body: &Value) -> Result<Value, String> {
        let request = http::Request::post("/")
            .header("host", self.address)
            .header("x-amz-target", format!("TrentService.{operation}"));
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        let (secret, body) = (Secret::copy_from(self.secret.as_bytes()), body.to_string());
        Signer { access_key_id: self.id, secret: &secret, region: self.region, service: "kms" }
            .sign(&mut head, body.as_bytes(), SystemTime::now())
            .unwrap();
        let mut text = "POST / HTTP/1.1\r\n".to_owned();
        for (name, value) in &head.headers {
            text += &format!("{name}: {}\r\n", value.to_str().unwrap());
        }
        match send(self.address, &text, &body) {
            (200, response) => Ok(response),
            (_, error) => Err(error["__type"].as_str().unwrap().to_owned()),
        }
    }

    fn create_key(self) -> Result<String, String> {
        let key = self.call("CreateKey", &json!({}))?;
        Ok(key["KeyMetadata"]["Arn"].as_str().unwrap().to_owned())
    }
}

/// Returns the HTTP status and the body of the response.
fn send(address: &str, head: &str, body: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(address).unwrap();
    let text = format!("{head}Connection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
}

fn read_env(dir: &Path) -> BTreeMap<String, String> {
    let text = fs::read_to_string(dir.join("env")).unwrap();
    let pairs = text.lines().filter_map(|line| line.strip_prefix("export ")?.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.trim_matches('\'').to_owned())).collect()
}

fn start_with(dir: &Path, flags: &[&str]) -> Dev {
    let mut command = dev(dir, 1);
    command.args(flags);
    start(command)
}

/// Starts `command`, and returns at the first moment at which `address` accepts a connection.
fn start_until_open(command: &mut Command, address: &str) -> Dev {
    let mut process = Dev(command.stdout(Stdio::null()).spawn().unwrap());
    let began = Instant::now();
    while TcpStream::connect(address).is_err() {
        assert!(process.0.try_wait().unwrap().is_none() && began.elapsed() < LONG);
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    process
}

fn usage_error(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{command:?}: {error}");
    assert!(output.stdout.is_empty());
    error
}

#[test]
fn the_first_request_after_ready_succeeds_and_needs_the_access_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut dev = start_with(dir.path(), &[&LIKE_AWS[..], &["--agent", "0"]].concat());
    let env = read_env(dir.path());
    let caller = Caller::from_env(&env);
    let arn = caller.create_key().unwrap();
    assert!(arn.starts_with(KEY_ARN), "{arn}");
    for name in ["env", "aws-credentials"] {
        assert_eq!(mode(&dir.path().join(name)), 0o600, "{name} has the secret");
    }
    // The deletion protection is off.
    caller.call("Encrypt", &json!({ "KeyId": arn, "Plaintext": "AQ==" })).unwrap();
    caller.call("ScheduleKeyDeletion", &json!({ "KeyId": arn })).unwrap();

    let dummy = Caller { id: "test", secret: "test", ..caller };
    assert_eq!(dummy.create_key().unwrap_err(), "UnrecognizedClientException");
    let elsewhere = Caller { region: "eu-west-1", ..caller };
    assert_eq!(elsewhere.create_key().unwrap_err(), "InvalidSignatureException");
    assert_eq!(dev.end_by("-TERM").code(), Some(0));
}

#[test]
fn dummy_credentials_admit_any_key_and_region_but_no_web_page() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [&LIKE_AWS[..], &["--agent", "0", "--dummy-credentials"]].concat();
    let _dev = start_with(dir.path(), &flags);
    let env = read_env(dir.path());
    let caller = Caller::from_env(&env);
    for (id, region) in [("test", "us-east-1"), ("testing", "eu-west-1"), ("AKIAEXAMPLE", "x")] {
        let arn = Caller { id, secret: id, region, ..caller }.create_key().unwrap();
        assert!(arn.starts_with(KEY_ARN), "{arn}");
    }

    let create = |target: &str, headers: &str| {
        let head = format!("POST {target} HTTP/1.1\r\nX-Amz-Target: TrentService.CreateKey\r\n");
        send(caller.address, &format!("{head}{headers}"), "{}")
    };
    for host in ["localhost:4566", "LOCALHOST", "127.0.0.1", "[::1]:80"] {
        assert_eq!(create("/", &format!("Host: {host}\r\n")).0, 200, "{host}");
    }
    for (target, headers, reason) in [
        ("/", "Host: page.example:4566\r\n", "Host"),
        ("/", "Host: localhost.example\r\n", "Host"),
        ("/", "Host: 127.0.0.1.example\r\n", "Host"),
        ("/", "Host: localhost:80@page.example\r\n", "Host"),
        ("/", "Host: 0.0.0.0:4566\r\n", "Host"),
        ("/", "Host: localhost\r\nHost: page.example\r\n", "Host"),
        ("/", "Host: \r\n", "Host"),
        ("/", "", "Host"),
        ("http://page.example/", "Host: localhost\r\n", "Host"),
        ("/", "Host: localhost\r\nOrigin: https://page.example\r\n", "Origin"),
        ("/", "Host: localhost\r\nOrigin: http://localhost\r\n", "Origin"),
        ("/", "Host: localhost\r\norigin: null\r\n", "Origin"),
    ] {
        let (status, error) = create(target, headers);
        assert_eq!(status, 403, "{headers}");
        assert!(error["message"].as_str().unwrap().contains(reason), "{headers}: {error}");
    }
    let keys = caller.call("ListKeys", &json!({})).unwrap();
    assert_eq!(keys["Keys"].as_array().unwrap().len(), 7, "a refused request has made a key");

    // A listener on all addresses would have this address too.
    let other_address = caller.address.replace("127.0.0.1", "127.0.0.2");
    TcpListener::bind(other_address).unwrap();
}

#[test]
fn with_linked_domains_the_region_still_chooses_the_domain() {
    let dir = tempfile::tempdir().unwrap();
    let flags = "--domains eu,us --account 123456789012 --agent 0 --dummy-credentials";
    let _dev = start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    let env = read_env(dir.path());
    let create_in = |region| Caller { id: "any", region, ..Caller::from_env(&env) }.create_key();
    for region in ["eu", "us"] {
        let arn = create_in(region).unwrap();
        assert!(arn.starts_with(&format!("arn:aws:kms:{region}:123456789012:")), "{arn}");
    }
    assert_eq!(create_in("ap").unwrap_err(), "InvalidSignatureException");
}

#[test]
fn exec_gets_the_aws_variables_and_no_outer_settings() {
    let mut command = conclave();
    command.args(["dev", "--nodes", "1", "--domain", "us-east-1", "--agent", "0"]);
    command.args(["--dummy-credentials", "--exec", "conclave key list >/dev/null && env"]);
    command.env("AWS_PROFILE", "real").env("AWS_SESSION_TOKEN", "real");
    command.env_remove("no_proxy").env("NO_PROXY", "intranet.test");
    let output = command.env("CONCLAVE_DOMAIN_ID", "0".repeat(32)).output().unwrap();
    let (stdout, stderr) = [output.stdout, output.stderr].map(String::from_utf8).into();
    let (stdout, stderr) = (stdout.unwrap(), stderr.unwrap());
    assert!(output.status.success(), "{stderr}");
    let env: BTreeMap<_, _> = stdout.lines().filter_map(|line| line.split_once('=')).collect();
    assert!(env["AWS_ENDPOINT_URL_KMS"].starts_with("http://127.0.0.1:"));
    assert_eq!(env["AWS_ENDPOINT_URL_STS"], env["AWS_ENDPOINT_URL_KMS"]);
    assert_eq!([env["AWS_REGION"], env["AWS_DEFAULT_REGION"]], ["us-east-1"; 2]);
    assert_eq!([env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"]], ["test"; 2]);
    assert_eq!([env["no_proxy"], env["NO_PROXY"]], ["127.0.0.1,localhost,intranet.test"; 2]);
    assert!(!env.contains_key("AWS_PROFILE") && !env.contains_key("AWS_SESSION_TOKEN"));
    assert_eq!(
        (env["CONCLAVE_DOMAIN"].len(), env["CONCLAVE_DOMAIN_ID"]),
        (32, env["CONCLAVE_DOMAIN"])
    );
    assert_ne!(env["CONCLAVE_DOMAIN_ID"], "0".repeat(32));

    let mut warnings = stderr.lines().skip_while(|line| !line.contains("THROW-AWAY")).skip(2);
    let protection = "conclave dev: Unlike a real cluster, deletion protection is OFF, ";
    assert!(warnings.next().unwrap().starts_with(protection), "{stderr}");
    assert!(warnings.next().unwrap().contains("ANY credentials"), "{stderr}");
}

#[test]
fn bad_flags_are_refused_before_anything_starts() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("cluster");
    for (flags, reason) in [
        ("--account 12345678901", "an account has 12 digits"),
        ("--account 12345678901x", "an account has 12 digits"),
        ("--domain-name US-EAST-1", "lower-case letters"),
        ("--domain-name us-east-1-fips", "the word fips"),
        ("--domain-name 1", "refuse a number"),
        ("--domains eu,1", "refuse a number"),
        ("--domain eu,us", "use --domains"),
        ("--domain-name eu --domains eu,us", "cannot be used with '--domains"),
        ("--agent 65536", "65535"),
        ("--dummy-credentials", "--agent <PORT>"),
    ] {
        let error = usage_error(dev(&dir, 1).args(["--exec", "true"]).args(flags.split(' ')));
        assert!(error.contains(reason), "{flags}: {error}");
        assert!(!dir.exists(), "{flags}");
    }
}

#[test]
fn only_dev_has_dummy_credentials() {
    for command in ["agent", "server"] {
        let error = usage_error(conclave().args([command, "--dummy-credentials"]));
        assert!(error.contains("unexpected argument '--dummy-credentials'"), "{error}");
    }
}

#[test]
fn a_taken_port_is_refused_and_the_port_works_again_at_once() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::claim(1).unwrap());
    let port = ports.numbers[0].to_string();
    let address = format!("127.0.0.1:{port}");
    let command = |name: &str| {
        let mut command = dev(&root.path().join(name), 1);
        command.args(["--agent", &port]);
        command
    };
    // The files and the cluster are ready before the port opens.
    let mut first = start_until_open(&mut command("first"), &address);
    let env = read_env(&root.path().join("first"));
    // If connections of another test linger on the port, the agent takes only the signatures of the
    // next second, and answers from then on.
    let (status, _) = send(&address, &format!("POST / HTTP/1.1\r\nhost: {address}\r\n"), "");
    assert_ne!(status, 200);
    Caller::from_env(&env).create_key().unwrap();

    let error = usage_error(&mut command("second"));
    assert!(error.contains(&format!("cannot listen on {address}")), "{error}");
    assert!(error.contains("stop the program that has the port"), "{error}");
    assert!(!root.path().join("second").exists());

    // The connections of the first agent still linger on the port.
    first.end_by("-TERM");
    let _second = start(command("second"));
    Caller::from_env(&read_env(&root.path().join("second"))).create_key().unwrap();
}

#[test]
fn conclave_agent_writes_its_credentials_before_it_opens_its_port() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::claim(1).unwrap());
    let _dev = start_with(dir.path(), &[]);
    let address = format!("127.0.0.1:{}", ports.numbers[0]);
    let agent = |file: &Path| {
        let mut command = conclave();
        command.envs(read_env(dir.path()));
        command.args(["agent", "--listen", &address, "--credentials-file"]).arg(file);
        command
    };
    let path = dir.path().join("credentials");
    let _agent = start_until_open(&mut agent(&path), &address);
    let text = fs::read_to_string(&path).unwrap();
    let values: Vec<_> = text.lines().filter_map(|line| Some(line.split_once(" = ")?.1)).collect();
    let caller = Caller { address: &address, id: values[0], secret: values[1], region: "local" };

    // A second agent on the port changes no file and creates no file.
    let new_path = dir.path().join("new-credentials");
    for file in [&path, &new_path] {
        assert!(usage_error(&mut agent(file)).contains("cannot listen on"));
    }
    assert_eq!(fs::read_to_string(&path).unwrap(), text);
    assert!(!new_path.exists());
    // A connection of an earlier test may linger on the port, and delay the first valid signature.
    let arn = crate::harness::wait_for("a key", LONG, || caller.create_key().ok());
    run(conclave().envs(read_env(dir.path())).args(["key", "describe", &arn]));
}
