//! Membership changes, whose public records are written in Raft's own entries.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::common::{
    Cluster, DOMAIN, all_chain_entries, body, encrypted_entry, eventually, record, soon,
};
use conclave_proto::peer::ChangeMembersRequest;
use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::store::MemberChange;
use conclave_replica::{DomainIdentity, MembershipError, PeerNode};
use conclave_store::{GuardDigest, Kind, RecordId, TxnBody, View, Write, member_change};

fn members_record() -> RecordId {
    RecordId::singleton(Kind::Members)
}

fn change(text: &str) -> MemberChange {
    member_change(&[Write::put(members_record(), text.as_bytes().to_vec())], encrypted_entry(0))
        .unwrap()
}

fn record_of(cluster: &Cluster, id: u64) -> Option<String> {
    let view = cluster.node(id).view();
    let blob = view.blob(&members_record()).unwrap()?;
    Some(String::from_utf8(blob.to_vec()).unwrap())
}

pub(super) async fn add_learners(cluster: &mut Cluster, via: u64, ids: &[u64]) {
    for id in ids {
        if !cluster.nodes.contains_key(id) {
            cluster.start(*id).await;
        }
        cluster
            .node(via)
            .add_learner(*id, cluster.peer(*id), &BTreeMap::new(), soon())
            .await
            .unwrap();
    }
}

