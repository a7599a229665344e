//! Injects the fault of a drill into this node. Both faults are abrupt: the node neither drains nor
//! transfers the leadership.
//!
//! - *Isolate*: the process runs on and keeps its keys, but no byte passes its connections.
//! - *Stop*: the process replaces itself with `execve`, and so loses its memory and its sockets as
//!   after SIGKILL. The new program waits for the end of the lease, and then starts sealed. The
//!   process id stays, so the healing needs no supervisor.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_hsm::PinSource;
use conclave_proto::record::{Drill, ShareCheckResult};
use conclave_transport::{Certificates, Isolation};
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tracing::{error, warn};

use crate::admin::drain::is_leader;
use crate::config::Config;
use crate::data_dir::renewed_tls::load_certificates;
use crate::drill::lease::{FaultLease, Survivor};
use crate::drill::preflight::{Preflight, failures};
use crate::drill::request::DELAY_MS;
use crate::hosted::HostedDomain;
use crate::hosted::drills::lease_end_ms;
use crate::hosted::share_check::{check_shares, stored_shares};
use crate::node::Node;

/// Carries the lease across `execve`.
const LEASE_VARIABLE: &str = "CONCLAVE_DRILL_LEASE";
/// Shorter than the shortest delay of a fault.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps a node down that a drill has stopped. Returns at once after any other start.
pub(crate) async fn stay_down_for_drill(certificates: &Arc<Certificates>) {
    if let Some(lease) = inherited_lease() {
        // Without a handler, the signal to reload the certificates would end the process.
        let _hangup = signal(SignalKind::hangup());
        warn!(drill = lease.drill_id, "drill: this node stays down until the lease ends");
        let reason = lease.wait_for_end(certificates, &|| {}).await;
        warn!(drill = lease.drill_id, reason, "drill: this node starts again");
        // The processes of the key stores have ended with the old program, which cannot reap them.
        while let Ok(Some(_)) = rustix::process::wait(rustix::process::WaitOptions::NOHANG) {}
    }
}

/// Injects the fault of each drill with this node as a target, at most once.
pub(crate) fn follow_drills(node: &Arc<Node>, config_path: &Path) {
    let last_id = Arc::new(Mutex::new(inherited_lease().map(|lease| lease.drill_id)));
    let context = (Arc::clone(node), config_path.to_owned(), last_id);
    node.tasks.every("drills", POLL_INTERVAL, context, inject_due_fault);
}

async fn inject_due_fault(
    (node, config_path, last_id): (Arc<Node>, PathBuf, Arc<Mutex<Option<String>>>),
) {
    let Some(hosted) = node.hosted().filter(|hosted| hosted.is_open()) else { return };
    let Ok(Some(drill)) = hosted.leased_drill() else { return };
    let Some(target) = drill.targets.iter().find(|it| it.name == node.name) else { return };
    let last_id = last_id.lock().replace(drill.id.clone());
    if last_id.as_ref() == Some(&drill.id) {
        return;
    }
    let injected = match target.fault.as_str() {
        "stop" => stop_process(&node, &hosted, &drill, &config_path).await,
        _ => isolate(&node, &hosted, &drill).await,
    };
    if let Err(reason) = injected {
        error!(drill = drill.id, reason, "drill: this node refuses the fault");
    }
}

async fn isolate(node: &Node, hosted: &HostedDomain, drill: &Drill) -> Result<(), String> {
    let lease = acquire_lease(node, hosted, drill).await?;
    let isolation = Isolation::begin();
    warn!(
        drill = drill.id,
        lease.duration_ms, "drill: this node is cut off from peers and clients"
    );
    // A fenced target could not take the place of a survivor that fails.
    let stay_unfenced = || hosted.replica.renew_fence_lease_on_report(hosted.needs_fence());
    let reason = lease.wait_for_end(&node.certificates, &stay_unfenced).await;
    drop(isolation);
    warn!(drill = drill.id, reason, "drill: this node is connected again");
    Ok(())
}

/// Returns only with an error.
async fn stop_process(
    node: &Arc<Node>,
    hosted: &HostedDomain,
    drill: &Drill,
    config_path: &Path,
) -> Result<(), String> {
    let program = check_restart(node, hosted, config_path).await;
    let program = program.map_err(|reason| format!("the node would not start again: {reason}"))?;
    let lease = acquire_lease(node, hosted, drill).await?;
    let encoded = serde_json::to_string(&lease).map_err(|error| error.to_string())?;
    warn!(drill = drill.id, lease.duration_ms, "drill: this node stops");
    conclave_neighbour::stderr::flush_before_exit();
    let error =
        Command::new(program).args(env::args_os().skip(1)).env(LEASE_VARIABLE, encoded).exec();
    Err(format!("execve failed: {error}"))
}

