//! Watches a cluster as operators do: with `conclave doctor`, and with the real alert rules.
//!
//! promtool evaluates the rules. Its input is one real scrape of each node, held for 20 minutes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Instant;

use conclave_faults::Clock;
use conclave_input::time::unix_time;
use serde_json::{Value, json};

use super::tls::{Ca, Certificate, get};
use super::{Cluster, LONG, wait_for};

/// Longer than the `for` of every rule.
const MINUTES: i64 = 20;

pub fn document(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name).canonicalize().unwrap()
}

/// The body of `/metrics`. `None` if the node is down.
pub fn scrape(cluster: &Cluster, id: &str) -> Option<String> {
    std::net::TcpStream::connect(&cluster.node(id).api).ok()?;
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let response = runtime.block_on(get(&cluster.node(id).api, Some(&own), &ca, "/metrics"));
    Some(response.ok()?.split_once("\r\n\r\n")?.1.to_owned())
}

/// Runs promtool with a file. JSON is valid YAML.
pub fn promtool(args: [&str; 2], input: &Value) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), input.to_string()).unwrap();
    let output = Command::new("promtool").args(args).arg(file.path()).output();
    let Output { status, stdout, stderr } = output.expect("promtool; .ci/run installs it");
    status.success().then_some(()).ok_or(String::from_utf8([stdout, stderr].concat()).unwrap())
}

/// The exit code and the JSON report of `conclave doctor`.
pub fn doctor(mut cli: Command, args: &[&str]) -> (i32, Value) {
    let output = cli.args(["--output", "json", "doctor"]).args(args).output().unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    (output.status.code().unwrap(), report)
}

/// The code and the subject of each problem, such as `node-down n3`.
pub fn problems(report: &Value) -> BTreeSet<String> {
    let describe = |problem: &Value| {
        let [code, subject, next] =
            ["code", "subject", "next_step"].map(|it| problem[it].as_str().unwrap());
        assert!(!next.is_empty(), "{problem}");
        format!("{code} {subject}").trim().to_owned()
    };
    report["problems"].as_array().unwrap().iter().map(describe).collect()
}

/// The machine of the operators and of Prometheus, and the problems that the test has planted.
pub struct Observer {
    clock_file: PathBuf,
    /// Only a test that travels needs libfaketime.
    clock: Option<Clock>,
    shift_seconds: i64,
    /// As in [`problems`].
    problems: BTreeSet<String>,
    /// The name of each alert without `Conclave`, and its label: `NodeDown instance="n3"`.
    alerts: BTreeSet<String>,
}

impl Observer {
    pub fn new(cluster: &Cluster) -> Self {
        let clock_file = cluster.dir.path().join("observer-clock");
        Self {
            clock_file,
            clock: None,
            shift_seconds: 0,
            problems: BTreeSet::new(),
            alerts: BTreeSet::new(),
        }
    }

    /// Sets the clocks of the observer and of all nodes to `days` after the real time. `n1` and
    /// `n2` restart to accept that, and `n3` follows them.
    pub fn travel(&mut self, cluster: &mut Cluster, node_clocks: &[Clock], days: i64) {
        self.shift_seconds = days * 86_400;
        let own = self.clock.get_or_insert_with(|| Clock::create(self.clock_file.clone()).unwrap());
        for clock in node_clocks.iter().chain([&*own]) {
            clock.shift(self.shift_seconds).unwrap();
        }
        cluster.accept_clocks(&["n1", "n2"]);
    }

    pub fn cli(&self, cluster: &Cluster) -> Command {
        let mut cli = cluster.cli();
        cli.envs(self.clock.iter().flat_map(Clock::env));
        cli
    }

    /// Repeats until the called node has noticed a new time.
    pub fn prove(&self, cluster: &Cluster, shares: &[usize]) {
        for share in shares {
            wait_for("a proof", LONG, || {
                let mut prove = self.cli(cluster);
                prove.args(["operator", "prove", "--share-file"]).arg(cluster.share_file(*share));
                prove.output().unwrap().status.success().then_some(())
            });
        }
    }

