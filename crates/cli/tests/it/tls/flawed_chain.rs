//! P12: a chain that RFC 5280 forbids, but that earlier releases accepted.

use std::fs;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

use crate::harness::tls::Ca;
use crate::harness::{Cluster, LONG, conclave, run, spare_node, wait_for};

const FLAW: &str = "\"CN=flawed\" is a CA, but its key usage lacks keyCertSign";

#[test]
fn a_member_starts_with_a_flawed_chain_and_a_new_cluster_does_not() {
    let mut cluster = Cluster::start(1);
    let flawed = flawed_ca(&Ca::of(&cluster.pki()));
    let install = |uri: &str, stem: &Path| {
        let issued = flawed.issue(uri);
        fs::write(stem.with_extension("pem"), issued.cert_pem + &flawed.cert_pem).unwrap();
        fs::write(stem.with_extension("key"), issued.key_pem).unwrap();
    };

    let new = spare_node(&cluster.pki(), &cluster.dir.path().join("n2"), "n2");
    install("spiffe://dev/node/n2", &new.config.with_file_name("n2"));
    let check = |config: &Path| {
        let output = conclave().args(["server", "--check", "--config"]).arg(config).output();
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(FLAW), "{text}");
        output.status.success()
    };
    assert!(!check(&new.config));

    // A flawless node refuses the flaw, from a client and in a reload.
    install("spiffe://dev/client/dev", &cluster.pki().join("dev"));
    let refused = cluster.cli_as("dev").args(["key", "list"]).output().unwrap();
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && error.contains(FLAW), "{error}");
    let config = cluster.node("n1").config.clone();
    install("spiffe://dev/node/n1", &config.with_file_name("node"));
    wait_for("the refusal", LONG, || {
        let log = cluster.log_of("n1");
        log.lines()
            .any(|it| it.contains("files refused") && it.contains("keyCertSign"))
            .then_some(())
    });

    // As after an upgrade, the member starts with a warning, and serves clients with the same flaw.
    assert!(check(&config));
    install("spiffe://dev/client/operator", &cluster.pki().join("operator"));
    cluster.terminate("n1");
    cluster.restart("n1");
    cluster.unseal("n1");
    cluster.wait_state("n1", "open");
    run(cluster.cli_as("dev").args(["key", "list"]));
    wait_for("the finding", LONG, || {
        cluster.status()?["nodes"][0]["findings"].to_string().contains("keyCertSign").then_some(())
    });
}

/// An intermediate CA whose key may sign only revocation lists.
fn flawed_ca(root: &Ca) -> Ca {
    let root_key = KeyPair::from_pem(&root.key_pem).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&root.cert_pem, root_key).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "flawed");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().unwrap();
    Ca { cert_pem: params.signed_by(&key, &issuer).unwrap().pem(), key_pem: key.serialize_pem() }
}
