//! Decides which tasks of a link start next.
//!
//! A failed task waits longer after each failure. A full pass writes more tasks only while there is
//! room for them, so a rotation never queues behind a pass.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_kms::links::{LinkInfo, TaskInfo, read_tasks};
use conclave_store::{RecordId, View};

use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;

const PAGE_TASKS_MAX: usize = 512;
/// Below the 256 streams of a connection, so a greeting or a dry run never waits for a stream.
const RUNNING_MAX: usize = 192;
/// A step of a pass adds up to 48 tasks to these, which leaves room for new changes.
const RUNNING_MAX_FOR_PASS: usize = 96;
/// The pause after a failure doubles between these bounds.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Chooses the tasks to start. Reads the tasks in *laps*, a page at a time.
#[derive(Default)]
pub(super) struct Schedule {
    running: BTreeSet<RecordId>,
    failed: BTreeMap<RecordId, Backoff>,
    /// The last task that the current lap has seen.
    after: Option<RecordId>,
    /// The full pass, which may run several times in a lap.
    pass: Option<TaskInfo>,
    /// The time of the oldest change, in the current lap and in the lap before.
    oldest_ms: [Option<u64>; 2],
}

struct Backoff {
    /// A change of the key brings a new nonce, which ends the back-off.
    nonce: u64,
    pause: Duration,
    until: Instant,
}

impl Schedule {
    /// Reads the next page, and returns the tasks that count as running from now on.
    pub(super) fn find_due(
        &mut self,
        hosted: &HostedDomain,
        link: &LinkInfo,
        may_start: bool,
    ) -> Vec<TaskInfo> {
        if link.tasks == 0 {
            *self = Self { running: std::mem::take(&mut self.running), ..Self::default() };
            return Vec::new();
        }
        let after = self.after;
        let page =
            look_up(hosted, |ctx| read_tasks(ctx, &link.name, after.as_ref(), PAGE_TASKS_MAX));
        // The node is sealed, or has logged the reason.
        let Ok(page) = page else { return Vec::new() };
        self.pass.take_if(|pass| hosted.replica.view().digest(&pass.record).is_none());
        let due = self.take_page(page, may_start, Instant::now());
        if self.after.is_none() {
            let view = hosted.replica.view();
            self.failed.retain(|record, _| view.digest(record).is_some());
        }
        due
    }

    fn take_page(&mut self, page: Vec<TaskInfo>, may_start: bool, now: Instant) -> Vec<TaskInfo> {
        let (mut due, mut ends_lap) = (Vec::new(), page.len() < PAGE_TASKS_MAX);
        for task in page {
            let (record, since_ms) = (task.record, task.since_ms);
            self.oldest_ms[0] = Some(self.oldest_ms[0].map_or(since_ms, |it| it.min(since_ms)));
            if task.key.is_none() {
                self.pass = Some(task);
            } else if may_start && self.is_due(&task, now) {
                if self.running.len() >= RUNNING_MAX {
                    ends_lap = false;
                    break;
                }
                self.running.insert(record);
                due.push(task);
            }
            self.after = Some(record);
        }
        if ends_lap {
            (self.after, self.oldest_ms) = (None, [None, self.oldest_ms[0]]);
        }
        let has_room = may_start && self.running.len() <= RUNNING_MAX_FOR_PASS;
        if let Some(pass) = self.pass.clone().filter(|pass| has_room && self.is_due(pass, now)) {
            self.running.insert(pass.record);
            due.push(pass);
        }
        due
    }

    fn is_due(&self, task: &TaskInfo, now: Instant) -> bool {
        !self.running.contains(&task.record) && self.backoff(task).is_none_or(|it| now >= it.until)
    }

    fn backoff(&self, task: &TaskInfo) -> Option<&Backoff> {
        self.failed.get(&task.record).filter(|backoff| backoff.nonce == task.nonce)
    }

    pub(super) fn end(&mut self, task: &TaskInfo, has_worked: bool, now: Instant) {
        self.running.remove(&task.record);
        if has_worked {
            self.failed.remove(&task.record);
            return;
        }
        let pause = self.backoff(task).map_or(BACKOFF_MIN, |it| (it.pause * 2).min(BACKOFF_MAX));
        self.failed.insert(task.record, Backoff { nonce: task.nonce, pause, until: now + pause });
    }

    /// The cluster time of the oldest waiting change.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.oldest_ms.into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use conclave_kms::KeyId;
    use conclave_store::Kind;

    use super::*;

    /// Task 0 is the full pass.
    fn task(number: u8, nonce: u64) -> TaskInfo {
        let record = RecordId::new(Kind::SyncTask, [number; 16]);
        let key = (number > 0).then(|| KeyId::new([number; 16]));
        TaskInfo { record, key, nonce, since_ms: 1000 - u64::from(number), error: String::new() }
    }

    #[test]
    fn a_failing_task_waits_longer_each_time_until_its_key_changes() {
        let (mut schedule, mut now) = (Schedule::default(), Instant::now());
        assert_eq!(schedule.take_page(vec![task(1, 7)], false, now), []);
        for seconds in [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
            assert_eq!(schedule.take_page(vec![task(1, 7)], true, now), [task(1, 7)]);
            assert_eq!(schedule.take_page(vec![task(1, 8)], true, now), [], "the task runs");
            schedule.end(&task(1, 7), false, now);
            now += Duration::from_secs(seconds);
            let early = now - Duration::from_millis(1);
            assert_eq!(schedule.take_page(vec![task(1, 7)], true, early), []);
        }
        let early = now - Duration::from_secs(299);
        assert_eq!(schedule.take_page(vec![task(1, 8)], true, early), [task(1, 8)]);
    }

    #[test]
    fn a_pass_waits_for_room_and_the_lap_goes_on_where_it_has_stopped() {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        let page = |first: u8| (first..=200).map(|number| task(number, 1)).collect::<Vec<_>>();
        let started = schedule.take_page(page(0), true, now);
        assert_eq!(started, page(1)[..RUNNING_MAX]);
        assert_eq!(schedule.after, Some(task(192, 1).record));

        started.iter().for_each(|task| schedule.end(task, true, now));
        assert_eq!(
            schedule.take_page(page(193), true, now),
            [page(193), vec![task(0, 1)]].concat()
        );
        assert_eq!((schedule.after, schedule.oldest_ms()), (None, Some(800)));
    }
}