    /// Expects a problem and its alert from now on. An empty text stands for none.
    pub fn add(&mut self, problem: &str, alert: &str) -> &mut Self {
        self.problems.extend((!problem.is_empty()).then(|| problem.to_owned()));
        self.alerts.extend((!alert.is_empty()).then(|| alert.to_owned()));
        self
    }

    /// No longer expects the problems and the alerts with these prefixes.
    pub fn remove(&mut self, problem: &str, alert: &str) -> &mut Self {
        self.problems.retain(|it| problem.is_empty() || !it.starts_with(problem));
        self.alerts.retain(|it| alert.is_empty() || !it.starts_with(alert));
        self
    }

    /// Waits until `doctor` and the alerts name exactly the expected problems. Returns the exit
    /// code and the report of `doctor`.
    #[track_caller]
    pub fn wait_exactly(&self, cluster: &Cluster) -> (i32, Value) {
        let began = Instant::now();
        loop {
            let (code, report) = doctor(self.cli(cluster), &[]);
            let mut found = problems(&report);
            found.retain(|it| {
                it.strip_prefix("disk-nearly-full ").is_none_or(|id| has_own_disk(cluster, id))
            });
            let checked = match found == self.problems {
                true => self.check_alerts(cluster, ".*"),
                false => Err(format!("expected {:?}, got {report:#}", self.problems)),
            };
            match checked {
                Ok(()) => return (code, report),
                Err(difference) => assert!(began.elapsed() < LONG, "{difference}"),
            }
            std::thread::sleep(std::time::Duration::from_millis(250));
        }
    }

    /// Compares the expected alerts with the firing alerts whose names match `pattern`.
    pub fn check_alerts(&self, cluster: &Cluster, pattern: &str) -> Result<(), String> {
        let rules = document("monitoring/alerts.yml");
        let rules_text = std::fs::read_to_string(&rules).unwrap();
        let sample = |alert: &String| {
            let (name, label) = alert.split_once(' ').unwrap_or((alert, ""));
            json!({ "labels": format!("{{alertname=\"Conclave{name}\",{label}}}"), "value": 1 })
        };
        let series =
            cluster.names().into_iter().flat_map(|id| self.series(cluster, &id, &rules_text));
        let firing = format!("ALERTS{{alertstate=\"firing\", alertname=~\"{pattern}\"}}");
        let test = json!({
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": format!("max without (job, severity, alertstate) ({firing})"),
                "eval_time": format!("{MINUTES}m"),
                "exp_samples": self.alerts.iter().map(sample).collect::<Vec<_>>(),
            }],
        });
        promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": [test] }))
    }

    /// The series of a node that the rules use, as Prometheus would store them.
    fn series(&self, cluster: &Cluster, id: &str, rules: &str) -> Vec<Value> {
        let body = scrape(cluster, id);
        let now = unix_time().as_secs() as i64;
        let now = (now + self.shift_seconds) as f64;
        let text = format!("up {}\n{}", u8::from(body.is_some()), body.unwrap_or_default());
        let mut series = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (selector, value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = selector.split_once('{').unwrap_or((selector, "}"));
            let value: f64 = value.parse().unwrap();
            // The time of promtool begins at 0, so all Unix times move by the same distance.
            let at = |minute: i64| match name {
                "conclave_clock_seconds" => value - now + 60.0 * minute as f64,
                _ if name.ends_with("_expiry_seconds") || name.ends_with("_after_seconds") => {
                    value - now
                }
                // A counter was 0 at the start of its process.
                _ if name.ends_with("_total") && minute == 0 => 0.0,
                _ => value,
            };
            if rules.contains(name) && (!name.contains("_disk_") || has_own_disk(cluster, id)) {
                let values: Vec<_> = (0..=MINUTES).map(|minute| at(minute).to_string()).collect();
                let selector = format!("{name}{{job=\"conclave\",instance=\"{id}\",{labels}");
                series.push(json!({ "series": selector, "values": values.join(" ") }));
            }
        }
        series
    }
}

/// Other nodes use the disk of the test machine, which may really be nearly full.
fn has_own_disk(cluster: &Cluster, id: &str) -> bool {
    cluster.node(id).data_dir.ends_with("disk/data")
}
