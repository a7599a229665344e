//! The settings outside the sections, and the rules across sections.

use super::*;

const GOOD: &str = r#"
    data_dir = "data"
    zone = "eu-west"
    api = { listen = "127.0.0.1:7400" }
    peer = { listen = "0.0.0.0:7401", advertise = "n1.example.test:7401" }
    tls = { ca = "ca.pem", cert = "/etc/n1.pem", key = "n1.key" }
"#;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Path::new("/etc/conclave/c.toml"), Path::new("/etc/conclave"))
}

#[test]
fn a_missing_directory_does_not_hide_a_path_into_the_data_directory() {
    let error = parse(&format!("cache_dir = 'missing/../data/x'\n{GOOD}")).unwrap_err();
    assert!(error.to_string().contains("outside data_dir"), "{error}");
}

#[test]
fn relative_paths_are_relative_to_the_file() {
    let config = parse(GOOD).unwrap();
    assert_eq!(config.data_dir, Path::new("/etc/conclave/data"));
    assert_eq!(config.tls.cert, Path::new("/etc/n1.pem"));
    assert_eq!(config.peer.advertise, "n1.example.test:7401");
}

#[test]
fn every_setting_of_release_b0f2417_is_accepted() {
    let old = include_str!("b0f2417.toml");
    for (from, to) in [
        ("", ""),
        ("token_label = \"n1\"", "token_serial = \"0123456789abcdef\""),
        ("token_label = \"n1\"", "slot = 0"),
        ("pin_file", "pin_env"),
        ("pin_file", "pin_credential"),
    ] {
        let warnings = parse(&old.replacen(from, to, 1)).unwrap().warnings;
        let region = warnings.iter().find(|(key, _)| *key == "region");
        assert!(region.is_some_and(|(_, text)| text.contains("--region")), "{warnings:?}");
    }
}

#[test]
fn an_ambiguous_duration_is_named() {
    let with_age = |age| parse(&format!("{GOOD}\nrestart_readiness.proof_age_max = '{age}'"));
    let released = with_age("3M").unwrap();
    assert_eq!(released.restart_readiness.proof_age_max.as_secs(), 3 * 2_630_016);
    let mut warnings = released.warnings.iter();
    assert!(warnings.any(|(_, text)| text.starts_with("counts as 3months, but M could")));
    for (age, cause) in [("30M", "minutes or months"), ("30", "no unit"), ("3y", "to 730d")] {
        let error = with_age(age).unwrap_err().to_string();
        assert!(error.contains("proof_age_max") && error.contains(cause), "{error}");
    }
}

#[test]
fn an_invalid_value_is_refused_with_its_key() {
    for (from, to, names) in [
        ("zone", "znoe", "znoe"),
        ("data_dir", "cache_dir = 'data'\ndata_dir", "cache_dir"),
        (
            "data_dir",
            "start_code_file = '/etc/../etc/conclave/data/code'\ndata_dir",
            "start_code_file",
        ),
        ("data_dir", "worker_threads = 0\ndata_dir", "worker_threads"),
        ("127.0.0.1:7400", "0.0.0.0:7400", "api.advertise"),
        ("127.0.0.1:7400", "localhost", "api.listen"),
        ("eu-west", "EU", "zone"),
    ] {
        let error = parse(&GOOD.replace(from, to)).unwrap_err().to_string();
        assert!(error.contains(names), "{error}");
    }
    let slow = format!("{GOOD}\nraft = {{ heartbeat_ms = 500 }}");
    assert!(parse(&slow).unwrap_err().to_string().contains("heartbeat_ms"));
}

#[test]
fn a_value_that_cannot_mean_what_was_written_starts_with_a_warning() {
    let warned = |text: &str| -> Vec<&str> {
        parse(text).unwrap().warnings.iter().map(|(key, _)| key).collect()
    };
    let hsm = "pkcs11 = { module = '/m.so', slot = 0, pin_env = 'PIN' }";
    for (line, keys) in [
        ("", &[][..]),
        ("log.level = 'warning'", &["log.level"]),
        ("cache_dir = '~/cache'", &["cache_dir"]),
        ("start_code_file = '$RUNTIME_DIRECTORY/code'", &["start_code_file"]),
        ("backup = { to = 's3://bucket/a:b', every = '1day' }", &[]),
        ("backup.to = 's3:/bucket'", &["backup.to"]),
        ("backup.to = 'host:/backups'", &["backup.to"]),
        ("backup = { to = '/backups/a:b', every = '10M' }", &["backup.every"]),
        ("sigv4.listen = '127.0.0.1:0'", &["sigv4.listen"]),
        ("probe = { listen = '[::1]:7402', allow_remote = true }", &["probe.allow_remote"]),
        (&format!("seal = {{ {hsm} }}"), &["seal.type"]),
        (&format!("seal = {{ type = 'operator', {hsm} }}"), &[]),
    ] {
        assert_eq!(warned(&format!("{GOOD}\n{line}")), keys, "{line}");
    }
    assert_eq!(warned(&GOOD.replace("n1.example.test", "[::]")), ["peer.advertise"]);
}

