//! Starts, aborts and finishes drills. Each call is authorized and audited, and changes only the
//! record of drills.

use std::collections::BTreeMap;
use std::time::Instant;

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_audit::parameters::Step;
use conclave_kms::{AdminStep, ReadAudit, Request};
use conclave_proto::DrillVerdict;
use conclave_proto::record::{Drill, DrillResult, DrillTarget, Drills, Member};
use conclave_proto::v1::{ListDrillsResponse, NodeStatus, StartDrillResponse, StatusResponse};
use conclave_seal::SealKind;
use conclave_store::{Kind, ReadError, RecordId, Revision, View, Write};
use prost::Message;

use crate::admin::outcome::Phase;
use crate::admin::procedure::AdminProcedure;
use crate::drill::preflight::{Preflight, check_fence, failures};
use crate::drill::principal::{principal_id, principal_name};
use crate::drill::request::{DrillPlan, ReportedResult, require_regions_level};
use crate::drill::scope::Scope;
use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::execute::decide::would_succeed;
use crate::hosted::HostedDomain;
use crate::hosted::drills::{lease_end_ms, membership_digest};
use crate::hosted::records::Guards;
use crate::status::cluster_status;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const RESULTS_PER_KIND_MAX: usize = 8;
/// How many log entries a healthy node may lack.
const LAG_MAX: u64 = 1_024;

/// Runs the preflight, and schedules the fault unless a check fails.
pub(crate) async fn start_drill(
    procedure: &AdminProcedure<'_>,
    plan: &DrillPlan,
) -> Result<StartDrillResponse, RequestError> {
    let AdminProcedure { node, hosted, .. } = procedure;
    let _admin_lock = procedure.lock_and_refresh().await?;
    if matches!(plan.scope, Scope::Region(_)) {
        require_regions_level(hosted, "a drill of a region")?;
    }
    let mut guards = hosted.membership_guards();
    let membership = membership_digest(&guards).to_vec();
    let (mut drills, drills_guard) = read_drills(hosted)?;
    guards.extend(drills_guard);
    let running = hosted.running_drill()?;
    if running.as_ref().is_some_and(|running| running.id == plan.id) {
        // An earlier attempt of this call has taken effect.
        procedure.reach(Phase::Ended);
        let now_ms = cluster_time(hosted)?;
        return Ok(StartDrillResponse { checks: Vec::new(), drill: running, now_ms });
    }
    // The controller of such a drill has died without a report.
    let expired = drills.running.as_ref().filter(|_| running.is_none()).map(|it| it.id.clone());
    if running.is_none() {
        end_running(&mut drills, cluster_time(hosted)?);
    }
    if drills.results.iter().any(|result| result.id == plan.id) {
        return Err(precondition(format!("drill {} has ended; start a new drill", plan.id)));
    }

    let applied_index = hosted.replica.status().applied_index;
    let status = cluster_status(node, false).await;
    let drill = Drill {
        id: plan.id.clone(),
        kind: plan.kind.clone(),
        targets: find_targets(plan, &status, hosted.needs_fence())?,
        fault_ms: cluster_time(hosted)? + plan.delay_ms,
        lease_ms: plan.lease_ms,
        membership,
        principal_id: principal_id(hosted, &procedure.caller.principal)?,
        version: VERSION.to_owned(),
    };
    let is_healthy = |member: &Member| {
        status.nodes.iter().any(|node| {
            (node.id == member.name && node.is_open() && node.has_quorum)
                && (!node.drained && node.detail.is_empty())
                && node.applied_index.saturating_add(LAG_MAX) >= applied_index
        })
    };
    let preflight = Preflight::read(hosted, &node.config.drill, &drill, is_healthy)?;
    let mut checks = preflight.checks();
    if hosted.needs_fence() {
        let is_other_build = |it: &&NodeStatus| it.version != VERSION || it.commit != node.commit;
        let other_builds = status.nodes.iter().filter(is_other_build).map(|it| it.id.as_str());
        checks.push(check_fence(&drill, other_builds));
    }
    checks.push(preflight.check_pause(running.as_ref(), drills.last_end_ms));

    let faults: Vec<_> =
        drill.targets.iter().map(|it| format!("{}={}", it.name, it.fault)).collect();
    let mut parameters = vec![
        ("drill", plan.id.clone()),
        ("kind", plan.kind.clone()),
        ("faults", faults.join(",")),
        ("leaseMs", plan.lease_ms.to_string()),
    ];
    if plan.scope.is_place() {
        parameters.push(("scope", plan.target.clone()));
    }
    let names: Vec<_> = drill.targets.iter().map(|target| target.name.as_str()).collect();
    procedure.set_resources(&names);
    let blocked = failures(&checks);
    parameters.extend(blocked.clone().map(|reasons| ("blocked", reasons)));
    match blocked {
        _ if plan.check_only => {
            parameters.push(Step::Check.to_parameter());
            procedure.commit_result(guards, Vec::new(), &parameters, &names).await?;
        }
        Some(reasons) => {
            parameters.push(Step::Blocked.to_parameter());
            procedure.end(Some(&precondition(reasons)), parameters).await;
        }
        None => {
            parameters.push(Step::Start.to_parameter());
            parameters.extend(expired.map(|id| ("interrupted", id)));
            let writes = write_drills(&Drills { running: Some(drill.clone()), ..drills });
            procedure.commit_result(guards, writes, &parameters, &names).await?;
        }
    }
    Ok(StartDrillResponse { checks, drill: Some(drill), now_ms: cluster_time(hosted)? })
}

