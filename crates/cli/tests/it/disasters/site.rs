//! The cluster that a disaster strikes: `n1` and `n2` in the home region, and the standby `n3`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use conclave_faults::Clock;
use conclave_input::time::{DAY, DAY_SECS};
use serde_json::Value;
use tempfile::TempDir;

use super::row::require;
use crate::harness::tls::{Ca, Certificate, channel_ahead};
use crate::harness::{Cluster, LONG, address, conclave, run};

/// The name of the domain, and that of its linked domain.
pub(super) const OWN: &str = "eu";
pub(super) const OTHER: &str = "us";
/// In a domain in use, a client that has its certificate from the issuing CA.
pub(super) const RENEWING: &str = "key-importer";

const NODES: [&str; 3] = ["n1", "n2", "n3"];

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// The output of the commands of the disaster's guide, and of `doctor` afterwards.
    pub(super) said: String,
    /// The last log index before the disaster.
    pub(super) last_index: u64,
    /// The id of the backup that a restore takes.
    pub(super) backup: String,
    /// The linked domain, of a domain in use.
    other: Option<Cluster>,
    /// The clock of all nodes and commands, of a held domain.
    clock: Option<Clock>,
    days_passed: i64,
    /// The number of names that [`Self::new_name`] has made.
    names: u32,
    /// Holds the scheduled backups and the shipped audit log, which outlive the nodes.
    storage: TempDir,
}

impl Site {
    /// A domain with all listeners, a backup job, the key journal, a shipping target, an issuing
    /// CA, an approver, a link and a key store.
    pub(super) fn in_use() -> Self {
        let storage = tempfile::tempdir().unwrap();
        let backups = storage.path().join("backups");
        let events = storage.path().join("events");
        let archive = storage.path().join("archive");
        fs::create_dir(&events).unwrap();
        let sections = format!(
            "[backup]\nto = {backups:?}\nevery = \"6h\"\n\
             [audit]\narchive_to = {archive:?}\nlocal_gib = 0.1\n\
             [[audit.files]]\nname = \"files\"\ndir = {events:?}\n"
        );
        let mut site = Self::start(storage, &sections, "--sigv4 --key-store");
        site.other = Some(Cluster::start_with(1, &["--domain-name", OTHER, "--home", OTHER]));

        let xks = address();
        let section = format!("[xks]\nlisten = {xks:?}\ncert = \"node.pem\"\nkey = \"node.key\"\n");
        site.write("n3/conclave.toml", site.read("n3/conclave.toml") + &section);
        site.write("xks-address", xks);
        site.cluster.kill("n3");
        site.cluster.restart("n3");
        site.cluster.unseal("n3");

        site.run("backup journal set follow");
        site.enable_ca("", "");
        site.attempt_as(RENEWING, "certificate renew").unwrap();
        site.run("access set --approver auditor --threshold 1");
        write_link_files(&site.cluster, site.other(), OTHER);
        write_link_files(site.other(), &site.cluster, OWN);
        site.link();
        site
    }

    /// A domain whose nodes open by themselves, with a clock that the test moves. The key with the
    /// id in the file `destroyed` is destroyed already. `n2` has a key file in place of its HSM.
    pub(super) fn with_hsms_and_a_clock(has_repository: bool) -> Self {
        let storage = tempfile::tempdir().unwrap();
        let mut sections = "[restart_readiness]\ncheck_share_every = \"2s\"\n".to_owned();
        if has_repository {
            sections += &format!("[backup]\nto = {:?}\n", storage.path().join("backups"));
        }
        let mut site = Self::start(storage, &sections, "--seal=pkcs11");
        let clock = Clock::create(site.path("clock")).unwrap();
        site.cluster.extend_env(clock.env());
        for id in NODES {
            site.cluster.kill(id);
            site.cluster.node_mut(id).env.extend(clock.env());
        }
        site.clock = Some(clock);
        site.cluster.write_key_file("n2");
        site.cluster.set_seal("n2", "pkcs11", "file");
        NODES.iter().for_each(|id| site.cluster.restart(id));
        site.cluster.open_all(&NODES);
        run(&mut site.cluster.change_seal_command("n2", "file", &[1, 2, 3]));

        let key = site.new_key();
        site.run(&format!("key schedule-deletion {key} --days 7"));
        site.pass_eight_days();
        eventually(|| site.attempt(&format!("key tombstone {key}"))).unwrap();
        site.write("destroyed", key);
        site
    }

    fn start(storage: TempDir, sections: &str, further_flags: &str) -> Self {
        let file = storage.path().join("sections.toml");
        fs::write(&file, sections).unwrap();
        let topology = "--regions a,a,b --survive standby --home a";
        let mut flags: Vec<_> = topology.split(' ').chain(further_flags.split(' ')).collect();
        flags.extend(["--domain-name", OWN, "--node-config", file.to_str().unwrap()]);
        Self {
            cluster: Cluster::start_with(NODES.len(), &flags),
            said: String::new(),
            last_index: 0,
            backup: String::new(),
            other: None,
            clock: None,
            days_passed: 0,
            names: 0,
            storage,
        }
    }

