//! Conditions that will stop a node or a restart reach `doctor` and the metrics.

use std::fs;

use conclave_faults::Disk;
use conclave_prerequisites::has_programs;

use crate::harness::faults::{self, tool};
use crate::harness::keys::key;
use crate::harness::observer::{Observer, doctor, problems, scrape};
use crate::harness::{Cluster, LONG, run, wait_for};

#[test]
#[ignore = "long: a further fault"]
fn files_that_the_next_start_would_refuse_fail_doctor_and_fire_an_alert() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let cluster = Cluster::start(1);
    let mut observer = Observer::new(&cluster);
    for share in 1..=5 {
        run(cluster
            .cli()
            .args(["operator", "prove", "--share-file"])
            .arg(cluster.share_file(share)));
    }
    // On the only node's own disk, the backup would be a problem too.
    let backups = cluster.memory_dir.path().join("backups");
    run(cluster.cli().args(["backup", "create", "--to"]).arg(backups));
    observer.add("", "NoSpareVoter");

    // Half a renewal, and a typing error.
    let (dir, config) = (cluster.dir.path().join("n1"), &cluster.node("n1").config);
    let settings = fs::read(config).unwrap();
    let host = cluster.node("n1").api.rsplit_once(':').unwrap().0;
    let mut issue = cluster.cli();
    issue.args(["pki", "issue", "node", "n1", "--host", host, "--region", "local"]);
    run(issue.args(["--days", "1", "--dir"]).arg(cluster.pki()).arg("--out").arg(&dir));
    fs::copy(dir.join("n1.pem"), dir.join("node.pem")).unwrap();
    fs::write(config, "data_dir = ").unwrap();
    let alert = r#"NodeWouldNotRestart instance="n1",kind="#;
    observer.add("tls-files-refused n1", &format!(r#"{alert}"tls-files-refused""#));
    observer.add("config-refused n1", &format!(r#"{alert}"config-refused""#));
    assert_eq!(observer.wait_exactly(&cluster).0, 1);

    // The whole renewal, for a single day, is no reason for a warning.
    fs::write(config, &settings).unwrap();
    fs::rename(dir.join("n1.key"), dir.join("node.key")).unwrap();
    observer.remove("tls-files", "NodeWouldNot").remove("config", "");
    assert_eq!(observer.wait_exactly(&cluster).0, 0);

    let expect = |problem: &str, cause: &str| {
        wait_for(cause, LONG, || {
            let report = doctor(cluster.cli(), &[]).1;
            (problems(&report).contains(problem) && report.to_string().contains(cause))
                .then_some(())
        });
    };
    let settings = String::from_utf8(settings).unwrap();
    let other_domain = format!("domain = \"{}\"\n", "0".repeat(32));
    let without_domain: Vec<_> = settings.lines().filter(|it| !it.starts_with("domain")).collect();
    for (changed, cause) in [
        (settings.replace("[api]\n", "[api]\nadvertise = \"other.test:1\"\n"), "other.test:1"),
        (settings.replace("data_dir = \"data\"", "data_dir = \"dta\""), "dta, which lacks"),
        (other_domain + &without_domain.join("\n"), &"0".repeat(32)),
    ] {
        fs::write(config, changed).unwrap();
        expect("config-refused n1", cause);
    }
    let status = String::from_utf8(run(cluster.cli().arg("status"))).unwrap();
    assert!(status.contains("n1 would NOT start"), "{status}");

    // A certificate for another host would lock the clients out.
    let mut issue = cluster.cli();
    issue.args(["pki", "issue", "node", "n1", "--host", "other.test", "--region", "local"]);
    let new = dir.join("new");
    run(issue.args(["--days", "1", "--dir"]).arg(cluster.pki()).arg("--out").arg(&new));
    fs::rename(new.join("n1.key"), dir.join("node.key")).unwrap();
    fs::rename(new.join("n1.pem"), dir.join("node.pem")).unwrap();
    expect("tls-files-refused n1", &format!("--host {host}"));
}

#[test]
fn a_nearly_full_disk_under_the_cache_is_named() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    cluster.kill("n1");
    let mount = cluster.dir.path().join("cache-disk");
    let _disk = Disk::create(&mount).unwrap();
    let config = cluster.node("n1").config.clone();
    let settings = fs::read_to_string(&config).unwrap();
    let others = settings.lines().filter(|line| !line.starts_with("cache_dir"));
    let others: Vec<_> = others.collect();
    fs::write(&config, format!("cache_dir = {mount:?}\n{}", others.join("\n"))).unwrap();
    cluster.restart("n1");
    cluster.open_all(&["n1"]);

    let disk = rustix::fs::statvfs(&mount).unwrap();
    let bytes = (disk.f_bavail - disk.f_blocks * 7 / 100) * disk.f_frsize;
    tool("fallocate", &["-l", &bytes.to_string(), mount.join("filler").to_str().unwrap()]);
    wait_for("the warning", LONG, || {
        problems(&doctor(cluster.cli(), &[]).1).take("cache-disk-nearly-full n1")
    });
    cluster.kill("n1");
}

#[test]
fn a_slip_in_an_aws_variable_is_reported_by_the_command_and_by_the_job() {
    let mut cluster = Cluster::start(1);
    let env = [
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_ACCESS_KEY_ID", "dummy\n"),
        ("AWS_SECRET_ACCESS_KEY", "dummy"),
    ];
    let cause = "AWS_ACCESS_KEY_ID contains a line break";
    let output = cluster.cli().envs(env).args(["backup", "list", "s3://b/p"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");

    let config = cluster.node("n1").config.clone();
    let schedule = "\n[backup]\nto = \"s3://b/p\"\nevery = \"1s\"\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + schedule).unwrap();
    cluster.kill("n1");
    cluster.launch("n1", &env.map(|(name, value)| (name.to_owned(), value.to_owned())));
    cluster.open_all(&["n1"]);
    wait_for("a second attempt", LONG, || {
        let log = cluster.log_of("n1");
        let reports = log.lines().filter(|line| line.contains("the scheduled backup failed"));
        (reports.filter(|line| line.contains(cause)).count() >= 2).then_some(())
    });
    assert!(problems(&doctor(cluster.cli(), &[]).1).contains("backup-failing n1"));
    assert!(scrape(&cluster, "n1").unwrap().contains("\nconclave_panics_total 0\n"));
}

#[test]
fn exit_codes_are_true_for_a_missing_key_a_dead_node_and_an_empty_node() {
    let mut cluster = Cluster::start(1);
    let outcome = |cluster: &Cluster, args: &str| {
        let mut command = cluster.cli();
        let output = command.args(["--timeout", "2", "--output", "json"]).args(args.split(' '));
        let output = output.output().unwrap();
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        (output.status.code().unwrap(), report)
    };
    let bench = "bench --key alias/none --clients 1 --seconds 1";
    let (code, report) = outcome(&cluster, bench);
    assert!(code == 1 && report["errors"].as_u64() > Some(0), "{code}: {report}");

    cluster.kill("n1");
    let (code, report) = outcome(&cluster, bench);
    assert!(code == 3 && report["errors"].as_u64() > Some(0), "{code}: {report}");

    fs::remove_dir_all(&cluster.node("n1").data_dir).unwrap();
    cluster.launch("n1", &[]);
    cluster.wait_state("n1", "sealed");
    for (command, expected) in [("status", 6), ("doctor", 1), ("operator status", 0)] {
        let mut cli = cluster.cli();
        cli.env_remove("CONCLAVE_DOMAIN").args(command.split(' '));
        assert_eq!(cli.output().unwrap().status.code(), Some(expected), "{command}");
    }
}

#[test]
#[ignore = "long: waits"]
fn a_member_opens_without_its_start_code_file_and_doctor_names_the_file() {
    let mut cluster = Cluster::start_with_hsms(1);
    let file = cluster.node("n1").start_code_file();
    cluster.terminate("n1");
    fs::remove_file(&file).unwrap();
    fs::create_dir_all(file.join("obstacle")).unwrap();
    cluster.restart("n1");
    cluster.wait_state("n1", "open");
    key(&cluster, &["create"]).unwrap();
    // A job counts as failing only after a minute.
    let report = wait_for("the finding", 5 * LONG, || {
        let report = doctor(cluster.cli(), &[]).1;
        problems(&report).contains("job-failing n1 start code file").then_some(report)
    });
    assert!(report.to_string().contains("start_code_file"), "{report}");
}
