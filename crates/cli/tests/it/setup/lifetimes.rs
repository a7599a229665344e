//! The lifetimes of a new cluster and of an older one, and setup files after the first year.

use std::fs;
use std::process::Stdio;
use std::time::SystemTime;

use conclave_input::time::DAY;
use conclave_pki::{CertificateAuthority, CertificateRequest, create_ca, inspect};

use super::first_start::Server;
use super::site::{Site, install};
use crate::harness::{LONG, json, wait_for};

const INIT: &str = "operator init --in . --shares-out shares";
const CONFIGURE: &str = "cluster configure";

fn described() -> Site {
    let site = Site::new(&["n1"]);
    site.describe("issuing_ca = { node_lifetime = '90d' }");
    site
}

fn start(site: &Site) -> Server {
    site.ok(&install("n1"));
    let mut server = site.command("server --config n1/etc/conclave.toml");
    let server = Server(server.stdout(Stdio::null()).spawn().unwrap());
    let file = site.path("n1/run/start-code");
    site.write("start-codes", &wait_for("the start code", LONG, || fs::read_to_string(&file).ok()));
    server
}

fn days_of(site: &Site, file: &str) -> i64 {
    let certificate = inspect(&site.read(file)).unwrap().remove(0);
    (certificate.not_after - certificate.not_before) / 86_400
}

fn client_days(site: &Site) -> u64 {
    let ca = json(&mut site.command("certificate ca status --output json")).unwrap();
    ca["client_lifetime_seconds"].as_u64().unwrap() / 86_400
}

#[test]
fn a_new_cluster_gets_the_long_lifetimes_and_then_needs_no_ca_key() {
    let site = described();
    site.ok("pki request prometheus");
    site.ok("cluster configure --new-ca");
    let days =
        ["ca", "n1", "alice", "prometheus"].map(|it| days_of(&site, &format!("pki/{it}.pem")));
    assert_eq!(days, [7_305, 365, 398, 4_018]);
    let _server = start(&site);
    site.ok(INIT);
    assert_eq!((days_of(&site, "setup/issuing-ca.pem"), client_days(&site)), (4_018, 398));
    assert!(site.ok("certificate ca request").contains("--nodes --days 4018\n"));

    // By hand, an issuing CA gets five years, and never outlasts its root.
    site.ok("pki init --cluster example --dir long");
    site.ok("pki init --cluster example --dir short --days 100");
    site.ok("pki sign-ca --request issuing-ca.csr --dir long --out default.pem");
    site.ok("pki sign-ca --request issuing-ca.csr --dir short --out cut.pem --days 4018");
    assert_eq!(["long/ca.pem", "default.pem"].map(|it| days_of(&site, it)), [7_305, 1_825]);
    assert!((99..=100).contains(&days_of(&site, "cut.pem")));

    for file in ["pki/ca.key", "pki/bob.pem"] {
        fs::remove_file(site.path(file)).unwrap();
    }
    assert!(!site.ok(CONFIGURE).contains("the edit since"));
    site.edit("cluster.toml", "127.0.0.1", "n1.test");
    site.fails(CONFIGURE, 2, "the share holders can stand in");
}

#[test]
fn an_init_that_version_0_5_has_begun_ends_with_the_terms_of_that_version() {
    let site = described();
    site.ok("cluster configure --new-ca");
    let _server = start(&site);
    site.fails(&format!("{INIT} --pki elsewhere"), 1, "setup/issuing-ca.csr");
    site.edit("setup/initial.json", "\"long_lifetimes\": \"true\",", "");
    site.edit("setup/initial.json", "[34387200, ", "[2592000, ");

    let output = site.command(INIT).output().unwrap();
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !notes.contains("your edit"), "{notes}");
    assert_eq!((days_of(&site, "setup/issuing-ca.pem"), client_days(&site)), (1_825, 30));
    assert!(!site.ok(CONFIGURE).contains("the edit since"));
}

#[test]
fn an_expired_certificate_stops_no_setup_file_and_replaces_none_on_a_node() {
    let site = described();
    let then = SystemTime::now() - 400 * DAY;
    let root = create_ca(&"example".parse().unwrap(), 3_650, then).unwrap();
    let ca = CertificateAuthority::load(&root.certificate_pem, root.key_pem.expose()).unwrap();
    let request = CertificateRequest::from_pem(&site.read("n1.csr")).unwrap();
    let sign_node = |days, time| {
        let region = "paris".parse().unwrap();
        let hosts = ["127.0.0.1".to_owned()];
        ca.sign_node(&"n1".parse().unwrap(), Some(&region), &hosts, days, time, &request).unwrap()
    };
    fs::create_dir(site.path("pki")).unwrap();
    site.write("pki/ca.pem", &root.certificate_pem);
    site.write("pki/n1.pem", &sign_node(365, then));
    for name in ["alice", "bob", "app"] {
        let issued = ca.issue_client(&name.parse().unwrap(), 365, then).unwrap();
        site.write(&format!("pki/{name}.pem"), &issued.certificate_pem);
    }
    assert!(site.ok(CONFIGURE).contains("pki/n1.pem has expired"));
    let remedy = "pki issue node n1 --dir pki --request n1.csr --host 127.0.0.1 --region paris";
    site.fails(&install("n1"), 1, remedy);
    assert!(!site.path("n1/etc/n1.pem").exists());

    // The node's certificate beats an expired one and an older one, but not a newer one.
    let installed = sign_node(90, SystemTime::now() - DAY);
    site.write("n1/etc/n1.pem", &installed);
    assert!(site.ok(&install("n1")).contains("keeps its certificate"));
    site.write("pki/n1.pem", &sign_node(900, then));
    site.ok(CONFIGURE);
    site.ok(&install("n1"));
    assert_eq!(site.read("n1/etc/n1.pem"), installed);

    site.write("pki/n1.pem", &sign_node(365, then));
    site.write("pki/ca.key", root.key_pem.expose());
    site.write("setup/initial.json", "{}");
    site.ok(CONFIGURE);
    site.ok(&install("n1"));
    assert_eq!(site.read("n1/etc/n1.pem"), site.read("pki/n1.pem"));
}
