//! Shipping loses no event, and a search finds what the user means.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::observer::{doctor, problems};
use crate::harness::tls::Ca;
use crate::harness::{Cluster, LONG, address, run, run_with_input, wait_for};
use crate::operations::audit::shipping::{Siem, event};
use crate::operations::audit::{assert_fails, audit, auditor, create_key};

/// The default of syslog-ng.
const FRAME_BYTES_MAX: usize = 64 << 10;

fn start_with_sections(sections: &str) -> Cluster {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, sections).unwrap();
    Cluster::start_with(1, &["--node-config", file.path().to_str().unwrap()])
}

#[test]
#[ignore = "long: processor time"]
fn a_proxy_without_a_server_acknowledges_nothing_and_a_huge_event_blocks_nothing() {
    let (address, ca) = (address(), Ca::new("siem"));
    let cluster = start_with_sections(&format!(
        "[[audit.syslog]]\nname = 'siem'\naddress = '{address}'\nca = '../siem-ca.pem'\nreply_ms_max = 300"
    ));
    let received = cluster.dir.path().join("received.log");
    fs::write(cluster.dir.path().join("siem-ca.pem"), &ca.cert_pem).unwrap();
    let is_up = Arc::new(AtomicBool::new(false));
    let (has_server, file) = (Arc::clone(&is_up), received.clone());
    let _proxy = Siem::start_with(&address, &ca, move |messages| {
        if !has_server.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_secs(1));
            return true;
        }
        messages.iter().all(|it| it.len() <= FRAME_BYTES_MAX) && Siem::store(&file, messages)
    });

    // A caller without any right to the key writes 96,000 bytes of JSON into the log.
    let key = create_key(&cluster);
    let ciphertext = run_with_input(cluster.cli().args(["encrypt", &key]), b"x").stdout;
    let mut denied = cluster.cli_as("auditor");
    denied.args(["re-encrypt", "--to", &key]);
    for (flag, number) in ["--context", "--to-context"].into_iter().cycle().zip(0..16) {
        denied.args([flag, &format!("k{number}={}", "\u{1}".repeat(1_000))]);
    }
    assert_eq!(run_with_input(&mut denied, &ciphertext).status.code(), Some(1));
    run(cluster.cli().args(["key", "disable", &key]));

    let is_stalled = |report: &Value| problems(report).contains("shipping-stalled n1 siem");
    let (code, report) = wait_for("the stall", LONG, || {
        Some(doctor(cluster.cli(), &[])).filter(|(_, report)| is_stalled(report))
    });
    assert_ne!(code, 0);
    for part in ["entry 0: ", "the reply came late", "(entries 0 to ", "the largest event is entry"]
    {
        assert!(report.to_string().contains(part), "{report}");
    }
    let target = auditor(&cluster, "status")["targets"][0].clone();
    let shown = ["acknowledged", "confirms_storage", "permits_archiving"].map(|it| &target[it]);
    assert_eq!(shown, [&json!(0), &json!(false), &json!(false)]);
    let text = String::from_utf8(run(cluster.cli().args(["audit", "status"]))).unwrap();
    assert!(text.contains("siem: syslog cannot confirm"), "{text}");

    is_up.store(true, Ordering::Relaxed);
    let lines = wait_for("the event after the huge event", LONG, || {
        fs::read_to_string(&received).ok().filter(|lines| lines.contains("DisableKey"))
    });
    auditor(&cluster, "gaps --in received.log");
    let huge = event(lines.lines().find(|line| line.contains(r#""ReEncrypt""#)).unwrap());
    assert_eq!(
        [&huge["userIdentity"]["userName"], &huge["errorCode"]],
        ["auditor", "AccessDenied"]
    );
    let [index, shortened] = ["index", "shortened"].map(|it| &huge["additionalEventData"][it]);
    let whole =
        run(&mut audit(&cluster, "auditor", &format!("events --from {index} --to {index}")));
    let expected = json!({ "originalBytes": whole.len() - 1, "members": ["requestParameters"] });
    assert_eq!(*shortened, expected);
    wait_for("the end of the stall", LONG, || {
        (!is_stalled(&doctor(cluster.cli(), &[]).1)).then_some(())
    });
}

#[test]
fn a_program_that_takes_the_newest_file_away_costs_no_event() {
    let mut cluster = start_with_sections("[[audit.files]]\nname = 'disk'\ndir = '../events'");
    let dir = cluster.dir.path().join("events");
    let file_with = |text: &str| {
        wait_for("the event", LONG, || {
            let mut files = fs::read_dir(&dir).ok()?.map(|entry| entry.unwrap().path());
            files.find(|file| fs::read_to_string(file).unwrap().contains(text))
        })
    };
    // The program has read the file just before the event, and truncates the file just after.
    let first = create_key(&cluster);
    fs::write(file_with(&first), "").unwrap();
    file_with(&first);

    let second = create_key(&cluster);
    fs::rename(file_with(&second), cluster.dir.path().join("rotated")).unwrap();
    file_with(&create_key(&cluster));

    cluster.kill("n1");
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
    file_with(&create_key(&cluster));
}

#[test]
fn a_search_finds_the_entry_or_says_why_not() {
    let cluster = Cluster::start(1);
    let key = create_key(&cluster);
    let entry = auditor(&cluster, "list --action CreateKey")["entries"][0].clone();
    let time = conclave_audit::Utc(entry["time_ms"].as_u64().unwrap()).to_string();
    let second = format!("{}Z", time.split('.').next().unwrap());
    for filters in [
        "--principal arn:aws:iam::000000000000:user/dev --outcome Success".to_owned(),
        format!("--resource key/{}", key.to_uppercase()),
        format!("--since {time} --until {time}"),
        format!("--since {second} --until {second}"),
    ] {
        let found = auditor(&cluster, &format!("list --action kms:createkey {filters}"));
        assert_eq!([&found["entries"], &found["warnings"]], [&json!([entry]), &json!([])]);
    }
    let warnings = auditor(&cluster, "list --action CraeteKey")["warnings"].to_string();
    assert!(warnings.contains("no such action"), "{warnings}");
    for (line, code, cause) in [
        ("list --action Create*", 1, "without a wildcard"),
        ("list --principal arn:aws:iam::111122223333:user/dev", 1, "has the account 000000000000"),
        ("list --since 1m --until 2h", 2, "is not before --until"),
        ("events --from 5 --to 3", 2, "less than --from"),
        ("events --from 1 --to 99999", 0, "the log ends before entry"),
    ] {
        assert_fails(audit(&cluster, "auditor", line), code, cause);
    }
}
