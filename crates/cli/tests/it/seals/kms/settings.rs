//! `[seal.kms]` in the configuration. The tests only parse, and connect to nothing.

use std::fs;

use conclave_server::Config;

use super::assert_has;

const NODE: &str = r#"
data_dir = "data"
api = { listen = "127.0.0.1:7400" }
peer = { listen = "127.0.0.1:7401" }
tls = { ca = "ca.pem", cert = "n1.pem", key = "n1.key" }
[seal]
type = "kms"
"#;
const AWS: &str = r#"
[seal.kms]
provider = "aws"
key_arn = "arn:aws:kms:eu-west-1:111122223333:key/1234"
endpoint = "https://kms.example.test"
credentials = { source = "file", path = "credentials" }
"#;
const CONCLAVE: &str = r#"
[seal.kms]
provider = "conclave"
key_arn = "arn:aws:kms:root:111122223333:key/1234"
endpoints = ["https://r1.example.test:7400"]
domain = "0123456789abcdef0123456789abcdef"
ca = "root-ca.pem"
cert = "seal.pem"
key = "seal.key"
"#;

#[test]
fn unsafe_or_incomplete_settings_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    std::os::unix::fs::symlink("data", dir.path().join("link")).unwrap();
    let load = |sections: &str| {
        let path = dir.path().join("conclave.toml");
        fs::write(&path, format!("{NODE}{sections}")).unwrap();
        Config::load(&path).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!([load(AWS), load(CONCLAVE)], [Ok(()), Ok(())]);
    let source = r#"source = "file", path = "credentials""#;
    let in_data_dir = "must be outside data_dir";
    for (sections, reason) in [
        (String::new(), "needs a [seal.kms] section"),
        (AWS.replace("key/1234", "alias/n1"), "no alias"),
        (AWS.replace("credentials = {", "# {"), "has no default"),
        (AWS.replace(source, "source = 'default'"), "unknown variant"),
        (AWS.replace(source, "source = 'environment', secret = 'x'"), "unknown field"),
        (AWS.replace("https://", "https://München."), "in ASCII"),
        (AWS.replace("https", "http"), "only a loopback address may use http"),
        (AWS.replace("//kms", "//user:password@kms"), "(not shown)"),
        (
            AWS.replace(source, "source = 'container', endpoint = 'http://a.example.test'"),
            "may use http",
        ),
        (AWS.replace("\"credentials\"", "'data/credentials'"), in_data_dir),
        (AWS.replace("\"credentials\"", "'link/credentials'"), in_data_dir),
        (AWS.replace(source, "source = 'container', token_file = 'x/../data/token'"), in_data_dir),
        (CONCLAVE.replace("seal.key", "data/seal.key"), in_data_dir),
        (CONCLAVE.replace("domain =", "# "), "missing field `domain_id`"),
        (CONCLAVE.replace("0123456789abcdef0", "root"), "the id of the sealing domain"),
        (CONCLAVE.replace("\"https://r1.example.test:7400\"", ""), "1 to 32 API addresses"),
        (format!("{AWS}{}", AWS.replace("seal.kms", "seal.previous_kms")), "is also the key"),
    ] {
        assert_has(&load(&sections).expect_err(&sections), reason);
    }
}
