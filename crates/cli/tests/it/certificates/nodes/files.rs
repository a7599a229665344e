//! A single node chooses between its configured and its renewed certificate, and reports every
//! obstacle to a renewal.

use std::fs;
use std::time::{Duration, SystemTime};

use conclave_input::time::unix_time;
use conclave_pki::Identity;
use conclave_pki::issuing::issue_time;
use rcgen::{
    BasicConstraints, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};

use super::{
    certificate_problems, check_start, configure, configure_ending, configured, count_renewals,
    enable_ca, enable_signed_ca, finding, identity_in, issue_ending, reload, renewed_file,
    request_ca, served, wait_expired, wait_finding, wait_successor,
};
use crate::common::mode;
use crate::harness::tls::{Ca, Metrics};
use crate::harness::{Cluster, LONG, run, wait_for};

const HOUR: u64 = 3_600;

#[test]
fn a_node_starts_with_its_renewed_certificate_until_operators_configure_another() {
    let mut cluster = Cluster::start(1);
    let file = renewed_file(&cluster, "n1");
    enable_ca(&cluster, HOUR);
    let first = configure_ending(&cluster, "n1", 6);
    let renewed = wait_successor(&cluster, "n1", &first);
    assert!(renewed.is_from_issuing_ca());
    assert_eq!((renewed.to_string(), renewed.region()), (first.to_string(), first.region()));
    assert_eq!((identity_in(&file), mode(&file)), (renewed.clone(), 0o600));
    assert_eq!(configured(&cluster, "n1"), first);
    let old_key = fs::read_to_string(cluster.node("n1").config.with_file_name("node.key")).unwrap();
    assert!(!fs::read_to_string(&file).unwrap().contains(old_key.trim()));
    let metrics = Metrics::of(&cluster, "n1");
    let end = renewed.not_after().unsigned_abs();
    assert_eq!(metrics.value("conclave_certificate_expiry_seconds"), end);
    assert_eq!(metrics.value("conclave_certificate_renew_after_seconds"), end - HOUR / 4);

    wait_expired(&first);
    assert_eq!(certificate_problems(&cluster), Vec::<String>::new());
    assert_eq!(check_start(&cluster, "n1"), Ok(()));
    cluster.kill("n1");
    cluster.restart("n1");
    assert_eq!(served(&cluster, "n1"), Some(renewed.clone()));

    // A damaged file would stop the next start, and the running node says so.
    let contents = fs::read(&file).unwrap();
    fs::write(&file, &contents[..contents.len() - 100]).unwrap();
    let refusal = check_start(&cluster, "n1").unwrap_err();
    assert!(refusal.contains("expired") && refusal.contains("renewed-tls.pem"), "{refusal}");
    reload(&cluster, "n1");
    wait_finding(&cluster, "n1", "tls-files-refused", "");
    assert_eq!(served(&cluster, "n1"), Some(renewed));
    // An editor may have saved the file.
    let edited = format!("\u{feff}\n{}", String::from_utf8(contents).unwrap());
    fs::write(&file, edited.replace('\n', "\r\n")).unwrap();
    assert_eq!(check_start(&cluster, "n1"), Ok(()));

    cluster.issue_in("n1", "local");
    reload(&cluster, "n1");
    let newer = Some(configured(&cluster, "n1"));
    wait_for("the new certificate", LONG, || (served(&cluster, "n1") == newer).then_some(()));
    cluster.kill("n1");
    cluster.restart("n1");
    assert_eq!(served(&cluster, "n1"), newer);
}

#[test]
fn a_node_renews_while_its_configured_files_hang() {
    let cluster = Cluster::start(1);
    let first = configured(&cluster, "n1");
    // Opening a pipe without a writer blocks, like a mount whose server is gone.
    let file = cluster.node("n1").config.with_file_name("node.pem");
    fs::remove_file(&file).unwrap();
    run(std::process::Command::new("mkfifo").arg(&file));
    enable_ca(&cluster, 20);
    assert!(wait_successor(&cluster, "n1", &first).is_from_issuing_ca());
}