    /// Runs a command line as the principal with all roles. Returns stdout, or else stderr.
    pub(super) fn attempt(&self, line: &str) -> Result<String, String> {
        attempt_at(&self.cluster, line)
    }

    /// Like [`Self::attempt`], with the files `pki/CLIENT.pem` and `pki/CLIENT.key`.
    pub(super) fn attempt_as(&self, client: &str, line: &str) -> Result<String, String> {
        self.attempt(&format!(
            "{line} --client-cert pki/{client}.pem --client-key pki/{client}.key"
        ))
    }

    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        self.attempt(line).expect(line)
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"))).unwrap()
    }

    /// Runs a command with three operator shares.
    #[track_caller]
    pub(super) fn run_with_shares(&self, line: &str) -> String {
        self.run(&with_shares(&self.cluster, line))
    }

    /// Runs a command of a disaster's guide with three operator shares, and keeps all its output.
    #[track_caller]
    pub(super) fn follow_guide(&mut self, line: &str) {
        let line = with_shares(&self.cluster, &format!("{line} --timeout 120"));
        let output = command_at(&self.cluster, &line).output().unwrap();
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        assert!(output.status.success(), "{line}: {text}");
        eprintln!("{line}\n{text}");
        self.said += &text;
    }

    /// Whether a command of the guide has printed `words`, or `doctor` prints them.
    pub(super) fn has_said(&mut self, words: &str) -> bool {
        let found = eventually(|| {
            if !self.said.contains(words) {
                let report = command_at(&self.cluster, "doctor").output().unwrap().stdout;
                self.said += &String::from_utf8(report).unwrap();
            }
            require(self.said.contains(words), "")
        });
        found.is_ok()
    }

    /// A channel to `n1` for the principal with all roles. Must be called inside a runtime.
    pub(super) fn channel(&self) -> tonic::transport::Channel {
        self.channel_to("n1")
    }

    pub(super) fn channel_to(&self, id: &str) -> tonic::transport::Channel {
        let pki = self.cluster.pki();
        let ahead = DAY * u32::try_from(self.days_passed).unwrap();
        channel_ahead(
            &self.cluster.node(id).api,
            &Certificate::load(&pki, "dev"),
            &Ca::of(&pki),
            ahead,
        )
    }

    pub(super) fn status(&self) -> Value {
        eventually(|| self.cluster.status().ok_or("no status".to_owned())).unwrap()
    }

    /// Null for a node that the domain does not know.
    pub(super) fn node_status(&self, id: &str) -> Value {
        let status = self.status();
        let mut nodes = status["nodes"].as_array().unwrap().iter();
        nodes.find(|node| node["id"] == id).cloned().unwrap_or_default()
    }

    /// Waits until the key journal has a backup to extend, and has saved every change.
    pub(super) fn wait_for_journal(&self) -> Result<(), String> {
        eventually(|| {
            // A node answers a listing only after it has applied all earlier changes.
            self.attempt("alias list")?;
            let status = self.status();
            let journal = &status["restart_readiness"]["journal"];
            require(journal["all_saved"] == true, journal)
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir.path().join(name)
    }

    pub(super) fn storage(&self, name: &str) -> PathBuf {
        self.storage.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(super) fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        fs::write(self.path(name), text).unwrap();
    }

    /// A name that no principal, key or file has.
    pub(super) fn new_name(&mut self) -> String {
        self.names += 1;
        format!("name-{:03}", self.names)
    }

    pub(super) fn new_key(&self) -> String {
        self.json("key create")["key_id"].as_str().unwrap().to_owned()
    }

    /// Creates a key user with a certificate from the root, and returns its name.
    pub(super) fn new_client(&mut self) -> String {
        let name = self.new_name();
        self.run(&format!("pki issue client {name} --dir pki --days 1"));
        self.run(&format!("principal create {name} --role key-user"));
        name
    }

    /// Sends a request that needs approvals, and returns the id of its approval request.
    pub(super) fn ask(&self, client: &str, line: &str) -> String {
        let denial = self.attempt_as(client, line).unwrap_err();
        denial.split_once("approval approve ").expect(&denial).1[..32].to_owned()
    }

    pub(super) fn approve(&self, approver: &str, id: &str) {
        self.attempt_as(approver, &format!("approval approve {id} --yes")).unwrap();
    }

    /// `sign_flags` go to `pki sign-ca`, and `terms` to `certificate ca enable`.
    pub(super) fn enable_ca(&self, sign_flags: &str, terms: &str) {
        self.run("certificate ca request");
        self.run(&format!("pki sign-ca --dir pki --request issuing-ca.csr {sign_flags}"));
        self.run_with_shares(&format!(
            "certificate ca enable --in issuing-ca.pem --client-lifetime 1d --enrolment two-person {terms}"
        ));
        fs::remove_file(self.path("issuing-ca.pem")).unwrap();
    }

    /// Applies the only file of the domain's desired state.
    pub(super) fn apply(&self, toml: &str) {
        fs::create_dir(self.path("desired")).unwrap();
        self.write("desired/state.toml", toml);
        self.run("apply -f desired --yes");
    }

    /// Moves the data directory of a stopped node away, and returns its new name.
    pub(super) fn take_disk(&mut self, id: &str) -> String {
        let name = self.new_name();
        fs::rename(&self.cluster.node(id).data_dir, self.path(&name)).unwrap();
        name
    }

    /// Adds the lost nodes again, with their old certificates and empty disks.
    pub(super) fn regrow(&mut self) {
        if !self.node_status("n4").is_null() {
            self.run("node remove n4 --force");
        }
        let lost: Vec<_> = NODES.into_iter().filter(|id| self.node_status(id).is_null()).collect();
        for id in &lost {
            self.take_disk(id);
            self.cluster.restart(id);
        }
        if !lost.is_empty() {
            run(&mut self.cluster.add_command(&lost));
        }
        self.cluster.set_endpoints(&NODES);
        self.cluster.open_all(&NODES);
    }

    /// Eight days are more than the shortest waiting period of a deletion.
    pub(super) fn pass_eight_days(&mut self) {
        self.days_passed += 8;
        self.clock.as_ref().unwrap().shift(self.days_passed * i64::from(DAY_SECS)).unwrap();
        self.cluster.accept_clocks(&NODES);
    }

    pub(super) fn other(&self) -> &Cluster {
        self.other.as_ref().unwrap()
    }

    /// Lets changes wait for the linked domain, until [`Self::start_other_domain`].
    pub(super) fn stop_other_domain(&mut self) {
        self.other.as_mut().unwrap().kill("n1");
    }

    /// Also waits until the two domains have greeted each other, or one refuses to.
    pub(super) fn start_other_domain(&mut self) {
        self.other.as_mut().unwrap().restart("n1");
        self.other().unseal("n1");
        eventually(|| {
            let states = self.link_states();
            require(
                states == ["active"; 2] || states.contains(&"suspended".into()),
                states.join(", "),
            )
        })
        .unwrap();
    }

    /// Adds the link on both sides, and waits until it is active.
    pub(super) fn link(&self) {
        add_link(&self.cluster, self.other(), &format!("{OTHER} --regions {OTHER}"));
        add_link(self.other(), &self.cluster, &format!("{OWN} --regions a,b"));
        eventually(|| {
            let states = self.link_states();
            require(states == ["active"; 2], states.join(", "))
        })
        .unwrap();
    }

    /// The state of the link in our domain, and in the other.
    pub(super) fn link_states(&self) -> [String; 2] {
        [&self.cluster, self.other()].map(|cluster| {
            let status = attempt_at(cluster, "link status --output json").unwrap();
            let status: Value = serde_json::from_str(&status).unwrap();
            status["links"][0]["state"].as_str().unwrap().to_owned()
        })
    }
}

/// Repeats `check` until it succeeds. Returns the last error after [`LONG`], so that a test reports
/// all its cells.
pub(super) fn eventually<T>(mut check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let began = Instant::now();
    loop {
        let result = check();
        if result.is_ok() || began.elapsed() > LONG {
            return result;
        }
        std::thread::sleep(Duration::from_millis(150));
    }
}

/// Runs a command line in the cluster's directory. Returns stdout, or else stderr.
pub(super) fn attempt_at(cluster: &Cluster, line: &str) -> Result<String, String> {
    let output = command_at(cluster, line).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_ne!(output.status.code(), Some(2), "a mistake in the test: {line}: {error}");
    require(output.status.success(), error)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn command_at(cluster: &Cluster, line: &str) -> Command {
    let mut command = cluster.cli();
    command.current_dir(cluster.dir.path()).args(line.split_whitespace());
    command
}

pub(super) fn with_shares(cluster: &Cluster, line: &str) -> String {
    let flags = [1, 2, 3].map(|it| format!("--share-file {}", cluster.share_file(it).display()));
    format!("{line} {}", flags.join(" "))
}

fn add_link(own: &Cluster, other: &Cluster, name_and_regions: &str) {
    let endpoints = &other.env()["CONCLAVE_ENDPOINTS"];
    let id = &other.env()["CONCLAVE_DOMAIN"];
    let line = format!("link add {name_and_regions} --to {endpoints} --id {id}");
    attempt_at(own, &with_shares(own, &line)).unwrap();
}

/// Gives the nodes of `own` a certificate from the CA of `other`, the domain `name`.
fn write_link_files(own: &Cluster, other: &Cluster, name: &str) {
    for node in &own.nodes {
        let dir = node.config.with_file_name("links").join(name);
        fs::create_dir_all(&dir).unwrap();
        fs::copy(other.pki().join("ca.pem"), dir.join("ca.pem")).unwrap();
        let mut issue = conclave();
        issue.args(["pki", "issue", "client", "client", "--days", "1", "--dir"]);
        run(issue.arg(other.pki()).arg("--out").arg(&dir));
    }
}
