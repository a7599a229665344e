//! Finds a faster node for a client that stays with one node.
//!
//! Such a client starts at its first endpoint, and moves on only after a failure. So the client may
//! stay far from the leader, or far from its own region. A *survey* measures the nodes with health
//! checks, beside the calls. Short-lived clients and clients with fast answers start no survey.
//!
//! Under overload, every client has slow calls, and new connections would add to the load. So a
//! client stays if its TCP handshake was quick and the node reports no distant leader, and the
//! clients of a process measure one after another.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::sync::Mutex;

use super::balance::{Health, near_nodes};
use crate::connect::{Distance, Link};

/// A survey may start after this many calls, if even the fastest call was slow.
const CALLS_PER_WINDOW: u32 = 32;
const SLOW_CALL: Duration = Duration::from_millis(25);
/// A node with a single way below this time is near, and only busy.
const SHORT_WAY: Duration = Duration::from_millis(10);
/// The shortest time between two surveys.
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// The most health checks of a node. Load slows single checks, and the first check may include the
/// handshake.
const CHECKS_MAX: usize = 8;

/// The clients of a process take turns. A busy process finds every node slow, and the handshakes of
/// all its clients at once would halve the throughput.
static TURN: Mutex<()> = Mutex::const_new(());

/// Decides when a survey is worth its connections.
#[derive(Default)]
pub(crate) struct SurveyTimer {
    slow_calls: u32,
    last_survey: Option<Instant>,
}

impl SurveyTimer {
    /// Records the duration of a call. Returns whether to start a survey.
    pub(crate) fn record_call(&mut self, duration: Duration, now: Instant) -> bool {
        self.slow_calls = if duration > SLOW_CALL { self.slow_calls.saturating_add(1) } else { 0 };
        let is_due = self.slow_calls >= CALLS_PER_WINDOW
            && self.last_survey.is_none_or(|last| now >= last + SURVEY_INTERVAL);
        if is_due {
            self.last_survey = Some(now);
        }
        is_due
    }
}

/// The index of a node that answers clearly faster than the node `current`.
pub(crate) async fn find_faster_node(links: &[Arc<Link>], current: usize) -> Option<usize> {
    let _turn = TURN.lock().await;
    let link = &links[current];
    if measure(link).await.is_some_and(|checked| is_only_busy(checked, link.tcp_handshake())) {
        return None;
    }
    let distances = join_all(links.iter().map(|link| measure(link))).await;
    let near = near_nodes(&distances);
    let stays = near.contains(&current) || distances[current].is_some_and(is_short);
    near.first().copied().filter(|_| !stays)
}

/// `None` if the node is not ready.
async fn measure(link: &Link) -> Option<Distance> {
    let mut health = Health::new();
    for _ in 0..CHECKS_MAX {
        let check = link.check_ready().await.ok();
        health.record(check);
        if check.is_some_and(is_short) {
            break;
        }
    }
    health.distance()
}

/// The calls of a busy cluster are slow at every node, and more connections would not help. Load
/// slows the health checks too, but not the TCP handshake.
fn is_only_busy(checked: Distance, tcp_handshake: Option<Duration>) -> bool {
    let to_node = checked.to_node.min(tcp_handshake.unwrap_or(Duration::MAX));
    is_short(Distance { to_node, ..checked })
}

fn is_short(distance: Distance) -> bool {
    distance.to_leader_and_back() <= SHORT_WAY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_handshake_tells_load_from_distance() {
        let ms = Duration::from_millis;
        let busy = |check, to_leader, handshake: Option<u64>| {
            let checked =
                Distance { to_node: ms(check), node_to_leader: ms(to_leader), forwards: true };
            is_only_busy(checked, handshake.map(ms))
        };
        assert!(busy(60, 0, Some(1)) && busy(1, 0, Some(60)) && busy(1, 0, None));
        assert!(!busy(41, 0, Some(40)) && !busy(1, 40, Some(1)) && !busy(60, 0, None));
    }

    #[test]
    fn only_a_run_of_slow_calls_starts_a_survey_and_not_too_often() {
        let (began, mut timer) = (Instant::now(), SurveyTimer::default());
        let mut surveys = |calls: u32, duration: Duration, after: Duration| {
            (0..calls).filter(|_| timer.record_call(duration, began + after)).count()
        };
        let slow = SLOW_CALL * 4;
        assert_eq!(surveys(CALLS_PER_WINDOW - 1, slow, Duration::ZERO), 0);
        assert_eq!(surveys(1, SLOW_CALL, Duration::ZERO), 0);
        assert_eq!(surveys(CALLS_PER_WINDOW - 1, slow, Duration::ZERO), 0);
        assert_eq!(surveys(1_000, slow, Duration::ZERO), 1);
        assert_eq!(surveys(1_000, slow, SURVEY_INTERVAL / 2), 0);
        assert_eq!(surveys(1_000, slow, SURVEY_INTERVAL), 1);
    }
}
