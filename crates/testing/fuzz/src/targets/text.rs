//! Targets for saved text, configuration, certificates, names, addresses and times.

use std::path::Path;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_client::{Endpoint, RequestId, Revision};
use conclave_input::time::{Direction, Time, parse_date, parse_duration, parse_time};
use conclave_input::{Input, Limit, decode_text, decode_verbatim, split_tokens, syntax_error};
use conclave_kms::params::PrincipalName;
use conclave_kms::{AliasName, KeyId, KeyRef};
use conclave_pki::{ClusterName, Identity, IdentityKind, NodeName, TlsMaterial, inspect};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use crate::Target;
use crate::input::{split_selector, with_selector};

pub(super) const CONFIG_TOML: Target =
    Target { name: "config_toml", run: config_toml, valid: configs, smoke_cases: 9_000 };

pub(super) const CERTIFICATE: Target =
    Target { name: "certificate", run: certificate, valid: certificates, smoke_cases: 12_000 };

pub(super) const CERTIFICATE_PATH: Target =
    Target { name: "certificate_path", run: path, valid: valid_paths, smoke_cases: 3_000 };

pub(super) const NAMES_AND_ADDRESSES: Target =
    Target { name: "names_and_addresses", run: names, valid: valid_names, smoke_cases: 36_000 };

pub(super) const SAVED_TEXT: Target =
    Target { name: "saved_text", run: saved_text, valid: saved_texts, smoke_cases: 5_000 };

const PREFIXES: [&str; 2] = ["conclave-join-1:", "conclave-approval-1:"];

/// The readers of a whole text and of a stream agree, and a token is stable once restored.
fn saved_text(saved: &[u8]) -> bool {
    let input = || Input::from_reader(Path::new("input"), saved);
    let limit = Limit::new("a text", 2 * saved.len());
    let _ = (decode_verbatim(saved), input().pem(), input().text(Limit::new("a text", 16)));
    let Ok(text) = decode_text(saved) else {
        assert!(input().text(limit).is_err());
        return false;
    };
    assert!(!text.contains(['\r', '\0']) && !text.starts_with('\u{feff}'));
    assert_eq!(input().text(limit).expect("a text within the limit"), text);
    let mut lines = input().lines(limit).expect("a text has lines");
    for line in text.split_inclusive('\n').filter(|line| !line.trim_ascii().is_empty()) {
        assert_eq!(lines.next_line().expect("a short line"), Some(line.as_bytes()));
    }
    assert_eq!(lines.next_line().expect("the end"), None);
    if let Ok(tokens) = split_tokens(&text, &PREFIXES) {
        let printed = tokens.iter().map(|token| format!("{}\n", **token)).collect::<String>();
        assert_eq!(split_tokens(&printed, &PREFIXES), Ok(tokens));
    }
    assert!(syntax_error(&text, saved.len() / 2, &text).len() < 8 << 10);
    true
}

