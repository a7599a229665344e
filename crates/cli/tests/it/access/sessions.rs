//! What temporary credentials reach besides keys.

use crate::harness::faults::issuer::IssuerKey;
use crate::harness::shell::{Shell, assert_contains, policy, rule};
use crate::harness::{Cluster, run};

const URL: &str = "https://pods.test";
const TRUST: &str = "app --issuer pods --subject pod";

#[test]
#[ignore = "long: a further fault"]
fn a_session_reaches_no_operator_route_and_reads_nothing_after_its_end() {
    let shell = Shell::on(Cluster::start_with(1, &["--sigv4"]), &[]);
    let approved = |line: &str| run(shell.0.command(line, &[1, 2, 3]).current_dir(shell.path("")));
    let key = IssuerKey::generate(URL, "first");
    shell.write("keys.jwks", key.key_set);
    shell.write("token", key.token);
    shell.write("all.json", policy([rule("All", "Allow", &["conclave:*"])]));
    approved(&format!("issuer add pods --url {URL} --audience kms --keys keys.jwks"));
    shell.text(0, "dev", "role create app --policy all.json");
    approved(&format!("role trust {TRUST}"));
    let endpoints = format!("--endpoints {}", shell.0.env()["CONCLAVE_SIGV4_ENDPOINTS"]);
    shell.text(0, "dev", &format!("login --role app --token-file token --out session {endpoints}"));
    let in_session = |line: &str| format!("{line} --session-file session {endpoints}");

    for line in ["status", "audit list", "audit status", "audit export --out early.jsonl"] {
        shell.text(0, "dev", &in_session(line));
    }
    // The role's policy allows these actions.
    for line in ["operator seal", "operator rotate-domain-key"] {
        let refused = shell.text(1, "dev", &in_session(line));
        assert_contains(&refused, &["Temporary credentials cannot perform"]);
    }
    assert_eq!(shell.0.own_status("n1").unwrap()["state"], "open");
    assert_eq!(shell.0.status().unwrap()["domain_key"], 1);

    shell.text(0, "dev", &format!("role distrust {TRUST}"));
    for line in ["status", "audit list", "audit status", "audit export --out late.jsonl"] {
        let output = shell.run("dev", &in_session(line));
        assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{line}: {output:?}");
        let refused = String::from_utf8_lossy(&output.stderr);
        assert_contains(&refused, &["have ended, because the trust was removed"]);
    }
    assert!(std::fs::read(shell.path("late.jsonl")).unwrap_or_default().is_empty());
}
