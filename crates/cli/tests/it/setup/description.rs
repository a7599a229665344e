//! `conclave cluster configure`: mistakes in a description, certificates, and the generated files.

use std::fs;

use conclave_setup::SetupFile;

use super::site::{HEAD, Site, install};
use crate::harness::files::read_tree;

const CONFIGURE: &str = "cluster configure";
const CONFIGURE_NEW: &str = "cluster configure --new-ca";

fn setup_file(site: &Site, node: &str) -> SetupFile {
    SetupFile::parse(site.read(&format!("setup/{node}.setup")).as_bytes()).unwrap()
}

fn settings(site: &Site, node: &str) -> toml::Table {
    setup_file(site, node).config.parse().unwrap()
}

#[test]
fn a_mistake_is_named_and_writes_no_file() {
    let site = Site::new(&["n1", "n2"]);
    let good = site.read("cluster.toml");
    let added = |fields: &str| format!("{fields}\n{good}");
    let changed = |from: &str, to: &str| good.replacen(from, to, 1);
    let nodes = |count| {
        let node = |number| format!("[[nodes]]\nname = 'n{number}'\naddress = 'n{number}.test'\n");
        format!("{HEAD}{}", (0..count).map(node).collect::<String>())
    };
    let kms = "seal = { type = 'kms', kms = { provider = 'aws', credentials.source = 'environment', \
               key_arn = 'arn:aws:kms:eu-west-1:111122223333:key/65f306a7-4500-461a-8b08-79658aa36d0c' } }";
    for (text, expected) in [
        (added("acount = '1'"), "line 1: unknown field `acount`"),
        (added("home = “paris”"), "U+201C"),
        (added(&"#".repeat(64 * 1024)), "larger than 65536 bytes"),
        (nodes(32), "1 to 31 nodes, not 32"),
        (format!("{HEAD}nodes = []"), "1 to 31 nodes, not 0"),
        (changed("\"eu\"", "'EU'"), "domain_name"),
        (changed("123456789012", "123"), "account: write 12 digits"),
        (changed("2-of-3", "4-of-3"), "shares: write K-of-M"),
        (changed("key-user", "admin"), "\"admin\" is no built-in role"),
        (changed("'n2'", "'n1'"), "the name n1 is used twice"),
        (changed("bob", "ca"), "the name ca is reserved"),
        (changed("127.0.0.1", "n1.test:7400"), "node n1: address"),
        (changed("127.0.0.1", "0.0.0.0"), "no other machine can dial"),
        (changed("127.0.0.1", "10.0.0.256"), "node n1: address"),
        (nodes(2).replace("n1.test", "N0.test"), "n0.test:7400 is used twice"),
        (changed("zone-n2", "Zone"), "the settings of n2: zone"),
        (added("regions = ['lyon']"), "node n1: set `region` to one of `regions`"),
        (added("survive = 'zone'"), "need `regions`"),
        (added("regions = ['paris']\nsurvive = 'region'"), "regions, survive and home"),
        (added("balancer = { name = 'kms.test', addresses = [] }"), "balancer.addresses"),
        (added("balancer = { name = 'kms.test', addresses = ['127.0.0.1'] }"), "address of n1"),
        (changed("data_dir", "tls.ca = 'x', data_dir"), "settings: remove `tls`"),
        (changed("data_dir", "limits.brust = 1, data_dir"), "unknown field `brust`"),
        (changed("../backups", "../data/backups"), "must be outside data_dir"),
        (added("seal.type = 'pkcs11'"), "needs a [seal.pkcs11] section"),
        (added("seal.pkcs11 = { module = '/m.so', slot = 0, pin = 'hunter2' }"), "field `pin`"),
        (added(kms), "n1 and n2 have the same KMS key"),
        (changed("'n2'", "'n3'"), "run `conclave cluster request n3`"),
    ] {
        site.write("cluster.toml", &text);
        let error = site.fails(CONFIGURE_NEW, 2, expected);
        assert!(!error.contains("hunter2"), "{error}");
        assert!(!site.path("pki").exists() && !site.path("setup").exists(), "{expected}");
    }
    site.write("cluster.toml", &format!("\u{feff}{}", good.replace('\n', "\r\n")));
    site.fails(CONFIGURE, 2, "give --new-ca");
    site.write("app.csr", &site.read("n1.csr"));
    site.fails(CONFIGURE_NEW, 2, "n1 and app would have the same key");
    fs::remove_file(site.path("app.csr")).unwrap();
    site.ok(CONFIGURE_NEW);
    site.fails(CONFIGURE_NEW, 2, "has a CA already");
}

#[test]
fn the_reference_description_is_valid() {
    let site = Site::new(&["n1", "n2", "n3"]);
    site.write("cluster.toml", include_str!("../../../../../docs/cluster.toml"));
    assert!(!site.ok(CONFIGURE_NEW).contains("warning"));
    let n2 = settings(&site, "n2");
    assert_eq!(n2["peer"]["advertise"].as_str(), Some("n2.example.test:7401"));
    assert_eq!(n2["probe"]["listen"].as_str(), Some("0.0.0.0:7402"));
    let targets = r#"["n1.example.test:7400", "n2.example.test:7400", "n3.example.test:7400"]"#;
    assert!(site.read("setup/prometheus.yml").contains(targets));
}