#[test]
fn limits_are_bounded_and_fit_together() {
    let with = |limits: &str| parse(&format!("{GOOD}\nlimits = {{ {limits} }}"));
    let few = with("connections = 64").unwrap().limits;
    assert_eq!((few.connections, few.connections_per_address), (64, 64));
    for (limits, names) in [
        ("connections = 1", "limits.connections"),
        ("connections = 64, connections_per_address = 65", "connections_per_address"),
        ("requests_per_second = 0", "requests_per_second"),
        ("burst = 1_000_001", "burst"),
        ("account_requests_per_second = 0", "account_requests_per_second"),
        ("brust = 1", "brust"),
    ] {
        let error = with(limits).unwrap_err().to_string();
        assert!(error.contains(names), "{error}");
    }
}

#[test]
fn secrets_use_the_best_pages_by_default() {
    let with = |pages: &str| parse(&format!("{GOOD}\nmemory = {{ secret_pages = {pages:?} }}"));
    assert_eq!(parse(GOOD).unwrap().secret_pages, PageKind::Secret);
    assert_eq!(with("mlock").unwrap().secret_pages, PageKind::Locked);
    assert!(with("heap").unwrap_err().to_string().contains("secret_pages"));
}

#[test]
fn the_probe_is_off_and_loopback_only_by_default() {
    let with = |probe: &str| parse(&format!("{GOOD}\nprobe = {{ {probe} }}"));
    assert_eq!(parse(GOOD).unwrap().probe, None);
    let probe = with(r#"listen = "127.0.0.1:7402""#).unwrap().probe.unwrap();
    assert!(!probe.metrics);
    for remote in ["0.0.0.0:7402", "[::]:7402", "10.0.0.1:7402"] {
        let error = with(&format!("listen = {remote:?}")).unwrap_err().to_string();
        assert!(error.contains("allow_remote"), "{error}");
        with(&format!("listen = {remote:?}, allow_remote = true")).unwrap();
    }
    assert!(with("metrics = true").is_err());
}

const TOKEN_STORE: &str = "[key_stores.main]\nmodule = '/m.so'\ntoken_label = 'prod'\n";
const KMS_STORE: &str = r#"
    [key_stores.main]
    provider = "conclave"
    key_arn = "arn:aws:kms:root:123456789012:key/1111"
    other_keys = { next = "arn:aws:kms:root:123456789012:key/2222" }
    endpoints = ["https://r1.example.test:7400"]
    domain_id = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
    ca = "ca.pem"
    cert = "store.pem"
    key = "store.key"
"#;

fn parse_with_store(store: &str) -> Result<Config, ConfigError> {
    let seal = "seal.pkcs11 = { module = '/m.so', token_label = 'n1', pin_env = 'SEAL_PIN' }";
    parse(&format!("{GOOD}\ndomain_id = '{}'\n{seal}\n{store}", "a".repeat(32)))
}

#[test]
fn a_key_store_is_a_token_or_another_kms() {
    use conclave_key_store::DeviceSettings::{Kms, Token};
    let stores = parse_with_store(&format!("{TOKEN_STORE}account = 'pay'")).unwrap().key_stores;
    let [StoreSettings { account, device: Token(token), .. }] = &stores[..] else { panic!() };
    assert_eq!((account.as_deref(), token.calls), (Some("pay"), 8));
    assert_eq!(token.hidden_variables, ["SEAL_PIN"]);

    let stores = parse_with_store(KMS_STORE).unwrap().key_stores;
    let [StoreSettings { device: Kms(remote), .. }] = &stores[..] else { panic!() };
    assert_eq!(remote.kms.secret_file(), Some(Path::new("/etc/conclave/store.key")));
    assert!(remote.other_keys.keys().map(|label| label.as_str()).eq(["main.next"]));
}

#[test]
fn an_unsafe_or_invalid_key_store_is_refused_with_its_name() {
    for (store, from, to, cause) in [
        (TOKEN_STORE, "'prod'", "'n1'", "seals this node"),
        (TOKEN_STORE, "'prod'", "'prod'\npin = 'hunter2'", "conclave hsm connect"),
        (TOKEN_STORE, "'prod'", "'prod'\npin_file = 'hunter2'", "conclave hsm connect"),
        (TOKEN_STORE, "'prod'", "'prod'\ncalls = 0", "calls = 0"),
        (TOKEN_STORE, "'prod'", "'prod'\ncals = 1", "cals"),
        (TOKEN_STORE, "'prod'", "'prod'\nslot = 1", "2 of them"),
        (TOKEN_STORE, "'prod'", "'prod'\naccount = 123456789012", "in quotes"),
        (TOKEN_STORE, "/m.so", "m.so", "absolute path"),
        (TOKEN_STORE, "module", "modul", "`module` for a token"),
        (KMS_STORE, "key/1111", "alias/store", "no alias"),
        (KMS_STORE, "key/2222", "alias/store", "no alias"),
        (KMS_STORE, "key/1111", "key/mrk-1111", "multi-region"),
        (KMS_STORE, "key/2222", "key/mrk-2222", "multi-region"),
        (KMS_STORE, "next", "default", "label of another key"),
        (KMS_STORE, &"b".repeat(32), &"a".repeat(32), "own domain"),
        (KMS_STORE, "store.key", "data/store.key", "outside data_dir"),
    ] {
        let error = parse_with_store(&store.replace(from, to)).unwrap_err().to_string();
        assert!(error.contains("key_stores.main") && error.contains(cause), "{error}");
        assert!(!error.contains("seal.pkcs11") && !error.contains("hunter2"), "{error}");
    }
    assert!(parse_with_store(&TOKEN_STORE.replace("main", "'a.b'")).is_err());
}
