//! One run: start, inject and heal faults under load, check the final state, judge.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use conclave_proto::{audit, v1};
use fastrand::Rng;
use rustix::process::Signal;

use crate::cluster::topology::Topology;
use crate::cluster::{ADMIN, AS_ADMIN, Cluster, Setup};
use crate::fault::Fault;
use crate::history::{self, AuditEntry, now_ns};
use crate::judge::use_counts::UseCounts;
use crate::judge::{Verdict, judge, judge_coverage};
use crate::model::is_device_failure;
use crate::plan::Plan;
use crate::report::{Counts, Injection, Summary};
use crate::system::{block_on, output, retry, retry_for};
use crate::workload::{Clients, Procedure, Workload};

/// The entries between two snapshots; consecutive seeds take turns. With few, a node often needs a snapshot after a
/// fault. With the default of 20,000, no snapshot frees a follower that is stuck.
const SNAPSHOT_ENTRIES: [u64; 3] = [10, 300, 20_000];
/// A leader gives up on a request to a follower after 3 s.
const SILENT_FAULT: Duration = Duration::from_secs(4);
/// Far below the 45 s after which the nodes retire a replaced domain key, because they then take a snapshot.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);

/// Runs a plan, and writes history, node logs and verdict into `dir`.
///
/// # Errors
/// If the cluster does not start or the files cannot be written. Later failures are verdicts.
pub(crate) fn run(conclave: &Path, plan: Plan, dir: &Path) -> Result<Summary> {
    let Plan { workload, fault, topology, ipv6, seal, seed, .. } = plan;
    let nodes = topology.map_or(plan.nodes, Topology::nodes);
    ensure!(
        !fault.needs_regions() || topology.is_some_and(|it| it.regions() > 1),
        "this fault needs several regions, such as --topology 2+2+1"
    );
    ensure!(
        workload != Workload::Membership || topology.is_none(),
        "this workload would break the goal of a topology; give --nodes instead"
    );
    ensure!(workload != Workload::Membership || nodes > 3, "this workload needs --nodes 4 or more");
    let began = Instant::now();
    let fake_clocks = matches!(fault, Fault::Clock | Fault::Combined);
    let setup = Setup {
        conclave,
        logs: dir,
        domain: "test",
        ca_from: None,
        nodes,
        placement: topology.map(Topology::placement),
        disk_gib: 1,
        ipv6,
        dns: None,
        seal,
        has_key_stores: workload == Workload::KeyStores,
        fake_clocks,
        snapshot_entries: SNAPSHOT_ENTRIES[seed as usize % SNAPSHOT_ENTRIES.len()],
    };
    let mut cluster = Cluster::start(setup)?;
    let mut rng = Rng::with_seed(seed);
    let mut clients = Clients::start(&cluster, workload, &mut rng)?;
    cluster.network.set_distance(Duration::from_millis(plan.round_trip_ms))?;
    let mut faults = Vec::new();
    let survived = (0..plan.rounds)
        .try_for_each(|_| round(&mut cluster, &clients, plan, &mut rng, &mut faults));
    clients.stop();
    let audit = survived.and_then(|()| {
        // The final checks make hundreds of calls, one after another.
        cluster.network.set_distance(Duration::ZERO)?;
        clients.read_back(&cluster)?;
        check_convergence(&mut cluster)?;
        block_on(read_audit_log(&cluster, workload))
    });
    drop(cluster);
    let history = clients.into_history();
    history::save(&dir.join("history.jsonl"), &history)?;
    let verdict = match audit {
        Ok(audit) => {
            history::save(&dir.join("audit.jsonl"), &audit)?;
            match judge(&history, &audit) {
                Verdict::Valid if workload == Workload::KeyStores => judge_coverage(&history),
                verdict => verdict,
            }
        }
        Err(error) => Verdict::Invalid(format!("{error:#}")),
    };
    let seconds = began.elapsed().as_secs();
    let summary = Summary { plan, verdict, seconds, calls: Counts::of(&history), faults };
    summary.save(dir)?;
    Ok(summary)
}

