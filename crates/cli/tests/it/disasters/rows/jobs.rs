//! A row for each background job. A probe gives the job new work, and waits for the result.

use serde_json::Value;

use super::followed_issuer::follows_new_key;
use super::key_stores::checks_store;
use super::probes::*;
use super::remedies::*;
use crate::disasters::row::{Phase, Probe, Row, probe, require};
use crate::disasters::site::{OTHER, Site, eventually};
use crate::harness::tls::Metrics;
use crate::harness::traffic::encrypt_often;

/// The tasks that work together for one purpose.
pub(in crate::disasters) struct Job {
    /// The names under which the server starts the tasks, or else the expressions for the names.
    pub(in crate::disasters) tasks: &'static [&'static str],
    pub(in crate::disasters) row: Row,
}

pub(in crate::disasters) fn jobs() -> Vec<Job> {
    let job = |tasks: &'static [&'static str], row| Job { tasks, row };
    vec![
        job(
            &["backup", "later histories"],
            Row::new("scheduled backups", ALWAYS, |_| probe(backs_up)),
        ),
        job(
            &["key journal", "journal repository", "journal scrub", "key restore"],
            Row::new("the key journal", ALWAYS, |_| probe(saves_keys)),
        ),
        job(
            &["&name", "watching {name}"],
            Row::new("shipping of the audit log", ALWAYS, |_| {
                probe(|site| ship_audit_entry(site).map(drop))
            }),
        ),
        job(
            &[
                "archive writer",
                "archive window",
                "archive status",
                "archive location",
                "archive setting",
            ],
            Row::new("the audit archive", ALWAYS, |_| probe(archives)),
        ),
        job(&["audit index"], Row::new("the audit index", ALWAYS, |_| probe(indexes))),
        job(
            &["audit history"],
            Row::new("copying the audit history to new nodes", ALWAYS, |_| probe(copies_history))
                .at(Phase::Regrown),
        ),
        job(
            &["links", "greetings to {name}", "changes for {name}"],
            Row::new("replication of multi-region keys", [ADD_LINK; 5], |_| {
                probe(|site| replicate(&site.cluster, OTHER).map(drop))
            }),
        ),
        job(
            &["survey of keys"],
            Row::new("the search for violated residency rules", ALWAYS, |_| probe(finds_violation))
                .at(Phase::Regrown),
        ),
        job(
            &["issuers", "keys of issuer {name}"],
            Row::new("following the keys of an issuer", ALWAYS, follows_new_key),
        ),
        job(&["key stores"], Row::new("checks of the key stores", ALWAYS, |_| probe(checks_store))),
        job(&["scheduler"], Row::new("the scheduler", ALWAYS, gets_destroyed).at(Phase::Later)),
        job(
            &["erasure", "sweep"],
            Row::new("the sweeps that erase destroyed keys", ALWAYS, |_| probe(sweeps))
                .at(Phase::Later),
        ),
        job(
            &["re-encryption", "retired keys"],
            Row::new("re-encryption under a new domain key", ALWAYS, |_| probe(reencrypts))
                .at(Phase::Regrown),
        ),
        job(
            &["audit of refused certificates"],
            Row::new("auditing of refused certificates", ALWAYS, |_| probe(audits_refusals)),
        ),
        job(
            &["certificate renewal", "issuing CA"],
            Row::new("renewal of node certificates", after_theft(ENABLE_CA), renew_nodes)
                .at(Phase::Later),
        ),
        job(
            &["keyring", "opener", "shares", "hsm"],
            Row::new("opening with an HSM", ALWAYS, |_| probe(opens_again)).at(Phase::Regrown),
        ),
        job(
            &[],
            Row::new("opening with a key file", ALWAYS, |_| probe(opens_with_key_file))
                .at(Phase::Regrown),
        ),
        job(
            &["share check"],
            Row::new("checks of the node shares", ALWAYS, |_| probe(checks_shares))
                .at(Phase::Regrown),
        ),
        job(
            &["home leader"],
            Row::new("the leader's return to the home region", ALWAYS, |_| probe(leads_at_home))
                .at(Phase::Regrown),
        ),
        job(&["fence"], Row::new("fencing", ALWAYS, |_| probe(fences)).at(Phase::Regrown)),
        job(
            &["client hold"],
            Row::new("the report of a client hold", ALWAYS, |_| {
                probe(|site| eventually(|| has_finding(&site.node_status("n3"), "clients-held")))
            })
            .at(Phase::Held),
        ),
        job(
            &[
                "API listener",
                "TLS reload",
                "XKS certificate",
                "activity",
                "audit key",
                "audit of throttling",
                "certificate inventory",
                "check of the start files",
                "disk space",
                "drills",
                "former members",
                "health service",
                "joining",
                "key catalog",
                "leadership transfer",
                "locked memory",
                "lookups of names",
                "member record",
                "neighbours",
                "record check",
                "name",
                "peer listener",
                "probe listener",
                "removal check",
                "replica",
                "settings",
                "signals",
            ],
            Row::new("all other tasks; the test checks only that none fails", ALWAYS, |_| {
                probe(has_no_failed_task)
            }),
        ),
    ]
}

