//! The controller of `drill leader`, `drill node`, `drill zone` and `drill region`.
//!
//! The *targets* are the nodes with the fault, and the *survivors* are the other nodes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use conclave_analysis::drill::{Check, Interruption, Observations, Target, Verdict, judge};
use conclave_client::Client;
use conclave_proto::NodeState;
use conclave_proto::v1::{AbortDrillRequest, StartDrillRequest, StatusRequest, StatusResponse};
use futures::future::join_all;

use super::aftermath::Health;
use super::args::FailoverArgs;
use super::canary::{Canary, check_balancer};
use super::publish::{Publisher, new_report};
use super::routes::find_routes;
use crate::app::{App, StopSignals};
use crate::error::CliError;
use crate::output::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The gap between the first status calls to two survivors. A call takes 2 s if a target is silent,
/// and misses a target whose fault begins a moment later.
const WITNESS_STAGGER: Duration = Duration::from_millis(300);
/// A survivor that is silent for longer counts as a second fault.
const SURVIVOR_TIMEOUT: Duration = Duration::from_secs(3);
/// The status of all nodes takes 2 s if a target is silent, and can wait as long for an earlier
/// caller, such as an open console.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the targets may take to serve again after the fault.
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(
    app: &App,
    kind: &'static str,
    target: &str,
    args: &FailoverArgs,
) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let publisher = Publisher::prepare(app, &client, &args.report).await?;
    let is_group = matches!(kind, "zone" | "region");
    let rto_target_ms = args.report.rto_ms.unwrap_or(match args.balancer {
        // The balancer's health checks must notice the fault too.
        Some(_) => 5_000,
        None if is_group => 3_000,
        None => 2_000,
    });
    if let Some(balancer) = &args.balancer {
        check_balancer(app, balancer).await?;
    }
    let routes = app.wait("calling each node", find_routes(app, &client, &publisher.status));
    let routes = routes.await?;
    // The fault may end a tunnel to a target, and the command may have no other endpoint.
    let any_node = app.client_for(routes.iter().map(|route| route.endpoint.clone()).collect())?;
    let canary = match args.report.check {
        true => None,
        false => Some(Canary::prepare(app, &routes, args.balancer.as_ref()).await?),
    };
    let health = app.wait("checking the cluster", Health::read(&any_node)).await?;
    // An interrupted drill still gets its report.
    let mut signals = StopSignals::install()?;
    let mut report = new_report(kind, rto_target_ms);
    report.scope = is_group.then(|| target.to_owned());
    report.balancer = args.balancer.as_ref().map(ToString::to_string);
    let request = StartDrillRequest {
        id: report.id.clone(),
        kind: kind.to_owned(),
        target: target.to_owned(),
        delay_ms: args.baseline_ms,
        lease_ms: args.lease_ms,
        isolate: args.isolate,
        check_only: args.report.check,
    };
    let started = app.wait("running the preflight", client.start_drill(request)).await?.value;
    let drill = started.drill.ok_or(CliError::Protocol("no drill"))?;
    report.checks = started.checks.into_iter().map(Check::from).collect();
    report.targets = drill.targets.into_iter().map(Target::from).collect();
    publisher.show_preflight(&report)?;
    let Some(canary) = canary else { return publisher.finish_check(&report) };
    if report.block_on_failed_checks() {
        return publisher.publish(report).await;
    }

    let targets: Vec<String> = report.targets.iter().map(|target| target.name.clone()).collect();
    let began = Instant::now();
    let delay_ms = drill.fault_ms.saturating_sub(started.now_ms).min(args.baseline_ms);
    let fault = began + Duration::from_millis(delay_ms);
    let lease_end = fault + Duration::from_millis(args.lease_ms);
    let controller = Controller {
        app,
        drill_id: &drill.id,
        canary: &canary,
        targets: &targets,
        survivors: canary.clients().filter(|(name, _)| !targets.contains(name)).collect(),
        seen: RefCell::new(Observations::new(began, fault, lease_end)),
    };
    let control = async {
        controller.control(Duration::from_millis(args.baseline_ms), &mut signals).await;
        canary.stop();
    };
    tokio::join!(canary.run(&drill.id, &targets), control);
    let seen = controller.seen.into_inner();
    judge(&mut report, &seen, &canary.log.take());
    if seen.interruption.is_none() && seen.recovered.is_some() {
        let compared = app.wait("checking the cluster", health.compare(&any_node, &mut report));
        let is_interrupted = tokio::select! {
            () = compared => false,
            _ = signals.next() => true,
        };
        if is_interrupted {
            let finding = "a signal ended the check of the cluster after the drill".to_owned();
            report.add_finding(Verdict::Interrupted, finding);
        }
    }
    publisher.through(&any_node).publish(report).await
}

struct Controller<'a> {
    app: &'a App,
    drill_id: &'a str,
    canary: &'a Canary,
    targets: &'a [String],
    survivors: Vec<(&'a String, &'a Client)>,
    seen: RefCell<Observations>,
}

