//! `conclave server --check` with each source of AWS credentials, and with a KMS that misbehaves.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::mock_aws::{MockAws, SESSION_TOKEN};
use super::{KmsKey, assert_has, check_warnings, write_private, write_seal};
use crate::harness::{conclave, run, spare_node};

const ARN: &str = "arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab";
const PROFILES: &str = "[other]\naws_access_key_id = OFOTHER\naws_secret_access_key = dummy\n\n\
    [default]\n# a comment\naws_access_key_id = OFFILE\naws_secret_access_key = dummy\n";
const FILE: &str = r#"source = "file", path = "credentials""#;

/// The files of an empty node whose KMS is a mock.
struct Setup {
    dir: tempfile::TempDir,
    config: PathBuf,
    aws: MockAws,
}

impl Setup {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = dir.path().join("pki");
        run(conclave().args(["pki", "init", "--cluster", "test", "--dir"]).arg(&pki));
        let config = spare_node(&pki, dir.path(), "n1").config;
        write_private(&dir.path().join("credentials"), PROFILES);
        fs::write(dir.path().join("token"), "pod-token\n").unwrap();
        Self { dir, config, aws: MockAws::start() }
    }

    /// The warnings, and the requests. The environment offers every source that an AWS SDK tries.
    fn check(&self, source: &str) -> (String, Vec<String>) {
        let url = self.aws.url.as_str();
        let source = source.replace("URL", url);
        let access =
            format!("provider = \"aws\"\nendpoint = {url:?}\ncredentials = {{ {source} }}");
        write_seal(&self.config, &KmsKey { arn: ARN.to_owned(), access }.seal());
        let env = [
            ("AWS_ACCESS_KEY_ID", "OFENVIRONMENT"),
            ("AWS_SECRET_ACCESS_KEY", "dummy"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{url}/v1/credentials")),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url),
        ];
        (check_warnings(&self.config, &env), self.aws.take_requests())
    }

    /// Asserts an Encrypt and a Decrypt with the access key `id`, and returns the earlier requests.
    #[track_caller]
    fn assert_works(&self, source: &str, id: &str) -> Vec<String> {
        let (warnings, mut requests) = self.check(source);
        assert!(!warnings.contains("seal"), "{warnings}");
        for (request, operation) in
            requests.split_off(requests.len() - 2).iter().zip(["Encrypt", "Decrypt"])
        {
            assert_has(request, &format!("x-amz-target: TrentService.{operation}"));
            assert_has(request, &format!("Credential={id}/"));
            assert_has(request, "/eu-west-1/kms/aws4_request");
            assert_has(request, &format!(r#""KeyId":"{ARN}""#));
            assert_has(request, r#""conclave-node":"n1""#);
            let is_temporary = !requests.is_empty() && !requests[0].contains("TrentService");
            assert_eq!(request.contains(";x-amz-security-token;"), is_temporary, "{request}");
            assert_eq!(request.contains(SESSION_TOKEN), is_temporary, "{request}");
        }
        requests
    }
}

#[test]
fn credentials_come_from_the_named_source_and_from_no_other() {
    let setup = Setup::new();
    assert!(setup.assert_works(FILE, "OFFILE").is_empty());
    assert!(setup.assert_works(&format!("{FILE}, profile = 'other'"), "OFOTHER").is_empty());
    assert!(setup.assert_works("source = 'environment'", "OFENVIRONMENT").is_empty());

    let sts = "source = 'web-identity', endpoint = 'URL', token_file = 'token', role_arn = 'arn:aws:iam::111122223333:role/n1'";
    let requests = setup.assert_works(sts, "OFSTS");
    assert_has(&requests[0], "Action=AssumeRoleWithWebIdentity");
    assert_has(&requests[0], "&WebIdentityToken=pod-token");
    let container = "source = 'container', endpoint = 'URL/v1/credentials', token_file = 'token'";
    assert_has(&setup.assert_works(container, "OFCONTAINER")[0], "authorization: pod-token\r\n");
    let requests =
        setup.assert_works("source = 'instance-metadata', endpoint = 'URL'", "OFINSTANCE");
    assert_has(&requests[0], "PUT /latest/api/token");
    assert_has(&requests[2], "x-aws-ec2-metadata-token: metadata-token\r\n");

    let parts =
        [r#"{"alg":"RS256"}"#, r#"{"https://aws.amazon.com/role_session_name":"pod"}"#, "x"];
    let naming_token = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    fs::write(setup.dir.path().join("token"), naming_token).unwrap();
    assert_has(&setup.assert_works(sts, "OFSTS")[0], "&RoleSessionName=pod&");

    let file = setup.dir.path().join("credentials");
    let assert_fails = |source: &str, reason: &str| {
        let (warnings, requests) = setup.check(source);
        assert_has(&warnings, reason);
        assert!(requests.is_empty() && !warnings.contains("dummy"), "{warnings}: {requests:?}");
    };
    assert_fails(&FILE.replace("\"credentials\"", "'missing'"), "No such file");
    assert_fails(&format!("{FILE}, profile = 'n1'"), "the section [n1] is missing");
    assert_fails(&sts.replace("'token'", "'missing'"), "No such file");
    write_private(&file, format!("{PROFILES}aws_secret_access_key = dummy2\n"));
    assert_fails(FILE, "has aws_secret_access_key twice");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    assert_fails(FILE, "is open to every user");
}

#[test]
fn a_credentials_file_is_read_however_it_was_saved() {
    let setup = Setup::new();
    let windows = format!("\u{feff}{}", PROFILES.replace('\n', " \r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows.as_bytes(), &utf16, PROFILES.trim_end().replace('\n', "\r").as_bytes()] {
        write_private(&setup.dir.path().join("credentials"), bytes);
        setup.assert_works(FILE, "OFFILE");
        setup.assert_works(&format!("{FILE}, profile = 'other'"), "OFOTHER");
    }
}

#[test]
fn a_bad_response_is_retried_or_named_and_reveals_no_secret() {
    let setup = Setup::new();
    let throttled = ("400 Bad Request", r#"{"__type":"ThrottlingException"}"#);
    setup.aws.plan(&[throttled, ("503 Unavailable", "")]);
    assert_eq!(setup.assert_works(FILE, "OFFILE").len(), 2);

    let credentials =
        format!(r#"{{"AccessKeyId":"A","SecretAccessKey":"dummy","Token":"{SESSION_TOKEN}"}}"#);
    let quoting = format!(
        r#"{{"__type":"a#InvalidSignatureException","message":"\u001b[2J{SESSION_TOKEN}"}}"#
    );
    let blob = ("200 OK", r#"{"CiphertextBlob":"AAAA"}"#);
    let denied = ("400 Bad Request", r#"{"__type":"AccessDeniedException"}"#);
    let long = "x".repeat(70_000);
    let cases: [(&[(&'static str, &str)], &str); 6] = [
        (&[("400 Bad Request", &quoting)], "InvalidSignatureException: ?[2J(session token)"),
        (&[("307 Moved\r\nlocation: /elsewhere", "")], "HTTP 307"),
        (&[("200 OK", "<html>")], "sent no CiphertextBlob"),
        (&[("200 OK", &long)], "more than 64 KiB"),
        (&[blob, denied], "refused Decrypt: AccessDeniedException"),
        (&[blob, ("200 OK", r#"{"Plaintext":"AAAA"}"#)], "does not return what it has encrypted"),
    ];
    for (responses, reason) in cases {
        // An oversized response counts as a failed connection, which gets three attempts.
        let times = if reason.contains("KiB") { 3 } else { 1 };
        let planned = [&[("200 OK", credentials.as_str())], &*responses.repeat(times)].concat();
        setup.aws.plan(&planned);
        let (warnings, requests) =
            setup.check("source = 'container', endpoint = 'URL/v1/credentials'");
        assert_has(&warnings, reason);
        assert_eq!(requests.len(), planned.len(), "{reason}");
        assert!(!warnings.contains("dummy"), "{warnings}");
    }
}
