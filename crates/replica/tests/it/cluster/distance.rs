//! Nodes that are far from each other, or reach only some of the others.

use std::collections::BTreeMap;
use std::time::Duration;

use super::membership::{add_learners, change_voters};
use crate::common::{Cluster, eventually, soon};

/// Longer than any lease. Without writes, only heartbeats keep the leader in office.
const IDLE: Duration = Duration::from_millis(2_500);

/// The round trip is longer than the heartbeat interval.
#[tokio::test(flavor = "multi_thread")]
async fn distant_nodes_serve_after_they_were_idle() {
    let cluster = Cluster::initialized(3, |_| {}).await;
    let mut number = 0;
    for round_trip in [110, 300] {
        cluster.links.delay(Duration::from_millis(round_trip / 2));
        // The round trip has jumped, so there may be another leader first.
        for via in 1..=3 {
            number += 1;
            cluster.commit(via, number).await;
        }
        let term = cluster.node(1).status().term;
        for via in 1..=3 {
            tokio::time::sleep(IDLE).await;
            number += 1;
            cluster.commit(via, number).await;
        }
        assert_eq!(cluster.node(1).status().term, term, "an election at {round_trip} ms");
    }
    cluster.converge().await;
}

/// As in a failback: a lone leader commits without waiting, so a distant node always lacks the
/// entries of the last round trip.
#[tokio::test(flavor = "multi_thread")]
async fn distant_nodes_become_voters_of_a_busy_leader() {
    // So small that even a busy machine writes more entries in a round trip.
    const LAG_MAX: u64 = 2;
    let round_trip = Duration::from_millis(1_200);
    let mut cluster = Cluster::initialized(1, |config| {
        (config.election_min_ms, config.election_max_ms) = (2_000, 4_000);
        config.voter_lag_max = LAG_MAX;
    })
    .await;
    add_learners(&mut cluster, 1, &[2, 3]).await;
    cluster.links.delay(round_trip / 2);
    // A single client makes an entry of each call.
    let load = async {
        for number in 0..u64::MAX {
            cluster.commit(1, number).await;
        }
    };
    let growth = async {
        let last_index = || cluster.node(1).status().last_log_index.unwrap();
        eventually("more entries are in flight than a new voter may lack", async || {
            let before = last_index();
            tokio::time::sleep(round_trip).await;
            (last_index() - before > 2 * LAG_MAX).then_some(())
        })
        .await;
        let guards = BTreeMap::new();
        cluster.node(1).add_learner(2, cluster.peer(2), &guards, soon()).await.unwrap();
        change_voters(&cluster, 1, &[1, 2, 3], "three").await;
    };
    tokio::select! {
        () = load => unreachable!(),
        () = growth => {}
    }
    cluster.converge().await;
    assert_eq!(cluster.node(3).status().voters, [1, 2, 3]);
}

/// Three of four nodes are connected, and the old leader reaches only one of the three.
#[tokio::test(flavor = "multi_thread")]
async fn a_majority_elects_although_one_voter_still_reaches_the_old_leader() {
    let cluster = Cluster::initialized(4, |_| {}).await;
    cluster.commit(1, 1).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=4).filter(|id| *id != old).collect();
    for cut_off in &others[1..] {
        cluster.links.cut(old, *cut_off, true);
        cluster.links.cut(*cut_off, old, true);
    }
    for (number, via) in (2..).zip(&others) {
        cluster.commit(*via, number).await;
    }
    assert_ne!(cluster.node(others[0]).status().leader, Some(old));
}

/// Only the links of one drained node remain, including the link to the old leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_leads_if_no_other_node_reaches_a_majority() {
    let cluster = Cluster::initialized(5, |_| {}).await;
    cluster.commit(1, 1).await;
    cluster.converge().await;
    let hub = cluster.leader().await % 5 + 1;
    cluster.node(hub).set_yield_leadership(true);
    for from in (1..=5).filter(|id| *id != hub) {
        for to in (1..=5).filter(|id| *id != hub && *id != from) {
            cluster.links.cut(from, to, true);
        }
    }
    cluster.commit(hub, 2).await;
    cluster.commit(hub, 3).await;
    assert_eq!(cluster.node(hub).status().leader, Some(hub));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_has_no_quorum_until_the_links_heal() {
    let cluster = Cluster::initialized(3, |_| {}).await;
    let leader = cluster.leader().await;
    for victim in [leader % 3 + 1, leader] {
        for is_cut_off in [false, true, false] {
            cluster.links.isolate(victim, is_cut_off);
            let is_true = |id| cluster.node(id).has_quorum() != (is_cut_off && id == victim);
            eventually("each node knows whether it has a quorum", async || {
                (1..=3).all(is_true).then_some(())
            })
            .await;
        }
    }
}
