//! The metrics for latencies, queues, the disk and the clock.

use conclave_input::time::DAY_MS;
use conclave_replica::{SystemClock, WallClock};
use prometheus_client::registry::Registry;

use crate::execute::commit::queue_lengths;
use crate::hosted::HostedDomain;
use crate::monitoring::families::{Labels, gauges, histograms, label, optional_gauge};
use crate::node::Node;

pub(super) fn register_process(registry: &mut Registry, node: &Node) {
    let requests = node.request_counters.times.each().map(|(operation, outcome, times)| {
        ([label("operation", operation), label("outcome", outcome)].concat(), times)
    });
    let help = "From a parsed request to its response";
    histograms(registry, "request_duration_seconds", help, requests);
    let now = SystemClock.now_ms() / 1000;
    optional_gauge(registry, "clock_seconds", "This node's wall clock, as Unix time", Some(now));
}

pub(super) fn register_load(registry: &mut Registry, hosted: &HostedDomain) {
    let replica = &hosted.replica;
    for (name, help, times) in [
        ("commit_duration_seconds", "From a proposal to its outcome", replica.commit_times()),
        ("apply_duration_seconds", "Applying log entries, on one core", replica.apply_times()),
        ("fsync_duration_seconds", "Durable writes of the Raft log", replica.fsync_times()),
    ] {
        histograms(registry, name, help, [(Labels::new(), times)]);
    }
    let round_trips = replica.round_trip_times();
    let round_trips = round_trips.iter().map(|(peer, times)| (label("peer", peer), &**times));
    histograms(registry, "peer_round_trip_seconds", "AppendEntries to a follower", round_trips);

    let clock = replica.clock_status();
    let help = "How far this node holds its time behind a wall clock that has jumped ahead";
    optional_gauge(registry, "clock_held_seconds", help, Some(clock.held_ms / 1000));
    let ahead = clock.timestamp_ms.map(|ms| ms.saturating_sub(clock.wall_ms) / 1000);
    let help = "How far the cluster time is ahead of this node's wall clock";
    optional_gauge(registry, "cluster_time_ahead_seconds", help, ahead);

    let status = replica.status();
    let lags = status.lags.iter().filter(|(id, _)| **id != status.raft_id);
    let lags =
        lags.filter_map(|(id, lag)| Some((label("peer", &status.nodes.get(id)?.name), *lag)));
    gauges(registry, "peer_lag_entries", "Log entries that a follower lacks", lags);
    let queues = queue_lengths(hosted).map(|(queue, len)| (label("queue", queue), len));
    gauges(registry, "queue_length", "Running and waiting work", queues);
    let queued = Some(replica.log_queue_bytes());
    optional_gauge(registry, "log_queue_bytes", "Log entries that wait for the disk", queued);

    let (free, size) = hosted.dir.disk_usage().unzip();
    optional_gauge(registry, "disk_free_bytes", "Free space for the data directory", free);
    optional_gauge(registry, "disk_size_bytes", "Size of the data directory's file system", size);
    let held = Some(replica.reserve().held_bytes);
    optional_gauge(registry, "disk_reserve_bytes", "Space set aside for a full disk", held);
    let left = hosted.disk_days_left().map(|days| u64::from(days) * (DAY_MS / 1000));
    optional_gauge(registry, "disk_time_left_seconds", "Until the audit log fills the disk", left);
}