/// Ends the drill `id`, or any drill. Returns the id of the ended drill.
pub(crate) async fn abort_drill(
    procedure: &AdminProcedure<'_>,
    id: Option<&str>,
) -> Result<String, RequestError> {
    procedure.refresh().await?;
    let (mut drills, guards) = read_drills(procedure.hosted)?;
    let running = drills.running.as_ref().map(|drill| drill.id.clone());
    let aborted = running.filter(|running| id.is_none_or(|id| id == running));
    let mut writes = Vec::new();
    if aborted.is_some() {
        end_running(&mut drills, cluster_time(procedure.hosted)?);
        writes = write_drills(&drills);
    }
    let aborted = aborted.unwrap_or_default();
    let parameters = [Step::Abort.to_parameter(), ("drill", aborted.clone())];
    procedure.commit_result(guards, writes, &parameters, &[]).await?;
    Ok(aborted)
}

/// Records the result of a drill. The audit entry has the digest of the report.
pub(crate) async fn finish_drill(
    procedure: &AdminProcedure<'_>,
    ReportedResult { result, shares }: ReportedResult,
) -> Result<Revision, RequestError> {
    procedure.add_shares(shares);
    procedure.refresh().await?;
    let (mut drills, guards) = read_drills(procedure.hosted)?;
    let mut parameters = vec![
        Step::Finish.to_parameter(),
        ("drill", result.id.clone()),
        ("kind", result.kind.clone()),
        ("verdict", result.verdict.clone()),
        ("reportSha256", hex::encode(&result.report_sha256)),
    ];
    for (name, value) in [
        ("rtoMs", result.rto_ms),
        ("lostWrites", result.lost_writes),
        ("backupAgeMs", result.backup_age_ms),
    ] {
        parameters.extend(value.map(|value| (name, value.to_string())));
    }
    let result = DrillResult {
        time_ms: cluster_time(procedure.hosted)?,
        principal_id: principal_id(procedure.hosted, &procedure.caller.principal)?,
        version: VERSION.to_owned(),
        ..result
    };
    add_result(&mut drills, result)?;
    Ok(procedure.commit_result(guards, write_drills(&drills), &parameters, &[]).await?)
}

pub(crate) async fn list_drills(
    procedure: &AdminProcedure<'_>,
) -> Result<(ListDrillsResponse, Revision), RequestError> {
    let AdminProcedure { hosted, caller, action, .. } = *procedure;
    read_barrier(hosted, Instant::now() + COMMIT_TIMEOUT).await?;
    let owned = |step: Step| {
        let (name, value) = step.to_parameter();
        vec![(name.to_owned(), value)]
    };
    let parameters = owned(Step::List);
    let (resources, guards, writes) = (Vec::new(), Guards::new(), Vec::new());
    let mut request = Request::from(AdminStep { action, resources, parameters, guards, writes });
    if !would_succeed(hosted, caller, &request)? {
        // The audit log has the same results, so its readers need no right to cause faults.
        let parameters = owned(Step::ListDrills);
        request = Request::from(ReadAudit { export: false, parameters });
    }
    let (running, results) = (hosted.running_drill()?, hosted.drills()?.results);
    let committed = procedure.commit(&request, None).await;
    procedure.reach(Phase::Ended);
    let (_, revision) = committed?;
    let ended = results.iter().map(|result| (&result.id, &result.principal_id));
    let principals = ended
        .chain(running.iter().map(|drill| (&drill.id, &drill.principal_id)))
        .filter_map(|(id, principal)| {
            let name = principal_name(hosted, principal).transpose()?;
            Some(name.map(|name| (id.clone(), name)))
        })
        .collect::<Result<_, _>>()?;
    Ok((ListDrillsResponse { running, results, principals }, revision))
}