#[test]
fn each_obstacle_to_a_renewal_is_a_finding() {
    let cluster = Cluster::start(1);
    let first = configure_ending(&cluster, "n1", 200);
    wait_for("the reload", LONG, || served(&cluster, "n1").filter(|it| *it == first));

    // The node uses no certificate that it cannot store, and asks for no second certificate.
    let obstacle = renewed_file(&cluster, "n1").with_extension("new");
    fs::create_dir(&obstacle).unwrap();
    enable_ca(&cluster, HOUR);
    let detail = wait_finding(&cluster, "n1", "renewal-failing", "");
    assert!(detail.contains("cannot store") && detail.contains("renewed-tls"), "{detail}");
    assert!(certificate_problems(&cluster).iter().any(|it| it.contains("cannot renew")));
    assert_eq!(served(&cluster, "n1"), Some(first.clone()));
    fs::remove_dir(&obstacle).unwrap();
    let second = wait_successor(&cluster, "n1", &first);
    assert_eq!(count_renewals(&cluster, "n1", "success"), 1);
    wait_for("the finding to end", LONG, || {
        finding(&cluster, "n1", "renewal-failing", "").is_none().then_some(())
    });

    run(&mut cluster.command("certificate ca retire --yes", &[]));
    let detail = wait_finding(&cluster, "n1", "issuing-ca-ending", "node");
    assert!(detail.contains("is retired"), "{detail}");

    // A new CA takes over at once. This CA is in the last quarter of its life.
    wait_after_issuance(&second);
    enable_ending_ca(&cluster);
    wait_successor(&cluster, "n1", &second);
    wait_finding(&cluster, "n1", "issuing-ca-ending", "ca");
    assert_eq!(finding(&cluster, "n1", "issuing-ca-ending", "node"), None);
}

#[test]
fn neither_a_sealed_node_nor_a_revoked_certificate_renews() {
    let mut cluster = Cluster::start(1);
    enable_ca(&cluster, HOUR);
    cluster.kill("n1");
    cluster.restart("n1");
    let due = configure_ending(&cluster, "n1", 50);
    wait_for("the reload", LONG, || served(&cluster, "n1").filter(|it| *it == due));
    // Several rounds of the renewal pass during this command.
    assert_eq!(check_start(&cluster, "n1"), Ok(()));
    assert_eq!(served(&cluster, "n1"), Some(due.clone()));
    cluster.unseal("n1");
    wait_successor(&cluster, "n1", &due);

    // The domain refuses to revoke a certificate that a member uses, so the revocation comes first.
    let (leaked, file) = (issue_ending(&cluster, "n1", 50), cluster.dir.path().join("leaked.pem"));
    fs::write(&file, &leaked.cert_pem).unwrap();
    run(cluster.command("certificate revoke --file", &[]).arg(file));
    let leaked = configure(&cluster, "n1", leaked);
    let detail = wait_finding(&cluster, "n1", "renewal-failing", "");
    assert!(detail.contains("revoked"), "{detail}");
    assert!(count_renewals(&cluster, "n1", "denied") > 0);
    assert_eq!(served(&cluster, "n1"), Some(leaked));
}

/// Certificates have whole seconds, so a CA is newer only from the next second on.
fn wait_after_issuance(certificate: &Identity) {
    wait_for("the next second", LONG, || {
        let now = unix_time().as_secs().cast_signed();
        (now > issue_time(certificate)).then_some(())
    });
}

/// Enables a CA of eight days, of which seven have passed.
fn enable_ending_ca(cluster: &Cluster) {
    let (root, path) = (Ca::of(&cluster.pki()), request_ca(cluster));
    let root_key = KeyPair::from_pem(&root.key_pem).unwrap();
    let root = Issuer::from_ca_cert_pem(&root.cert_pem, root_key).unwrap();
    let request = fs::read_to_string(&path).unwrap();
    let mut request = CertificateSigningRequestParams::from_pem(&request).unwrap();
    let (now, day) = (SystemTime::now(), Duration::from_secs(24 * HOUR));
    request.params.not_before = (now - 7 * day).into();
    request.params.not_after = (now + day).into();
    request.params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    request.params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    request.params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let signed = path.with_extension("pem");
    fs::write(&signed, request.signed_by(&root).unwrap().pem()).unwrap();
    enable_signed_ca(cluster, &signed, HOUR);
}
