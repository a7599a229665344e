//! Nodes renew their own certificates.

mod fallback;
mod files;
mod links;
mod unattended;
mod way_back;
mod without_ca_key;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use conclave_pki::Identity;
use serde_json::Value;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use crate::harness::tls::{Ca, Certificate, HTTP_1, connect};
use crate::harness::{Cluster, LONG, conclave, json, run, wait_for};

/// Lets the domain generate the key of a CA. Returns the path of the request.
fn request_ca(cluster: &Cluster) -> PathBuf {
    let request = tempfile::tempdir_in(cluster.dir.path()).unwrap().keep().join("ca.csr");
    run(cluster.command("certificate ca request --out", &[]).arg(&request));
    request
}

/// Enables a new issuing CA, whose certificates for clients and nodes last `seconds`.
fn enable_ca(cluster: &Cluster, seconds: u64) {
    let request = request_ca(cluster);
    let signed = request.with_extension("pem");
    let mut sign = conclave();
    sign.args(["pki", "sign-ca", "--nodes", "--dir"]).arg(cluster.pki());
    run(sign.arg("--request").arg(request).arg("--out").arg(&signed));
    enable_signed_ca(cluster, &signed, seconds);
}

fn enable_signed_ca(cluster: &Cluster, signed: &Path, seconds: u64) {
    // Without a rule for enrolment, `doctor` warns.
    let lifetimes = format!("--client-lifetime {seconds}s --node-lifetime {seconds}s");
    let line = format!("certificate ca enable {lifetimes} --enrolment one-person");
    run(cluster.command(&line, &[1, 2, 3]).arg("--in").arg(signed));
}

fn renewed_file(cluster: &Cluster, id: &str) -> PathBuf {
    cluster.node(id).data_dir.join("renewed-tls.pem")
}

/// The certificate that node `id` shows to a client. `None` if the handshake fails.
fn served(cluster: &Cluster, id: &str) -> Option<Identity> {
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let stream = runtime.block_on(connect(&cluster.node(id).api, Some(&own), &ca, HTTP_1)).ok()?;
    conclave_pki::peer_identity(stream.get_ref().1.peer_certificates()?).ok()
}

/// Waits until node `id` shows a later generation of `earlier`.
fn wait_successor(cluster: &Cluster, id: &str, earlier: &Identity) -> Identity {
    wait_for(&format!("{id} to renew {earlier:?}"), LONG, || {
        served(cluster, id).filter(|it| earlier.lineage().may_precede(it.lineage()))
    })
}

/// A certificate for the running node `id` that ends in `seconds`. Below a minute, the certificate
/// is in the second half of its life, so the node renews it as soon as it can.
fn issue_ending(cluster: &Cluster, id: &str, seconds: u64) -> Certificate {
    let (now, uri) = (SystemTime::now(), served(cluster, id).unwrap().to_string());
    let (from, to) = (now - Duration::from_secs(60), now + Duration::from_secs(seconds));
    Ca::of(&cluster.pki()).issue_for(&uri, from, to)
}

fn configure_ending(cluster: &Cluster, id: &str, seconds: u64) -> Identity {
    configure(cluster, id, issue_ending(cluster, id, seconds))
}

/// Replaces the configured files of a running node.
fn configure(cluster: &Cluster, id: &str, issued: Certificate) -> Identity {
    fs::write(cluster.node(id).config.with_file_name("node.key"), issued.key_pem).unwrap();
    fs::write(cluster.node(id).config.with_file_name("node.pem"), issued.cert_pem).unwrap();
    reload(cluster, id);
    configured(cluster, id)
}

fn configured(cluster: &Cluster, id: &str) -> Identity {
    identity_in(&cluster.node(id).config.with_file_name("node.pem"))
}

/// The first certificate of a PEM file.
fn identity_in(file: &Path) -> Identity {
    Identity::from_der(&CertificateDer::from_pem_file(file).unwrap()).unwrap()
}

fn reload(cluster: &Cluster, id: &str) {
    run(std::process::Command::new("kill").args(["-HUP", &cluster.pid(id).to_string()]));
}

fn wait_expired(certificate: &Identity) {
    let end = UNIX_EPOCH + Duration::from_secs(certificate.not_after().unsigned_abs() + 1);
    wait_for("the end of a certificate", LONG, || (SystemTime::now() > end).then_some(()));
}

/// Runs `conclave server --check`. A failure returns stderr.
fn check_start(cluster: &Cluster, id: &str) -> Result<(), String> {
    let mut check = conclave();
    check.args(["--output", "json", "server", "--check", "--config"]);
    json(check.arg(&cluster.node(id).config).envs(&cluster.node(id).env)).map(drop)
}

/// The detail of a finding of node `id`.
fn finding(cluster: &Cluster, id: &str, kind: &str, subject: &str) -> Option<String> {
    let status = cluster.own_status(id)?;
    let is_wanted = |it: &&Value| it["kind"] == kind && it["subject"] == subject;
    Some(status["findings"].as_array()?.iter().find(is_wanted)?["detail"].as_str()?.to_owned())
}

fn wait_finding(cluster: &Cluster, id: &str, kind: &str, subject: &str) -> String {
    wait_for(&format!("{kind} of {id}"), LONG, || finding(cluster, id, kind, subject))
}

/// The problems that `conclave doctor` sees with certificates, as text.
fn certificate_problems(cluster: &Cluster) -> Vec<String> {
    let output = cluster.command("doctor", &[]).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let problems = report["problems"].as_array().unwrap().iter().map(Value::to_string);
    problems.filter(|it| ["certificate", "issuing", "TLS"].iter().any(|w| it.contains(w))).collect()
}

/// The audited renewals with this outcome of the certificates of node `id`.
fn count_renewals(cluster: &Cluster, id: &str, outcome: &str) -> usize {
    let line = "audit list --limit 100000 --action RenewCertificate --outcome";
    let found = json(cluster.command(line, &[]).arg(outcome)).unwrap();
    let entries = found.as_array().or_else(|| found["entries"].as_array()).unwrap();
    entries.iter().filter(|entry| entry["resources"][0] == format!("node/{id}")).count()
}