impl Controller<'_> {
    /// Follows the drill until the targets serve again, and then for `baseline`.
    async fn control(&self, baseline: Duration, signals: &mut StopSignals) {
        let lease_end = self.seen.borrow().lease_end;
        let fault_and_return = async {
            let _ = tokio::time::timeout_at(lease_end.into(), self.witness_fault()).await;
            tokio::time::sleep_until(lease_end.into()).await;
            self.wait_for_targets().await;
        };
        let interruption = tokio::select! {
            () = fault_and_return => None,
            interruption = self.watch_survivors() => Some(interruption),
            _ = signals.next() => Some(Interruption::Aborted("a signal to this command".to_owned())),
        };
        let rest = async {
            match interruption {
                Some(interruption) => self.abort(interruption).await,
                None => self.measure_baseline(baseline).await,
            }
        };
        tokio::select! {
            () = rest => {}
            _ = signals.next() => {}
        }
    }

    /// Waits for `baseline`, and for at least one whole call of the canary.
    async fn measure_baseline(&self, baseline: Duration) {
        let since = Instant::now();
        tokio::time::sleep(baseline).await;
        while self.canary.log.borrow().calls.last().is_none_or(|call| call.began < since) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn abort(&self, interruption: Interruption) {
        self.note(format!("aborting: {}", interruption.reason()));
        self.seen.borrow_mut().interruption = Some((Instant::now(), interruption));
        // After a second fault, the call succeeds only when the targets have healed by themselves.
        if let Some((_, client)) = self.survivors.first() {
            let _ = client.abort_drill(AbortDrillRequest { id: self.drill_id.to_owned() }).await;
        }
        self.wait_for_targets().await;
    }

    /// Waits until the survivors have reported each target as unreachable.
    async fn witness_fault(&self) {
        let fault = self.seen.borrow().fault;
        tokio::time::sleep_until(fault.into()).await;
        self.note("the fault begins".to_owned());
        let witnesses = (1..).zip(&self.survivors).map(|(position, (name, client))| async move {
            tokio::time::sleep(WITNESS_STAGGER * position).await;
            self.ask_witness(name, client).await;
        });
        join_all(witnesses).await;
    }

    async fn ask_witness(&self, witness: &str, client: &Client) {
        while self.seen.borrow().unreachable.len() < self.targets.len() {
            let nodes = status_of(client, false).await.unwrap_or_default().nodes;
            for node in nodes.into_iter().filter(|node| self.targets.contains(&node.id)) {
                if node.is_in(NodeState::Unreachable)
                    && self.seen.borrow_mut().unreachable.insert(node.id.clone())
                {
                    self.note(format!("{witness} cannot reach {}", node.id));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until each target has served a new call, or until [`RETURN_TIMEOUT`].
    async fn wait_for_targets(&self) {
        let since = Instant::now();
        let serves = |target: &String| {
            let log = self.canary.log.borrow();
            let last = log.probes.get(target).and_then(|probes| probes.last());
            last.is_some_and(|probe| probe.succeeded && probe.ended >= since)
        };
        while since.elapsed() < RETURN_TIMEOUT && self.canary_may_succeed() {
            if self.targets.iter().all(serves) {
                self.seen.borrow_mut().recovered = Some(Instant::now());
                return self.note("every target serves".to_owned());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// False if the canary has failed before the fault, for example for lack of permissions.
    fn canary_may_succeed(&self) -> bool {
        !matches!(self.seen.borrow().interruption, Some((_, Interruption::CanaryFailed(_))))
    }

    /// Notes the changes of the leader. Returns only with a reason to abort.
    async fn watch_survivors(&self) -> Interruption {
        let fault = self.seen.borrow().fault;
        let (mut leader, mut informed) = (String::new(), BTreeSet::new());
        loop {
            let statuses = join_all(self.survivors.iter().map(|(_, it)| status_of(it, true))).await;
            for ((name, _), status) in self.survivors.iter().zip(statuses) {
                let Some(status) = status.filter(serves) else {
                    return Interruption::Aborted(format!("a second fault: {name} does not serve"));
                };
                // A survivor may apply the start of the drill late.
                if status.drill.is_some_and(|drill| drill.id == self.drill_id) {
                    informed.insert(*name);
                } else if informed.contains(name) || Instant::now() > fault {
                    let reason = "`conclave drill abort`, or a change of the members";
                    return Interruption::Aborted(reason.to_owned());
                }
                if !status.leader.is_empty() && status.leader != leader {
                    leader = status.leader;
                    self.note(format!("{leader} is the leader"));
                }
            }
            if let Some(error) = self.canary_error_before(fault) {
                return Interruption::CanaryFailed(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn canary_error_before(&self, fault: Instant) -> Option<String> {
        self.canary.log.borrow().first_error.clone().filter(|_| Instant::now() < fault)
    }

    /// Prints an event, and keeps the event for the report.
    fn note(&self, text: String) {
        let mut seen = self.seen.borrow_mut();
        let seconds = seen.began.elapsed().as_secs_f64();
        self.app.print_warning(&printable(&format!("{seconds:5.1} s  {text}")));
        seen.events.push((Instant::now(), text));
    }
}

/// The status according to the first node of `client`.
async fn status_of(client: &Client, local_only: bool) -> Option<StatusResponse> {
    let timeout = if local_only { SURVIVOR_TIMEOUT } else { WITNESS_TIMEOUT };
    let node = client.at_first().only_open().with_timeout(timeout);
    node.status(StatusRequest { local_only }).await.ok().map(|reply| reply.value)
}

fn serves(status: &StatusResponse) -> bool {
    status.nodes.first().is_some_and(|node| node.is_open() && !node.drained)
}