/// Injects one fault, heals the cluster, and checks it, first without load and then with load.
fn round(
    cluster: &mut Cluster,
    clients: &Clients,
    plan: Plan,
    rng: &mut Rng,
    faults: &mut Vec<Injection>,
) -> Result<()> {
    let procedure = Procedure::begin(plan.workload, cluster, rng)?;
    // The fault meets a random step of the procedure, and lasts from less than an election to more than most timeouts.
    sleep(Duration::from_millis(rng.u64(..400)));
    let began_ns = now_ns();
    let proof = plan.fault.inject(cluster, rng).context("during the injection")?;
    let paused = if rng.bool() {
        sleep(Duration::from_millis(rng.u64(300..4_000)));
        None
    } else {
        // The load ends early, and the fault outlasts the requests between the nodes. So no later snapshot hides what
        // these requests have left behind.
        let end = Instant::now() + SILENT_FAULT;
        sleep(Duration::from_millis(rng.u64(100..800)));
        let paused = clients.pause();
        sleep(end.saturating_duration_since(Instant::now()));
        Some(paused)
    };
    faults.push(Injection { began_ns, healed_ns: now_ns(), proof: proof.clone() });
    let mut recovered = cluster.heal();
    if let Some(procedure) = procedure {
        recovered = recovered.and_then(|()| procedure.finish(cluster));
    }
    recovered
        .and_then(|()| {
            let _paused = paused.unwrap_or_else(|| clients.pause());
            check_without_load(cluster, clients).context("without load")
        })
        .and_then(|()| clients.wait_for_progress())
        .context(format!("after \"{proof}\""))
}

/// Checks that every member commits, and applies the whole log. Under load, the other members would answer for a stuck
/// follower, and the next snapshot would free it.
fn check_without_load(cluster: &Cluster, clients: &Clients) -> Result<()> {
    // Repeated writes at a stuck follower would bring on that snapshot too.
    wait_until_applied(cluster)?;
    clients.write_at_each_member(cluster)?;
    wait_until_applied(cluster)
}

fn wait_until_applied(cluster: &Cluster) -> Result<()> {
    retry_for(CATCH_UP_MAX, || {
        let nodes = cluster.status(0, false)?.nodes;
        let applied: Vec<_> = nodes.iter().map(|it| (&it.id, it.applied_index)).collect();
        ensure!(nodes.len() == cluster.members, "the domain has {} members", nodes.len());
        ensure!(
            applied.iter().all(|(_, index)| *index == applied[0].1),
            "the applied indexes differ: {applied:?}"
        );
        Ok(())
    })
}

/// Checks that all members have the same records and the same audit log, and that the log verifies.
fn check_convergence(cluster: &mut Cluster) -> Result<()> {
    // A node that starts asks for a checkpoint, at which all members compute their state digests.
    cluster.nodes[0].stop(Signal::TERM)?;
    cluster.heal()?;
    retry(|| {
        let nodes = cluster.status(0, false)?.nodes;
        let mut states: Vec<_> = nodes
            .iter()
            .map(|it| (it.checkpoint_index, &it.state_digest, &it.audit_head))
            .collect();
        states.dedup();
        ensure!(nodes.len() == cluster.members, "the domain has {} members", nodes.len());
        ensure!(matches!(states[..], [(1.., ..)]), "the members differ: {states:?}");
        Ok(())
    })?;
    let verify = format!("audit verify {AS_ADMIN}");
    // The restarted node refuses until it has checked its older audit files.
    retry(|| output(&mut cluster.command(&verify))).map(drop)
}

async fn read_audit_log(cluster: &Cluster, workload: Workload) -> Result<Vec<AuditEntry>> {
    let mut stream =
        cluster.client(ADMIN)?.list_audit(v1::ListAuditRequest::default()).await?.value;
    let mut entries = Vec::new();
    let mut counts = UseCounts::default();
    while let Some(item) = stream.next().await? {
        let entry = item.entry.context("an audit entry is empty")?;
        counts.check(&entry)?;
        if workload == Workload::KeyStores && is_device_failure(&entry.reason) {
            continue;
        }
        if let Some(call) = history::call_number(&entry.request_id) {
            let succeeded = entry.outcome() == audit::Outcome::Success;
            entries.push(AuditEntry { revision: (item.log_index, item.position), call, succeeded });
        }
    }
    Ok(entries)
}