fn backs_up(site: &mut Site) -> Result<(), String> {
    let list = format!("backup list {}", site.storage("backups").display());
    eventually(|| {
        let listed = site.json(&list);
        let mut backups = listed["backups"].as_array().unwrap().iter();
        let is_new = |it: &Value| it["log_index"].as_u64() > Some(site.last_index);
        require(backups.any(is_new), &listed)
    })
}

fn saves_keys(site: &mut Site) -> Result<(), String> {
    site.wait_for_journal()?;
    let count = || std::fs::read_dir(site.storage("backups/keys")).map_or(0, Iterator::count);
    let before = count();
    site.new_key();
    eventually(|| require(count() > before, "no new object"))?;
    site.wait_for_journal()
}

/// A lost summary gives the leader work without a full segment.
fn archives(site: &mut Site) -> Result<(), String> {
    let archive = site.storage("archive");
    std::fs::rename(archive.join("summaries"), archive.join(site.new_name())).unwrap();
    eventually(|| {
        site.attempt(&format!("audit verify --audit-archive {}", archive.display())).map(drop)
    })
}

fn indexes(site: &mut Site) -> Result<(), String> {
    let read = |site: &Site| {
        Metrics::of(&site.cluster, "n3").value("conclave_audit_indexed_entries_total")
    };
    let before = read(site);
    // The index takes only complete blocks.
    encrypt_often(&site.cluster, &site.new_key(), &["n3"], 256, 16);
    eventually(|| require(read(site) > before, "no entry is indexed"))
}

fn copies_history(site: &mut Site) -> Result<(), String> {
    let verify = format!("audit verify --endpoints https://{}", site.cluster.node("n2").api);
    eventually(|| site.attempt(&verify).map(drop))
}

fn finds_violation(site: &mut Site) -> Result<(), String> {
    site.run("key create --tag data=far");
    let rule = "[residency.far]\nregions = [\"z\"]\ntag = { data = \"far\" }\nkeep_out = true\n";
    site.apply(rule);
    eventually(|| has_finding(&site.node_status(&site.cluster.leader()), "residency-violated"))
}

/// The site has a tombstone from the start. The rounds of each history count from 1, so only the
/// eight days bring a second one.
fn sweeps(site: &mut Site) -> Result<(), String> {
    let has = |entry: &Value, name: &str, value: &str| {
        let mut parameters = entry["parameters"].as_array().into_iter().flatten();
        parameters.any(|it| it["name"] == name && it["value"] == value)
    };
    eventually(|| {
        let listed = site.json("audit list --action SweepFiles --limit 1000");
        let entries = listed["entries"].as_array().unwrap().iter();
        let reports = entries.filter(|it| has(it, "step", "end") && has(it, "round", "2"));
        require(reports.count() >= 3, &listed)
    })
}

