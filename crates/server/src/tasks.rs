//! The only place that starts a background loop, and that notices the loop's end.
//!
//! A loop holds strong references and never watches for the shutdown: [`Tasks::cancel`] drops the
//! loop at its next `await`, so a loop must leave the disk consistent at each `await`, as for a crash.

use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_api::error::RequestError;
use conclave_neighbour::stderr::QueuedStderr;
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::findings::{FindingKind, Findings};

#[derive(Clone, Copy)]
struct Timing {
    /// The pause before a restart doubles between these bounds.
    backoff_min: Duration,
    backoff_max: Duration,
    /// A restarted task counts as healthy after this time. Longer than the interval of any loop, so
    /// a loop that panics in every round never looks healthy.
    healthy_after: Duration,
}

const TIMING: Timing = Timing {
    backoff_min: Duration::from_secs(1),
    backoff_max: Duration::from_secs(60),
    healthy_after: Duration::from_secs(15 * 60),
};

/// The number of panics in any thread or task, once [`log_panics`] was called.
pub(crate) static PANICS: AtomicU64 = AtomicU64::new(0);

/// Sends panics to the log, in the log's format, and counts them. Covers the tasks of requests too.
pub(crate) fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        match tracing::enabled!(tracing::Level::ERROR) {
            true => {
                error!(reason = panic.to_string(), "a bug in Conclave; please report this line")
            }
            false => drop(QueuedStderr.write(format!("{panic}\n").as_bytes())),
        }
    }));
}

/// A background job whose rounds can fail. [`Tasks::run_job`] repeats them.
pub(crate) trait Job: Send + 'static {
    /// The subject of the finding while the rounds fail.
    const NAME: &'static str;
    /// The pause after a failed round.
    const RETRY_AFTER: Duration;

    /// Returns the pause before the next round.
    fn run_round(&mut self) -> impl Future<Output = Result<Duration, JobFailure>> + Send;
}

/// Why a round of a [`Job`] has failed.
pub(crate) struct JobFailure {
    /// For the finding, which every client can read.
    pub(crate) detail: String,
    /// For the log. A store may quote the signed request in its error, so this can say more.
    pub(crate) reason: String,
}

impl From<RequestError> for JobFailure {
    fn from(error: RequestError) -> Self {
        Self { detail: error.message.clone(), reason: error.message }
    }
}

/// A group of background tasks that are cancelled together.
#[derive(Clone)]
pub(crate) struct Tasks {
    cancelled: CancellationToken,
    findings: Findings,
    failures: Arc<AtomicU64>,
    /// Ends the process, with a reason.
    stop_node: mpsc::Sender<String>,
    timing: Timing,
}

impl Tasks {
    pub(crate) fn new(findings: Findings, stop_node: mpsc::Sender<String>) -> Self {
        let cancelled = CancellationToken::new();
        Self { cancelled, findings, failures: Arc::default(), stop_node, timing: TIMING }
    }

    /// A group that can be cancelled alone, and is cancelled with this group.
    pub(crate) fn subgroup(&self) -> Self {
        Self { cancelled: self.cancelled.child_token(), ..self.clone() }
    }

    pub(crate) fn cancel(&self) {
        self.cancelled.cancel();
    }