/// Selects the voters in the plan's scope. Only a node that opens by itself stops, because any other
/// node would need people to open again. A node that would start fenced does not stop either. A lost
/// zone or region closes no connection, so its nodes fall silent.
fn find_targets(
    plan: &DrillPlan,
    status: &StatusResponse,
    starts_fenced: bool,
) -> Result<Vec<DrillTarget>, RequestError> {
    let must_isolate = starts_fenced || plan.isolate || plan.scope.is_place();
    let target = |node: &NodeStatus| {
        let opens_alone = SealKind::parse(&node.seal).is_some_and(SealKind::is_automatic);
        let fault = if opens_alone && !must_isolate { "stop" } else { "isolate" };
        DrillTarget { name: node.id.clone(), fault: fault.to_owned() }
    };
    Ok(plan.scope.select(status)?.into_iter().map(target).collect())
}

/// Moves the running drill to the results. The drill counts as interrupted until a report arrives.
fn end_running(drills: &mut Drills, now_ms: u64) {
    let Some(drill) = drills.running.take() else { return };
    drills.last_end_ms = lease_end_ms(&drill).min(now_ms);
    let Drill { id, kind, principal_id, version, .. } = drill;
    let result = DrillResult { id, kind, principal_id, version, ..Default::default() };
    let verdict = DrillVerdict::Interrupted.as_str().to_owned();
    push_result(drills, DrillResult { verdict, time_ms: now_ms, ..result });
}

/// Adds a reported result. A drill has one report, and a failover must have started here.
fn add_result(drills: &mut Drills, mut result: DrillResult) -> Result<(), RequestError> {
    let running = drills.running.as_ref().filter(|running| running.id == result.id);
    let is_cut_short = match running {
        Some(drill) => result.time_ms < drill.fault_ms.saturating_add(drill.lease_ms / 2),
        None => drills.results.iter().any(|it| it.id == result.id && it.report_sha256.is_empty()),
    };
    if is_cut_short && result.has_verdict(DrillVerdict::Succeeded) {
        return Err(precondition(format!("drill {} has not run to its end", result.id)));
    }
    if running.is_some() {
        end_running(drills, result.time_ms);
    }
    let known = drills.results.iter_mut().find(|known| known.id == result.id);
    if let Some(DrillResult { principal_id, version, .. }) = known.as_deref() {
        // Another principal may report, and a retry may reach a node of another version.
        (result.principal_id, result.version) = (principal_id.clone(), version.clone());
    }
    match known {
        Some(known) if known.kind == result.kind && known.report_sha256.is_empty() => {
            *known = result
        }
        Some(known) if DrillResult { time_ms: result.time_ms, ..known.clone() } == result => {}
        Some(_) => return Err(precondition(format!("drill {} has another report", result.id))),
        // Only the audit log keeps blocked drills, so they cannot push out the measurements.
        None if result.has_verdict(DrillVerdict::Blocked) => {}
        None if result.kind == "restore" => push_result(drills, result),
        None => return Err(precondition(format!("drill {} was never started", result.id))),
    }
    Ok(())
}

fn push_result(drills: &mut Drills, result: DrillResult) {
    let results = &mut drills.results;
    let of_kind: Vec<_> =
        (0..results.len()).filter(|at| results[*at].kind == result.kind).collect();
    if of_kind.len() >= RESULTS_PER_KIND_MAX {
        results.remove(of_kind[0]);
    }
    results.push(result);
}

/// The record with its guard. The guard is read first, so a concurrent change fails the commit.
fn read_drills(hosted: &HostedDomain) -> Result<(Drills, Guards), ReadError> {
    let id = RecordId::singleton(Kind::Drills);
    let guard = hosted.replica.view().guard(&id);
    Ok((hosted.drills()?, BTreeMap::from([(id, guard)])))
}

fn write_drills(drills: &Drills) -> Vec<Write> {
    vec![Write::put(RecordId::singleton(Kind::Drills), drills.encode_to_vec())]
}

fn cluster_time(hosted: &HostedDomain) -> Result<u64, RequestError> {
    hosted.replica.now_ms().ok_or_else(|| unavailable("cluster time is not known yet; retry"))
}