fn reencrypts(site: &mut Site) -> Result<(), String> {
    site.attempt("operator rotate-domain-key")?;
    eventually(|| {
        let older = site.status()["older_domain_keys"].clone();
        require(older[0].is_null(), older)
    })
}

fn audits_refusals(site: &mut Site) -> Result<(), String> {
    let name = site.new_client();
    site.run(&format!("certificate revoke --file pki/{name}.pem"));
    site.attempt_as(&name, "status").unwrap_err();
    let list = format!("audit list --action RejectCertificate --principal {name}");
    eventually(|| require(site.json(&list)["entries"][0].is_object(), "no refusal is audited"))
}

/// The certificates last 14 days, so eight days later each is due, and none has expired.
fn renew_nodes(site: &mut Site) -> Probe {
    let read_end = |node: &Value| node["certificate_not_after"].as_str().unwrap().to_owned();
    let from_root = read_end(&site.node_status("n3"));
    site.enable_ca("--nodes", "--node-lifetime 14d");
    let first = eventually(|| {
        let end = read_end(&site.node_status("n3"));
        require(end != from_root, "n3 does not renew").map(|()| end)
    });
    let first_day = first.unwrap()[..10].to_owned();
    probe(move |site| {
        let is_renewed = |node: &Value| {
            let end = read_end(node);
            end != from_root && !end.starts_with(&first_day)
        };
        let node = eventually(|| {
            let node = site.node_status("n3");
            require(is_renewed(&node), &node).or(has_finding(&node, "issuing-ca-ending"))?;
            Ok(node)
        })?;
        require(is_renewed(&node), &node["findings"])
    })
}

fn opens_again(site: &mut Site) -> Result<(), String> {
    site.attempt("operator rotate-root")?;
    site.cluster.kill("n3");
    site.cluster.restart("n3");
    eventually(|| require(site.node_status("n3")["state"] == "open", "n3 is not open"))
}

fn opens_with_key_file(site: &mut Site) -> Result<(), String> {
    site.cluster.kill("n2");
    site.cluster.restart("n2");
    eventually(|| {
        let status = site.cluster.own_status("n2").unwrap_or_default();
        require(status["state"] == "open" && status["seal"] == "file", "n2 is not open")?;
        site.attempt("key list").map(drop)
    })
}

fn checks_shares(site: &mut Site) -> Result<(), String> {
    let read = || {
        let status = site.status();
        let mut shares = status["restart_readiness"]["node_shares"].as_array()?.iter();
        Some(shares.find(|it| it["node"] == "n3")?["last_check"].as_str()?.to_owned())
    };
    let before = eventually(|| read().ok_or("no check".to_owned()))?;
    eventually(|| require(read().is_some_and(|it| it > before), "no further check"))
}

/// After a recovery, `n3` has led the domain. In the other columns, the leader may never have left.
fn leads_at_home(site: &mut Site) -> Result<(), String> {
    eventually(|| require(site.cluster.leader() != "n3", "n3 leads"))
}

/// Two nodes that start without the third cannot know whether it was promoted.
fn fences(site: &mut Site) -> Result<(), String> {
    let all = ["n1", "n2", "n3"];
    for id in all {
        site.cluster.kill(id);
    }
    site.cluster.restart("n3");
    site.cluster.restart("n1");
    let fenced =
        eventually(|| has_finding(&site.cluster.own_status("n3").unwrap_or_default(), "fenced"));
    site.cluster.restart("n2");
    site.cluster.open_all(&all);
    fenced
}

fn has_no_failed_task(site: &mut Site) -> Result<(), String> {
    let node = site.node_status("n3");
    let has_failure =
        ["task-failed", "job-failing"].iter().any(|it| has_finding(&node, it).is_ok());
    require(node["state"] == "open" && !has_failure, node)
}

fn has_finding(node: &Value, kind: &str) -> Result<(), String> {
    let mut findings = node["findings"].as_array().into_iter().flatten();
    require(findings.any(|it| it["kind"] == kind), &node["findings"])
}
