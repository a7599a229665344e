//! The time source, which all wall clocks follow. Clients keep the true time.

use std::time::Instant;

use conclave_faults::Clock;
use conclave_input::time::{DAY_SECS, unix_time};
use conclave_proto::v1;
use tokio::runtime::Runtime;

use crate::harness::tls::Metrics;
use crate::harness::{Cluster, LONG, load};
use crate::neighbours::nodes::{self, ALL, call, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_any_node, on_each_node};

/// The five minutes that a wrong clock may add to the cluster time, and a tenth of a cell.
const LEAD_MS_MAX: u64 = 330_000;

pub const ROW: Row = Row {
    name: "time source",
    impact: "schedules and expiries, while the clocks are behind",
    // The check of the certificates of open connections.
    slowest_loop_secs: 60,
    start,
    hangs: Cell::reports(&[on_each_node("clock-wrong", "behind")]),
    fails: Cell::reports(&[on_each_node("clock-wrong", "ahead")]),
    full: Cell::Impossible("nodes store nothing there"),
    empty: Cell::stops_service(
        &[on_any_node("no-quorum", "certificate")],
        "In 1970, no certificate is valid yet, so the nodes refuse all connections, including that \
         of `doctor`. The same holds for any other time outside the validity of the certificates. \
         The nodes stay open, and serve again once their clocks are right.",
    ),
};

struct TimeSource {
    cluster: Cluster,
    clock: Clock,
    failed_at: Instant,
    /// A key with seven days to wait for its deletion.
    doomed_key: String,
}

fn start() -> Box<dyn Fixture> {
    let mut cluster = nodes::start("");
    let clock = Clock::create(cluster.dir.path().join("clock")).unwrap();
    nodes::reconfigure(&mut cluster, |cluster, id| cluster.node_mut(id).env.extend(clock.env()));
    let doomed_key = create_key(&cluster).key_id;
    call(&cluster, &format!("key schedule-deletion {doomed_key} --days 7")).unwrap();
    Box::new(TimeSource { cluster, clock, failed_at: Instant::now(), doomed_key })
}

impl Fixture for TimeSource {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        self.failed_at = Instant::now();
        let shift = match failure {
            Failure::Hangs => 0,
            Failure::Fails => 8 * i64::from(DAY_SECS),
            Failure::Empty => -unix_time().as_secs().cast_signed(),
            Failure::Full => unreachable!(),
        };
        self.clock.shift(shift).unwrap();
    }

    fn sustain(&mut self, failure: Failure) {
        // A source that is stuck sets the clocks back to the same time again and again.
        if failure == Failure::Hangs {
            self.clock.shift(-self.failed_at.elapsed().as_secs().cast_signed()).unwrap();
        }
    }

    fn assert_effect(&mut self, failure: Failure) {
        for id in ALL {
            if failure == Failure::Empty {
                assert!(self.cluster.own_status(id).is_none() && !self.cluster.has_exited(id));
            } else {
                let clock = Metrics::of(&self.cluster, id).value("conclave_clock_seconds");
                assert!(clock.abs_diff(unix_time().as_secs()) > ROW.slowest_loop_secs / 2);
            }
        }
    }

    fn repair(&mut self, _: Failure) {
        self.clock.shift(0).unwrap();
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        eventually("the cluster time to be right", || {
            let now_ms = unix_time().as_secs() * 1_000;
            let created_ms = create_key(&self.cluster).creation_date_ms;
            let is_right = (now_ms..now_ms + LEAD_MS_MAX).contains(&created_ms);
            require(is_right, format!("it is {created_ms} at {now_ms}"))
        });
        let key = call(&self.cluster, &format!("key describe {}", self.doomed_key)).unwrap();
        assert_eq!(key["state"], "PendingDeletion");
    }
}

fn create_key(cluster: &Cluster) -> v1::KeyMetadata {
    let create =
        async { load::client(cluster, 0, LONG).create_key(v1::CreateKeyRequest::default()).await };
    Runtime::new().unwrap().block_on(create).unwrap().value.key_metadata.unwrap()
}