/// Checks that a new process would open without people. Returns the path of the program.
async fn check_restart(
    node: &Arc<Node>,
    hosted: &HostedDomain,
    config_path: &Path,
) -> Result<PathBuf, String> {
    if hosted.needs_fence() {
        return Err("under the goal standby, a new process is fenced; pass --isolate".to_owned());
    }
    let node = Arc::clone(node);
    let path = config_path.to_owned();
    let checked = Config::neighbour(config_path).call(move || check_files(&node, &path)).await;
    let program = checked.map_err(|error| error.to_string())??;
    match check_shares(hosted, &stored_shares(hosted)).await {
        Ok(ShareCheckResult::Unwrapped) => Ok(program),
        Ok(_) => Err("no configured HSM, KMS or key file protects its share".to_owned()),
        Err((_, reason)) => Err(reason),
    }
}

/// Checks the files that a new process reads. Returns the path of the program.
fn check_files(node: &Node, config_path: &Path) -> Result<PathBuf, String> {
    // Linux appends " (deleted)" to the path of a replaced program. A drill must not be an upgrade.
    let program = env::current_exe().ok().filter(|program| program.is_file());
    let program = program.ok_or("the program file was replaced or removed")?;
    let config = Config::load(config_path).map_err(|error| error.to_string())?;
    let certificates = load_certificates(&config.tls, &config.data_dir);
    let certificates = certificates.map_err(|error| error.to_string())?;
    if certificates.active().material.identity().region().map_or("", AsRef::as_ref) != node.region {
        return Err("the certificate on the disk has another region".to_owned());
    }
    // A test login could lock the HSM, so only the PIN that has worked is trusted.
    let pin = config.seal.pkcs11.as_ref().map(|settings| &settings.pin);
    let pin_file = if let Some(PinSource::File(path)) = pin { Some(path.as_path()) } else { None };
    for path in [config_path].into_iter().chain(pin_file) {
        let changed = path.metadata().and_then(|file| file.modified());
        if !changed.is_ok_and(|changed| changed < SystemTime::now() - node.started.elapsed()) {
            return Err(format!("{} has changed since the start", path.display()));
        }
    }
    Ok(program)
}

/// Waits for the time of the fault, and repeats the preflight. The applied record may be old, so
/// every survivor must confirm the drill too.
async fn acquire_lease(
    node: &Node,
    hosted: &HostedDomain,
    drill: &Drill,
) -> Result<FaultLease, String> {
    let until = |time_ms: u64| hosted.replica.now_ms().map_or(0, |now| time_ms.saturating_sub(now));
    let fault_at =
        Instant::now() + Duration::from_millis(until(drill.fault_ms).min(*DELAY_MS.end()));
    while Instant::now() < fault_at {
        tokio::time::sleep_until(fault_at.min(Instant::now() + POLL_INTERVAL)).await;
        let leased = hosted.leased_drill().map_err(|error| error.to_string())?;
        if leased.is_none_or(|leased| leased.id != drill.id) {
            return Err("the drill has ended".to_owned());
        }
    }
    // A restart would end a drain.
    if let Some(reason) = node.not_ready_reason() {
        return Err(reason);
    }
    let mut members = hosted.roster().map_err(|error| error.to_string())?.voters().to_vec();
    members.retain(|member| drill.targets.iter().all(|target| target.name != member.name));
    let survivors = members.into_iter();
    let lease = FaultLease {
        drill_id: drill.id.clone(),
        duration_ms: 0,
        domain_id: hosted.domain_id().0,
        known_id: hosted.known_id().0,
        raft_id: hosted.raft_id().0,
        survivors: survivors
            .map(|it| Survivor { name: it.name, peer: it.peer, raft_id: it.raft_id })
            .collect(),
    };
    lease.confirm(&node.certificates).await?;
    let preflight = Preflight::read(hosted, &node.config.drill, drill, |_| true);
    if let Some(reasons) = failures(&preflight.map_err(|error| error.message)?.checks()) {
        return Err(reasons);
    }
    if drill.kind == "leader" && !is_leader(hosted) {
        return Err("another node has become the leader".to_owned());
    }
    match until(lease_end_ms(drill)).min(drill.lease_ms) {
        0 => Err("the lease has ended".to_owned()),
        duration_ms => Ok(FaultLease { duration_ms, ..lease }),
    }
}

fn inherited_lease() -> Option<FaultLease> {
    serde_json::from_str(&env::var(LEASE_VARIABLE).ok()?).ok()
}