    /// How often a task has panicked, in all groups of the node.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Runs the task that `start` makes from a copy of `context`, until the task returns. After a
    /// panic, the task starts again with a back-off.
    pub(crate) fn keep_running<C, F>(&self, name: &str, context: C, start: fn(C) -> F)
    where
        C: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (tasks, name) = (self.clone(), name.to_owned());
        self.spawn(async move {
            let Timing { backoff_min, backoff_max, healthy_after } = tasks.timing;
            let mut backoff = backoff_min;
            loop {
                let mut task = Box::pin(AssertUnwindSafe(start(context.clone())).catch_unwind());
                let ended = match tokio::time::timeout(healthy_after, &mut task).await {
                    Ok(ended) => ended,
                    Err(_) => {
                        tasks.findings.clear(FindingKind::TaskFailed, &name);
                        backoff = backoff_min;
                        task.await
                    }
                };
                if ended.is_ok() {
                    return tasks.findings.clear(FindingKind::TaskFailed, &name);
                }
                tasks.record_panic(&name);
                sleep(backoff).await;
                backoff = (backoff * 2).min(backoff_max);
            }
        });
    }

    /// Runs `round` after each pause of `interval`. Restarts like [`Self::keep_running`].
    pub(crate) fn every<C, F>(&self, name: &str, interval: Duration, context: C, round: fn(C) -> F)
    where
        C: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.keep_running(
            name,
            (interval, context, round),
            |(interval, context, round)| async move {
                loop {
                    sleep(interval).await;
                    round(context.clone()).await;
                }
            },
        );
    }

    /// Runs the rounds of the job that `start` makes from a copy of `context`. Failed rounds are a
    /// finding, and the first of them is logged. Restarts like [`Self::keep_running`].
    pub(crate) fn run_job<C, J>(&self, context: C, start: fn(C) -> J)
    where
        C: Clone + Send + 'static,
        J: Job,
    {
        let context = (self.findings.clone(), context, start);
        self.keep_running(J::NAME, context, |(findings, context, start)| async move {
            let mut job = start(context);
            let mut is_failing = false;
            loop {
                let round = job.run_round().await;
                let failure = round.as_ref().err();
                if let Some(JobFailure { reason, .. }) = failure.filter(|_| !is_failing) {
                    warn!(job = J::NAME, reason, "a background job has failed, and tries again");
                }
                is_failing = failure.is_some();
                findings.set(FindingKind::JobFailing, J::NAME, failure.map(|it| &it.detail));
                sleep(round.unwrap_or(J::RETRY_AFTER)).await;
            }
        });
    }

    /// Runs a single step beside a loop. A panic stays a finding until the step succeeds.
    pub(crate) fn once(
        &self,
        name: &'static str,
        step: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let tasks = self.clone();
        self.spawn(async move {
            match AssertUnwindSafe(step).catch_unwind().await {
                Ok(()) => tasks.findings.clear(FindingKind::TaskFailed, name),
                Err(_) => tasks.record_panic(name),
            }
        })
    }

    /// Runs a loop that safety depends on. The node stops if the loop returns or panics.
    pub(crate) fn require(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn(self.clone().stop_node_after(name, task));
    }

    /// Like [`Self::require`], but the listener is not cancelled: the listener ends by itself after
    /// its last responses.
    pub(crate) fn listen(
        &self,
        name: &'static str,
        listener: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        tokio::spawn(self.clone().stop_node_after(name, listener))
    }

    /// Ends the process with `reason`, unless the group is cancelled.
    pub(crate) fn stop_node(&self, reason: String) {
        if !self.cancelled.is_cancelled() {
            error!(reason, "this node cannot continue");
            // The channel is full if another failure came first.
            let _ = self.stop_node.try_send(reason);
        }
    }

    async fn stop_node_after(self, name: &str, task: impl Future<Output = ()>) {
        let ended = AssertUnwindSafe(task).catch_unwind().await;
        let how = if ended.is_ok() { "ended" } else { "panicked" };
        self.stop_node(format!("the task \"{name}\" has {how}"));
    }

    /// The finding omits the panic's message, because every client can read the status.
    fn record_panic(&self, name: &str) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        error!(name, "a background task has panicked, and starts again");
        self.findings.raise(FindingKind::TaskFailed, name, "has panicked, and starts again");
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        tokio::spawn(self.cancelled.clone().run_until_cancelled_owned(task).map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks() -> (Tasks, mpsc::Receiver<String>) {
        let (stop_node, stopped) = mpsc::channel(1);
        (Tasks::new(Findings::default(), stop_node), stopped)
    }

    fn failed_tasks(tasks: &Tasks) -> Vec<String> {
        tasks.findings.list().into_iter().map(|finding| finding.subject).collect()
    }

    const TICK: Duration = Duration::from_millis(1);

    async fn wait_until(condition: impl Fn() -> bool) {
        let polls = async {
            while !condition() {
                sleep(TICK).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), polls).await.expect("the condition");
    }

    struct Flaky(Arc<AtomicU64>);

    impl Job for Flaky {
        const NAME: &'static str = "flaky";
        const RETRY_AFTER: Duration = TICK;

        async fn run_round(&mut self) -> Result<Duration, JobFailure> {
            match self.0.load(Ordering::Relaxed) {
                0 => Err(conclave_api::error::unavailable("down").into()),
                _ => Ok(Duration::from_secs(3_600)),
            }
        }
    }

    #[tokio::test]
    async fn a_failing_job_is_a_finding_until_a_retry_succeeds() {
        let (tasks, _stopped) = tasks();
        let is_up = Arc::new(AtomicU64::new(0));
        tasks.run_job(Arc::clone(&is_up), Flaky);
        let is_failing = || tasks.findings.subjects(FindingKind::JobFailing).contains("flaky");
        wait_until(is_failing).await;
        is_up.store(1, Ordering::Relaxed);
        wait_until(|| !is_failing()).await;
    }

    /// Starts a loop whose first three rounds panic. Returns the number of rounds.
    fn start_loop_that_panics(tasks: &mut Tasks, healthy_after: Duration) -> Arc<AtomicU64> {
        tasks.timing = Timing { backoff_min: TICK, backoff_max: TICK * 4, healthy_after };
        let rounds = Arc::new(AtomicU64::new(0));
        tasks.every("backup", TICK, Arc::clone(&rounds), |rounds| async move {
            assert!(rounds.fetch_add(1, Ordering::Relaxed) >= 3, "a planted panic");
        });
        rounds
    }

    #[tokio::test]
    async fn a_loop_that_panics_is_counted_shown_and_restarted() {
        let (mut tasks, mut stopped) = tasks();
        let rounds = start_loop_that_panics(&mut tasks, TIMING.healthy_after);
        wait_until(|| rounds.load(Ordering::Relaxed) > 5).await;
        assert_eq!((failed_tasks(&tasks), tasks.failures()), (vec!["backup".to_owned()], 3));
        assert!(stopped.try_recv().is_err(), "the node runs on");
    }

    #[tokio::test]
    async fn a_loop_that_runs_again_stays_counted_but_is_no_finding() {
        let (mut tasks, _stopped) = tasks();
        start_loop_that_panics(&mut tasks, TICK * 20);
        wait_until(|| tasks.failures() == 3 && failed_tasks(&tasks).is_empty()).await;
    }

    #[tokio::test]
    async fn a_step_that_panics_is_shown_until_it_succeeds() {
        let (tasks, _stopped) = tasks();
        tasks.once("audit key", async { panic!("a planted panic") }).await.unwrap();
        assert_eq!(failed_tasks(&tasks), ["audit key"]);
        tasks.once("audit key", async {}).await.unwrap();
        assert_eq!((failed_tasks(&tasks), tasks.failures()), (vec![], 1));
    }

    #[tokio::test]
    async fn the_end_of_a_required_loop_or_of_a_listener_stops_the_node() {
        let (tasks, mut stopped) = tasks();
        tasks.require("keyring", async { panic!("a planted panic") });
        assert_eq!(stopped.recv().await.unwrap(), "the task \"keyring\" has panicked");
        tasks.listen("api", async {});
        assert_eq!(stopped.recv().await.unwrap(), "the task \"api\" has ended");
    }

    #[tokio::test]
    async fn a_cancelled_group_drops_its_context_and_stops_nothing_else() {
        let (tasks, mut stopped) = tasks();
        let (domain, own, other) = (tasks.subgroup(), Arc::new(()), Arc::new(()));
        domain.every("scheduler", Duration::from_secs(1), Arc::clone(&own), |_| async {});
        domain.require("keyring", std::future::pending());
        tasks.every("drills", Duration::from_secs(1), Arc::clone(&other), |_| async {});
        domain.cancel();
        wait_until(|| Arc::strong_count(&own) == 1).await;
        assert!(Arc::strong_count(&other) > 1);

        tasks.cancel();
        tasks.listen("api", async {}).await.unwrap();
        assert!(stopped.try_recv().is_err());
    }
}