#[cfg(test)]
mod tests {
    use conclave_proto::MemberRole;
    use conclave_proto::v1::StartDrillRequest;

    use super::*;

    fn result(id: &str, kind: &str, verdict: &str) -> DrillResult {
        let (id, kind, verdict) = (id.to_owned(), kind.to_owned(), verdict.to_owned());
        DrillResult { id, kind, verdict, report_sha256: vec![1; 32], ..Default::default() }
    }

    #[test]
    fn a_failover_has_one_report_and_must_have_started() {
        let running = Drill { id: "a".to_owned(), kind: "zone".to_owned(), ..Default::default() };
        let mut drills = Drills { running: Some(running), ..Default::default() };
        assert!(add_result(&mut drills, result("b", "zone", "succeeded")).is_err());
        add_result(&mut drills, result("b", "zone", "blocked")).unwrap();
        assert!(drills.running.is_some() && drills.results.is_empty());
        for _ in 0..2 {
            add_result(&mut drills, result("a", "zone", "failed")).unwrap();
        }
        assert!(add_result(&mut drills, result("a", "zone", "succeeded")).is_err());
        assert_eq!((drills.running, drills.results), (None, vec![result("a", "zone", "failed")]));
    }

    #[test]
    fn a_drill_cannot_succeed_before_its_fault_or_after_an_abort() {
        let (id, kind) = ("a".to_owned(), "zone".to_owned());
        let running = Drill { id, kind, fault_ms: 100, lease_ms: 3_000, ..Default::default() };
        let mut drills = Drills { running: Some(running), ..Default::default() };
        let success = |time_ms| DrillResult { time_ms, ..result("a", "zone", "succeeded") };
        assert!(add_result(&mut drills, success(100)).is_err());
        add_result(&mut drills.clone(), success(4_000)).unwrap();
        end_running(&mut drills, 200);
        assert!(add_result(&mut drills, success(4_000)).is_err());
    }

    #[test]
    fn a_result_names_the_principal_that_has_started_the_drill() {
        let (id, kind) = ("a".to_owned(), "region".to_owned());
        let running = Drill { id, kind, principal_id: vec![1], ..Default::default() };
        let mut drills = Drills { running: Some(running), ..Default::default() };
        for reporter in [2, 3] {
            let principal_id = vec![reporter];
            let reported = DrillResult { principal_id, ..result("a", "region", "failed") };
            add_result(&mut drills, reported).unwrap();
            assert_eq!(drills.results[0].principal_id, [1]);
        }
    }

    #[test]
    fn a_node_is_stopped_only_alone_and_if_it_would_return_by_itself() {
        let fault = |kind: &str, seal: SealKind, starts_fenced| {
            let request = StartDrillRequest {
                id: "0".repeat(16),
                kind: kind.to_owned(),
                target: if kind == "leader" { "" } else { "n1" }.to_owned(),
                delay_ms: 1_000,
                lease_ms: 3_000,
                ..Default::default()
            };
            let node = NodeStatus {
                id: "n1".to_owned(),
                zone: "n1".to_owned(),
                region: "n1".to_owned(),
                role: MemberRole::Voter.as_str().to_owned(),
                seal: seal.as_str().to_owned(),
                ..Default::default()
            };
            let status =
                StatusResponse { leader: node.id.clone(), nodes: vec![node], ..Default::default() };
            let plan = DrillPlan::parse(request).unwrap();
            find_targets(&plan, &status, starts_fenced).unwrap().remove(0).fault
        };
        for kind in ["leader", "node"] {
            assert_eq!(fault(kind, SealKind::Pkcs11, false), "stop");
            assert_eq!(fault(kind, SealKind::Pkcs11, true), "isolate");
            assert_eq!(fault(kind, SealKind::Operator, false), "isolate");
        }
        for kind in ["zone", "region"] {
            assert_eq!(fault(kind, SealKind::Pkcs11, false), "isolate");
        }
    }

    #[test]
    fn many_results_of_one_kind_keep_the_other_kinds() {
        let mut drills =
            Drills { results: vec![result("a", "zone", "failed")], ..Default::default() };
        for id in 0..20 {
            add_result(&mut drills, result(&id.to_string(), "restore", "succeeded")).unwrap();
        }
        let ids: Vec<_> = drills.results.iter().map(|result| result.id.as_str()).collect();
        assert_eq!(ids.join(" "), "a 12 13 14 15 16 17 18 19");
    }
}