fn saved_texts() -> Vec<Vec<u8>> {
    let text = "\u{feff}# 🔑 = 1\r\n> Conclave-join-1:AB_c\r\n\r\n> d-9 conclave-approval-1:Zg\n";
    vec![
        text.into(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().skip(1).flat_map(u16::to_be_bytes).collect(),
    ]
}

fn config_toml(input: &[u8]) -> bool {
    std::str::from_utf8(input).is_ok_and(conclave_server::fuzzing::config)
}

fn configs() -> Vec<Vec<u8>> {
    let shipped = include_str!("../../../../../docs/conclave.toml");
    let short = r#"
data_dir = "data"
zone = "eu-west-1a"
api = { listen = "127.0.0.1:7400" }
peer = { listen = "0.0.0.0:7401", advertise = "n1.example.test:7401" }
tls = { ca = "ca.pem", cert = "/etc/n1.pem", key = "n1.key" }
log = { format = "json", level = "info,openraft=warn" }
raft = { heartbeat_ms = 100, election_ms_min = 500, election_ms_max = 1000 }
"#;
    vec![shipped.as_bytes().to_vec(), short.as_bytes().to_vec()]
}

/// The certificates are checked in, so findings stay reproducible.
const CA: &[u8] = include_bytes!("../../certificates/ca.pem");
const NODE: &[u8] = include_bytes!("../../certificates/n1.pem");
const NODE_KEY: &[u8] = include_bytes!("../../certificates/n1.key");
const CLIENT: &[u8] = include_bytes!("../../certificates/alice.pem");

/// Parses a certificate as an identity, for display, and as TLS material.
fn certificate(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 4 {
        0 => {
            let Ok(identity) = Identity::from_der(&CertificateDer::from(bytes)) else {
                return false;
            };
            assert!(identity.to_string().starts_with("spiffe://"));
            assert!(identity.serial().len() <= 40 && !identity.name().is_empty());
            true
        }
        1 => {
            let text = String::from_utf8_lossy(bytes);
            let Ok(summaries) = inspect(&text) else { return false };
            for summary in summaries {
                assert!(!summary.subject.chars().any(char::is_control));
                assert!(!summary.hosts.concat().chars().any(char::is_control));
            }
            true
        }
        2 => TlsMaterial::from_pem(CA, bytes, NODE_KEY, &[IdentityKind::Node], now()).is_ok(),
        _ => TlsMaterial::from_pem(bytes, NODE, NODE_KEY, &[IdentityKind::Node], now()).is_ok(),
    }
}

/// A time at which the certificates above are valid.
fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

fn certificates() -> Vec<Vec<u8>> {
    let der = |pem: &[u8]| CertificateDer::from_pem_slice(pem).expect("a certificate").to_vec();
    vec![
        with_selector(0, &der(NODE)),
        with_selector(0, &der(CLIENT)),
        with_selector(1, NODE),
        with_selector(2, NODE),
        with_selector(3, CA),
    ]
}

/// A root, an intermediate CA and a client with [`NODE_KEY`], with name constraints and critical
/// policies.
const PATH: [&[u8]; 3] = [
    include_bytes!("../../certificates/company-root.pem"),
    include_bytes!("../../certificates/company-sub.pem"),
    include_bytes!("../../certificates/company-app.pem"),
];

/// Validates [`PATH`] with one certificate replaced. Nothing signs the root, so its changed
/// constraints reach the comparison of names. Any change of another certificate must be refused.
fn path(input: &[u8]) -> bool {
    let (selector, der) = split_selector(input);
    let position = usize::from(selector) % PATH.len();
    let text = STANDARD.encode(der);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    let mut path = PATH;
    path[position] = pem.as_bytes();
    let chain = [path[2], path[1]].concat();
    let is_valid =
        TlsMaterial::from_pem(path[0], &chain, NODE_KEY, &[IdentityKind::Client], now()).is_ok();
    assert!(!is_valid || position == 0 || valid_paths()[position][1..] == *der);
    is_valid
}

fn valid_paths() -> Vec<Vec<u8>> {
    let der = |pem: &[u8]| CertificateDer::from_pem_slice(pem).expect("a certificate");
    (0..).zip(PATH).map(|(position, pem)| with_selector(position, &der(pem))).collect()
}

/// Runs all name and address parsers on the input. Accepted values must survive a round trip.
fn names(input: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(input) else { return false };
    let mut accepted = conclave_server::fuzzing::host_port(text) | KeyRef::parse(text).is_ok();
    if let Ok(endpoint) = text.parse::<Endpoint>() {
        assert_eq!(endpoint.to_string().parse::<Endpoint>(), Ok(endpoint.clone()));
        assert!(!endpoint.host().is_empty() && endpoint.port() > 0);
        accepted = true;
    }
    if let Ok(name) = text.parse::<NodeName>() {
        assert_eq!(name.to_string(), text);
        accepted = true;
    }
    if let Ok(name) = text.parse::<ClusterName>() {
        assert_eq!(name.to_string(), text);
        accepted = true;
    }
    if text.parse::<conclave_pki::PrincipalName>().is_ok() {
        assert!(PrincipalName::parse(text).is_ok(), "a certificate's name that no record can have");
        accepted = true;
    }
    if let Ok(revision) = text.parse::<Revision>() {
        assert_eq!(revision.to_string().parse::<Revision>(), Ok(revision));
        accepted = true;
    }
    if let Ok(id) = text.parse::<RequestId>() {
        assert!(conclave_kms::params::RequestId::parse(&id.to_string()).is_ok());
        accepted = true;
    }
    if let Ok(alias) = AliasName::parse(text) {
        assert!(KeyRef::parse(alias.as_str()).is_ok());
    }
    if let Some(id) = KeyId::parse(text) {
        assert_eq!(KeyId::parse(&id.to_string()), Some(id));
    }
    accepted
}

/// Formats a key id as in requests.
pub(super) fn key_id(bytes: &[u8; 16]) -> String {
    KeyId::new(*bytes).to_string()
}

fn valid_names() -> Vec<Vec<u8>> {
    let texts = [
        "https://kms-1.example:7443",
        "https://[::1]:7443/",
        "127.0.0.1:7401",
        "n1",
        "example.test",
        "alice",
        "eu:17:3",
        "0c0ffee0-1234-4234-9234-123456789012",
        "arn:aws:kms:eu:000000000001:key/0c0ffee0-1234-4234-9234-123456789012",
        "arn:aws:kms:eu:000000000001:alias/demo",
        "alias/demo",
    ];
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

pub(super) const TIME_AND_DURATION: Target =
    Target { name: "time_and_duration", run: time_and_duration, valid: times, smoke_cases: 2_000 };

fn time_and_duration(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    if let Ok(date) = parse_date(text).map(|date| date.to_string()) {
        assert!(date.starts_with(['+', '-']) || parse_date(&date).is_ok(), "{date}");
    }
    let [past, future] = [Direction::Past, Direction::Future].map(|it| parse_time(text, it));
    if let Ok(Time::Absolute(_)) = past {
        assert_eq!(past, future, "a time of the calendar has no direction");
        assert!(parse_duration(text).is_err(), "a text has two readings");
    }
    if let Ok(duration) = parse_duration(text) {
        assert_eq!(parse_duration(&format!("{duration:?}")), Ok(duration));
    }
    past.is_ok() || future.is_ok()
}

fn times() -> Vec<Vec<u8>> {
    let times = [
        "2026-03-01",
        "2026-03-01T12:00:00Z",
        "2026-03-01 13:00:00.112000+01:00",
        "20260301T120000Z",
        "1772366400.112",
        "\"1772366400112\"",
        "1day 1.5h 500ms",
        "2 months ago",
        "in 90s",
    ];
    times.map(Into::into).to_vec()
}