pub(super) async fn change_voters(cluster: &Cluster, via: u64, voters: &[u64], text: &str) -> u64 {
    eventually("the voters change", async || {
        match cluster.node(via).change_members(voters, change(text), &BTreeMap::new(), soon()).await
        {
            Ok(index) => Some(index),
            Err(MembershipError::Refused(reason)) => {
                tracing::info!(%reason, "refused");
                None
            }
            Err(MembershipError::Conflict) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await
}

/// Asks node 1 for voters that do not answer. The isolation cancels their writes, which can still
/// reach the log, so the request may conflict first.
async fn begin_joint_configuration(cluster: &Cluster, voters: &[u64], text: &str) {
    let response = eventually("a change without a conflict", async || {
        let deadline = std::time::Instant::now() + Duration::from_millis(800);
        let guards = BTreeMap::new();
        let response =
            cluster.node(1).change_members(voters, change(text), &guards, deadline).await;
        Some(response).filter(|it| !matches!(it, Err(MembershipError::Conflict)))
    })
    .await;
    assert!(matches!(response, Err(MembershipError::OutcomeUnknown(_))), "{response:?}");
    eventually("the joint entry", async || cluster.node(1).status().is_joint.then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_to_three_to_five_to_three() {
    let mut cluster = Cluster::initialized(1, |config| config.snapshot_every = 40).await;
    for number in 0..120 {
        cluster.commit(1, number).await;
    }
    add_learners(&mut cluster, 1, &[2, 3]).await;
    // 1 to 3 in one change.
    change_voters(&cluster, 1, &[1, 2, 3], "three").await;
    cluster.converge().await;
    assert_eq!(cluster.node(3).status().voters, [1, 2, 3]);
    assert_eq!(record_of(&cluster, 3).as_deref(), Some("three"));

    // 3 to 5, requested through a follower.
    add_learners(&mut cluster, 2, &[4, 5]).await;
    cluster.commit(5, 200).await;
    let index = change_voters(&cluster, 3, &[1, 2, 3, 4, 5], "five").await;
    cluster.converge().await;
    assert_eq!(cluster.node(5).status().voters, [1, 2, 3, 4, 5]);
    assert_eq!(record_of(&cluster, 5).as_deref(), Some("five"));
    // An admission writes its records in the final entry.
    assert_eq!(cluster.node(5).status().nodes.len(), 5);
    let last_entry = all_chain_entries(cluster.node(4)).pop().unwrap();
    assert_eq!((last_entry.log_index, last_entry.session), (index, 0));

    // The leader transfers the leadership, and is removed together with another node.
    let old = cluster.leader().await;
    let new = (old % 5) + 1;
    cluster.node(old).transfer_leader(new).await.unwrap();
    assert_eq!(cluster.node(old).status().leader, Some(new));
    let other = (new % 5) + 1;
    let stay: Vec<u64> = (1..=5).filter(|id| ![old, other].contains(id)).collect();
    let index = change_voters(&cluster, new, &stay, "three again").await;
    cluster.stop(old).await;
    cluster.stop(other).await;
    cluster.converge().await;
    let status = cluster.node(new).status();
    assert_eq!(status.voters, stay);
    assert_eq!(status.nodes.keys().copied().collect::<Vec<_>>(), stay);
    // A removal writes its records in the joint entry, so another entry follows.
    assert!(status.applied_index > index);
    assert_eq!(record_of(&cluster, new).as_deref(), Some("three again"));
    for number in 300..310 {
        cluster.commit(stay[(number % 3) as usize], number).await;
    }
    cluster.converge().await;
}

/// Raft could change a single voter without a joint entry. The records of a removal travel in the
/// joint entry, and would then be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_a_single_voter_writes_its_records_once() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    add_learners(&mut cluster, 1, &[2, 3]).await;
    for voters in [&[1, 2][..], &[1, 2, 3], &[1, 2], &[1]] {
        let (text, audited) = (format!("{voters:?}"), cluster.node(1).status().audit_size);
        let index = change_voters(&cluster, 1, voters, &text).await;
        assert_eq!(record_of(&cluster, 1), Some(text));
        let entries = all_chain_entries(cluster.node(1));
        assert_eq!(entries.len() as u64, audited + 1);
        assert_eq!(entries.last().unwrap().log_index, index);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_does_not_remove_itself() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    add_learners(&mut cluster, 1, &[2]).await;
    change_voters(&cluster, 1, &[1, 2], "two").await;
    cluster.converge().await;
    let removal =
        cluster.node(2).change_members(&[2], change("one"), &BTreeMap::new(), soon()).await;
    let Err(MembershipError::Refused(reason)) = removal else { panic!("{removal:?}") };
    assert!(reason.contains("cannot remove itself"), "{reason}");
    assert_eq!(record_of(&cluster, 1).as_deref(), Some("two"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_or_invalid_membership_change_is_refused() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    add_learners(&mut cluster, 1, &[2]).await;
    let node = cluster.node(1);
    let change_voters = async |voters: &[u64], planned_on: Option<GuardDigest>| {
        let epoch = RecordId::singleton(Kind::ShareEpoch);
        let guards = BTreeMap::from([(epoch, planned_on)]);
        node.change_members(voters, change("x"), &guards, soon()).await
    };
    let refused = async |voters: &[u64], planned_on| {
        let response = change_voters(voters, planned_on).await;
        let Err(MembershipError::Refused(reason)) = response else { panic!("{response:?}") };
        reason
    };
    let conflict = change_voters(&[1, 2], Some(GuardDigest([1; 16]))).await;
    assert!(matches!(conflict, Err(MembershipError::Conflict)), "{conflict:?}");
    assert!(refused(&[1, 3], None).await.contains("not a learner"));
    assert!(refused(&[1], None).await.contains("already"));
    assert_eq!(node.status().voters, [1]);
    assert!(record_of(&cluster, 1).is_none());
}

/// An attacker on the network delivers a change a minute after the requester has sent it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_change_that_was_held_back_is_refused() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    cluster.commit(1, 1).await;
    add_learners(&mut cluster, 1, &[2]).await;
    let channel = cluster.links.dialer(2).dial("node-1", &cluster.peer(1).peer);
    let to_leader = DomainIdentity::new("test", DOMAIN).addressed_to(1).unwrap();
    let mut client = ReplicationClient::with_interceptor(channel, to_leader);
    let sent_ms = cluster.node(1).own_clock_ms() - 60_000;
    let request = ChangeMembersRequest {
        voters: vec![1, 2],
        change: Some(change("late")),
        guards: Vec::new(),
        sent_ms,
    };
    assert!(client.change_members(request).await.unwrap().get_ref().conflict);
    assert_eq!(cluster.node(1).status().voters, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_done_admission_is_taken_back() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    cluster.commit(1, 1).await;
    add_learners(&mut cluster, 1, &[2, 3]).await;
    // The new voters vanish just when they would be needed: the joint entry cannot commit.
    for id in [2, 3] {
        cluster.links.isolate(id, true);
    }
    begin_joint_configuration(&cluster, &[1, 2, 3], "three").await;
    cluster.stop(1).await;
    for id in [2, 3] {
        cluster.links.isolate(id, false);
    }
    cluster.start(1).await;
    eventually("the joint configuration is ended", async || {
        let status = cluster.node(1).status();
        (!status.is_joint && status.voters == [1]).then_some(())
    })
    .await;
    assert!(record_of(&cluster, 1).is_none());
    change_voters(&cluster, 1, &[1, 2, 3], "three").await;
    cluster.converge().await;
    assert_eq!(record_of(&cluster, 2).as_deref(), Some("three"));
}

/// Raft would allow this change in one entry, which a later leader could not take back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admission_of_a_single_voter_passes_through_a_joint_configuration() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    cluster.commit(1, 1).await;
    add_learners(&mut cluster, 1, &[2]).await;
    cluster.links.isolate(2, true);
    begin_joint_configuration(&cluster, &[1, 2], "two").await;
}

/// The first attempt of an addition arrives after a retry has added the node, and an operator has
/// removed the node again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_request_does_not_make_a_removed_node_a_learner() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    let guards = [(members_record(), cluster.node(1).view().guard(&members_record()))].into();
    add_learners(&mut cluster, 1, &[2]).await;
    change_voters(&cluster, 1, &[1, 2], "added").await;
    change_voters(&cluster, 1, &[1], "removed").await;
    let late = cluster.node(1).add_learner(2, cluster.peer(2), &guards, soon()).await;
    assert_eq!(late, Err(MembershipError::Conflict));
}

/// The next leader completes the removal, so the old leader must not report a refusal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_deposed_during_a_removal_reports_an_unknown_outcome() {
    let cluster = Cluster::initialized(4, |_| {}).await;
    let old = cluster.leader().await;
    cluster.commit(old, 0).await;
    cluster.converge().await;
    let [a, b, removed] = [0, 1, 2].map(|offset| (old + offset) % 4 + 1);
    // The large joint entry reaches one follower, so only this follower can lead next.
    cluster.links.drop_large_writes(old, a, true);
    cluster.links.drop_large_writes(old, b, true);
    let (voters, guards, large) = ([old, a, b], BTreeMap::new(), "x".repeat(12_000));
    let removal = cluster.node(old).change_members(&voters, change(&large), &guards, soon());
    let depose = async {
        let is_joint = async || cluster.node(removed).status().is_joint.then_some(());
        eventually("a follower has the joint entry", is_joint).await;
        cluster.links.isolate(old, true);
        eventually("the removal takes effect", async || record_of(&cluster, a)).await;
        cluster.links.isolate(old, false);
    };
    let (outcome, ()) = tokio::join!(removal, depose);
    assert!(matches!(outcome, Err(MembershipError::OutcomeUnknown(_))), "{outcome:?}");
}

/// The old leader keeps the final entry of an admission, and could win with the two new nodes. So
/// the two other old voters must not return to the old configuration by themselves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admission_is_taken_back_only_with_a_majority_of_the_new_voters() {
    let mut cluster = Cluster::initialized(3, |_| {}).await;
    add_learners(&mut cluster, 1, &[4, 5]).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    let large = "x".repeat(12_000);

    // Node 4 lacks a large entry, so the node can vote but never store a later entry.
    (1..=3).for_each(|from| cluster.links.drop_large_writes(from, 4, true));
    let writes = vec![Write::put(record(0), large.clone().into_bytes())];
    let txn =
        TxnBody { writes, ..TxnBody::new(cluster.node(old).own_clock_ms(), encrypted_entry(0)) };
    cluster.node(old).propose(txn, soon()).await.unwrap();
    let before = cluster.node(old).status().last_log_index.unwrap();
    eventually("the old voters have the large entry", async || {
        others.iter().all(|id| cluster.node(*id).status().applied_index >= before).then_some(())
    })
    .await;

    // The joint entry commits, and the large final entry stays on the old leader.
    (1..=5).for_each(|to| cluster.links.drop_large_writes(old, to, true));
    let (voters, guards) = ([1, 2, 3, 4, 5], BTreeMap::new());
    let deadline = std::time::Instant::now() + Duration::from_secs(2);
    cluster.node(old).change_members(&voters, change(&large), &guards, deadline).await.unwrap_err();
    eventually("the joint entry is applied", async || {
        let status = cluster.node(others[0]).status();
        (status.is_joint && status.applied_index > before).then_some(())
    })
    .await;
    cluster.links.isolate(old, true);
    cluster.links.isolate(5, true);
    let leads = |id: &&u64| cluster.node(**id).status().leader == Some(**id);
    let new = *eventually("there is a new leader", async || others.iter().find(leads)).await;

    let deadline = std::time::Instant::now() + Duration::from_secs(3);
    let txn = body(1, cluster.node(new).own_clock_ms());
    let outcome = cluster.node(new).propose(txn, deadline).await;
    assert!(outcome.is_err(), "two of five voters committed: {outcome:?}");
    assert!(others.iter().all(|id| cluster.node(*id).status().is_joint));

    for from in 1..=5 {
        cluster.links.isolate(from, false);
        (1..=5).for_each(|to| cluster.links.drop_large_writes(from, to, false));
    }
    eventually("the joint configuration is ended", async || {
        others.iter().all(|id| !cluster.node(*id).status().is_joint).then_some(())
    })
    .await;
    cluster.converge().await;
}

/// A removed node gets no entries, heartbeats or other calls, whether or not the node still runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_gets_no_more_messages() {
    let mut cluster = Cluster::initialized(5, |_| {}).await;
    let stays = cluster.leader().await;
    let mut left: Vec<u64> = (1..=5).filter(|id| *id != stays).collect();
    left.insert(0, stays);
    let heartbeat = Duration::from_millis(cluster.config(1, &cluster.data_dir(1)).heartbeat_ms);
    let (mut number, mut removed) = (0, Vec::new());
    for is_gone in [false, true, true, false] {
        let gone = left.pop().unwrap();
        // A quorum is left: three of five, and later two of three.
        if is_gone {
            cluster.stop(gone).await;
        }
        change_voters(&cluster, stays, &left, &format!("without {gone}")).await;
        removed.push(gone);
        let sent = |cluster: &Cluster| -> Vec<u64> {
            let links = left.iter().flat_map(|from| removed.iter().map(move |to| (*from, *to)));
            links.map(|(from, to)| cluster.links.sent(from, to)).collect()
        };
        eventually("nothing more to be sent", async || {
            let before = sent(&cluster);
            for _ in 0..20 {
                number += 1;
                cluster.commit(stays, number).await;
                tokio::time::sleep(heartbeat).await;
            }
            (sent(&cluster) == before).then_some(())
        })
        .await;
    }
    assert_eq!(cluster.node(stays).status().voters, [stays]);
}

/// A learner empties its data directory and joins again. The old Raft id is dead and must be
/// removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_joins_again_replaces_its_old_raft_id() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    add_learners(&mut cluster, 1, &[2, 3]).await;
    cluster.stop(2).await;
    cluster.start(4).await;
    let again = PeerNode { name: cluster.peer(2).name, ..cluster.peer(4) };
    cluster.node(1).add_learner(4, again, &BTreeMap::new(), soon()).await.unwrap();
    let nodes = |cluster: &Cluster| -> Vec<u64> {
        cluster.node(1).status().nodes.keys().copied().collect()
    };
    assert_eq!(nodes(&cluster), [1, 3, 4]);
    // A late request of the first admission does not restore the old id.
    let late = cluster.node(1).add_learner(2, cluster.peer(2), &BTreeMap::new(), soon()).await;
    assert!(matches!(late, Err(MembershipError::Refused(_))), "{late:?}");
    change_voters(&cluster, 1, &[1, 3, 4], "three").await;
    cluster.converge().await;
    assert_eq!(nodes(&cluster), [1, 3, 4]);
}
