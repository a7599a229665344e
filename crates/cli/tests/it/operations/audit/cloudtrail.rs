//! Targets of both shapes, and the text of a replaced policy after a rotation and a restart.

use std::fs;

use serde_json::{Value, json};

use super::shipping::event;
use super::{assert_fails, audit, auditor, create_key};
use crate::harness::{Cluster, LONG, run, wait_for};

/// The complete lines in the files of a target.
fn shipped(cluster: &Cluster, target: &str) -> Vec<String> {
    let files = fs::read_dir(cluster.dir.path().join("n1").join(target)).into_iter().flatten();
    let text: String = files.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect();
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(str::to_owned).collect()
}

fn policy_changes(lines: &[String]) -> Vec<&String> {
    lines.iter().filter(|line| event(line)["eventName"] == "PutKeyPolicy").collect()
}

fn open_policy(action: &str) -> String {
    let statement = |principal: Value, action| json!({ "Effect": "Allow", "Principal": principal, "Action": action, "Resource": "*" });
    let statements = [statement(json!("*"), "kms:*"), statement(json!({ "AWS": "*" }), action)];
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

#[test]
fn a_target_in_the_shape_of_cloudtrail_gets_the_text_of_each_policy() {
    let sections = tempfile::NamedTempFile::new().unwrap();
    let targets = "[[audit.files]]\nname = 'plain'\ndir = 'plain'\n\
                   [[audit.files]]\nname = 'trail'\ndir = 'trail'\nshape = 'cloudtrail'";
    fs::write(&sections, targets).unwrap();
    let mut cluster = Cluster::start_with(1, &["--node-config", sections.path().to_str().unwrap()]);
    let (key, file) = (create_key(&cluster), cluster.dir.path().join("policy.json"));
    let policies = ["kms:Encrypt", "kms:Decrypt"].map(open_policy);
    for policy in &policies {
        fs::write(&file, policy).unwrap();
        run(cluster.cli().args(["key", "policy", "put", &key, "--in"]).arg(&file));
    }
    let [plain, trail] = ["plain", "trail"].map(|target| {
        let has_both = |lines: &Vec<_>| policy_changes(lines).len() == 2;
        wait_for("both changes", LONG, || Some(shipped(&cluster, target)).filter(has_both))
    });
    for (line, policy) in policy_changes(&trail).into_iter().zip(&policies) {
        assert_eq!(event(line)["requestParameters"]["policy"], *policy);
        assert!(event(line)["userAgent"].as_str().unwrap().starts_with("conclave/"), "{line}");
    }
    let parameters = event(policy_changes(&plain)[0])["requestParameters"].clone();
    assert_eq!(parameters.as_object().unwrap().keys().collect::<Vec<_>>(), ["PolicySha256"]);

    // The SIEM loses the event of the first policy, which is no longer in force.
    let lost = policy_changes(&trail)[0];
    let kept: String = trail.iter().filter(|line| *line != lost).cloned().collect();
    fs::write(cluster.dir.path().join("siem.log"), kept).unwrap();
    assert_fails(audit(&cluster, "auditor", "gaps --in siem.log"), 5, "gaps: 1,");
    let mut gaps = cluster.cli();
    gaps.args(["audit", "gaps", "--in"]).arg(cluster.dir.path().join("siem.log"));
    let advice = String::from_utf8(gaps.output().unwrap().stdout).unwrap();
    let command = advice.lines().find_map(|line| line.strip_prefix("MISSING: conclave audit "));

    run(cluster.cli().args(["operator", "rotate-domain-key"]));
    cluster.kill("n1");
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
    let again = run(&mut audit(&cluster, "auditor", command.unwrap()));
    assert_eq!(String::from_utf8(again).unwrap(), *lost);
    auditor(&cluster, "export --out log.jsonl");
    auditor(&cluster, "verify --in log.jsonl");
}
