//! The calendar of a real node, in `doctor` and in the metric.

use std::fs;
use std::time::SystemTime;

use conclave_input::time::HOUR;

use crate::harness::observer::{doctor, problems};
use crate::harness::tls::{Ca, Metrics};
use crate::harness::{Cluster, LONG, run, wait_for};

#[test]
fn a_persons_end_reaches_doctor_and_the_metric_until_the_printed_command_has_run() {
    let cluster = Cluster::start(1);
    let in_dir = |line: &str, shares: &[usize]| {
        run(cluster.command(line, shares).current_dir(cluster.dir.path()));
    };
    in_dir("certificate ca request", &[]);
    in_dir("pki sign-ca --dir pki --request issuing-ca.csr", &[]);
    in_dir(
        "certificate ca enable --in issuing-ca.pem --client-lifetime 7d --enrolment one-person",
        &[1, 2, 3],
    );
    let wait_for_metric = |count: u64| {
        wait_for("the metric", LONG, || {
            let due = Metrics::of(&cluster, "n1")
                .value(r#"conclave_calendar_due_rows{account="000000000000"}"#);
            (due == count).then_some(())
        });
    };
    let report = doctor(cluster.cli(), &[]).1;
    let rows = report["calendar"]["rows"].as_array().unwrap();
    for kind in ["node-certificate", "person", "issuing-ca", "root-ca"] {
        assert!(rows.iter().any(|row| row["kind"] == kind), "{kind} in {report:#}");
    }
    assert!(rows.iter().all(|row| row["is_due"] == false), "{report:#}");
    assert!(report["not_checked"]["calendar"].is_null(), "{report:#}");
    wait_for_metric(0);

    let now = SystemTime::now();
    let ending =
        Ca::of(&cluster.pki()).issue_for("spiffe://dev/client/dave", now - 23 * HOUR, now + HOUR);
    fs::write(cluster.pki().join("dave.pem"), ending.cert_pem).unwrap();
    conclave_pki::write_private(&cluster.pki().join("dave.key"), ending.key_pem.as_bytes())
        .unwrap();
    in_dir("principal create dave --role operator", &[]);
    let own = problems(&doctor(cluster.cli_as("dave"), &[]).1);
    assert!(own.contains("client-certificate-expiry"), "{own:?}");
    assert!(!own.iter().any(|it| it.starts_with("certificates-expiring")), "{own:?}");
    let report = doctor(cluster.cli(), &[]).1;
    let problem = report["problems"].as_array().unwrap().iter().find(|it| it["subject"] == "dave");
    assert_eq!(problem.unwrap()["next_step"], "run `conclave certificate renew` as dave");
    wait_for_metric(1);

    run(cluster.cli_as("dave").args(["certificate", "renew"]));
    assert!(!problems(&doctor(cluster.cli(), &[]).1).contains("certificates-expiring dave"));
    wait_for_metric(0);
}