#[test]
fn a_node_overrides_single_values_of_the_common_seal() {
    let site = Site::new(&["n1", "n2"]);
    site.describe("seal = { type = 'pkcs11', pkcs11 = { module = '/a.so', token_label = 't-{node}', pin_env = 'P' } }");
    site.edit("cluster.toml", "name = 'n2'", "name = 'n2'\nseal.pkcs11.module = '/b.so'");
    site.ok(CONFIGURE_NEW);
    for (node, module, label) in [("n1", "/a.so", "t-n1"), ("n2", "/b.so", "t-n2")] {
        let hsm = &settings(&site, node)["seal"]["pkcs11"];
        assert_eq!(
            [&hsm["module"], &hsm["token_label"]].map(|it| it.as_str().unwrap()),
            [module, label]
        );
    }
}

#[test]
fn a_certificate_stays_until_the_description_or_the_request_changes() {
    let site = Site::new(&["n1", "n2"]);
    site.ok(CONFIGURE_NEW);
    let snapshot = || [read_tree(&site.path("pki")), read_tree(&site.path("setup"))];
    let before = snapshot();
    site.ok(CONFIGURE);
    assert_eq!(snapshot(), before);

    let [n1, n2] = ["n1", "n2"].map(|node| setup_file(&site, node).certificate);
    fs::remove_dir_all(site.path("n2")).unwrap();
    site.request("n2");
    site.ok(CONFIGURE);
    assert_eq!(setup_file(&site, "n1").certificate, n1);
    assert_ne!(setup_file(&site, "n2").certificate, n2);
    site.ok(&install("n2"));

    site.describe("balancer = { name = 'kms.example.test', addresses = ['192.0.2.9'] }");
    site.ok(CONFIGURE);
    assert!(site.ok("pki inspect --in pki/n1.pem").contains("kms.example.test"));
    assert_eq!(settings(&site, "n1")["proxy_protocol_from"][0].as_str(), Some("192.0.2.9"));
}

#[test]
fn the_balancer_gets_the_configuration_of_its_guide() {
    let site = Site::new(&["n1", "n2", "n3"]);
    let node = |n| format!("[[nodes]]\nname = 'n{n}'\naddress = '10.0.0.1{n}'\n");
    let head = HEAD.replace("data_dir", "sigv4.listen = '0.0.0.0:7443', data_dir");
    let balancer = "balancer = { name = 'kms.example.test', addresses = ['10.0.0.5'] }";
    site.write("cluster.toml", &format!("{head}{balancer}\n{}", [1, 2, 3].map(node).concat()));
    site.ok(CONFIGURE_NEW);

    // The guide has the health port in `default-server`, and binds a single address.
    let essentials = |config: &str| -> Vec<String> {
        let config = config.replace(" port 7402", "").replace("bind 10.0.0.5", "bind ");
        config.lines().filter(|line| !line.trim().starts_with('#')).map(str::to_owned).collect()
    };
    let guide = include_str!("../../../../../docs/guides/load-balancer.md");
    let block = guide.split("```haproxy\n").nth(1).unwrap().split("```").next().unwrap();
    let generated = site.read("setup/haproxy.cfg");
    assert_eq!(essentials(&generated), essentials(block));
    assert_eq!(generated.matches(" port 7402\n").count(), 6);
}

#[test]
fn the_certificates_of_another_ca_are_checked_without_its_key() {
    let site = Site::new(&["n1"]);
    site.ok(CONFIGURE_NEW);
    site.ok("pki init --cluster example --dir other");
    fs::remove_file(site.path("pki/ca.key")).unwrap();
    site.ok(CONFIGURE);

    let (good, description) = (site.read("pki/n1.pem"), site.read("cluster.toml"));
    for (from, to, expected) in [
        ("127.0.0.1", "n1.test", "lacks the host n1.test"),
        ("paris", "lyon", "its region is paris, but the description says lyon"),
        ("\"example\"", "'other'", "names spiffe://example/node/n1"),
    ] {
        site.write("cluster.toml", &description.replacen(from, to, 1));
        site.fails(CONFIGURE, 2, expected);
    }
    site.write("cluster.toml", &description);
    site.ok("pki issue node n1 --dir other --host 127.0.0.1 --region paris --request n1.csr");
    site.write("pki/n1.pem", &site.read("other/n1.pem"));
    site.fails(CONFIGURE, 2, "does not verify against the CA file");
    site.write("pki/n1.pem", &format!("{good}{}", site.read("n1/etc/n1.key")));
    site.fails(CONFIGURE, 2, "holds a private key");
}

#[test]
fn no_key_is_made_for_a_client_with_a_request() {
    let site = Site::new(&["n1"]);
    for name in ["app", "prometheus"] {
        site.ok(&format!("pki request {name}"));
    }
    site.ok(CONFIGURE_NEW);
    let files = fs::read_dir(site.path("pki")).unwrap();
    let mut names: Vec<_> =
        files.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    assert_eq!(
        names.join(" "),
        "alice.key alice.pem app.pem bob.key bob.pem ca.key ca.pem n1.pem prometheus.pem"
    );
    for (path, bytes) in read_tree(&site.path("setup")) {
        assert!(!String::from_utf8(bytes).unwrap().contains("PRIVATE"), "{}", path.display());
    }
}
