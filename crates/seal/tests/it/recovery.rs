//! Which approvals of a recovery stop a node, and whom the node asks for them.

use conclave_crypto::entropy::SeededEntropy;
use conclave_input::time::DAY_MS;
use conclave_proto::record::{Member, Members};
use conclave_proto::seal::{RecoverDomain, SignedApproval};
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::dealing::NewOperators;
use conclave_seal::membership::RecoveryCheck;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{IdentityKey, OperatorKeyRecord, RaftId, RecoveryKind, Roster};
use conclave_store::WriteOp;
use prost::Message;

use crate::fixture::{DOMAIN, TestDomain, member};

/// A generation of operators, of whom 2 of 3 must sign.
struct Operators {
    record: OperatorKeyRecord,
    shares: Vec<OperatorShare>,
}

impl Operators {
    fn first() -> Self {
        let domain = TestDomain::new(3, 2, 3);
        let shares = (0..3).map(|nth| OperatorShare::from_text(domain.share_text(nth)).unwrap());
        Self { record: domain.operator_record(), shares: shares.collect() }
    }

    fn next(&self) -> Self {
        let entropy = &mut SeededEntropy::from_number(9);
        let (new, texts) = NewOperators::generate_next(
            &self.record,
            DOMAIN,
            self.record.split,
            RecoveryKind::X25519,
            entropy,
        )
        .unwrap();
        let identity = IdentityKey::first(new.key.identity_seed()).keys().clone();
        let shares = texts.iter().map(|text| OperatorShare::from_text(text.expose()).unwrap());
        Self {
            record: new.key.record(DOMAIN, new.split, new.signing_keys, identity, new.recovery_min),
            shares: shares.collect(),
        }
    }

    fn sign(&self, raft_id: u64, now_ms: u64) -> Vec<SignedApproval> {
        let action = Action::RecoverDomain(RecoverDomain { raft_id });
        let sign = |share| approval::sign(&action, share, now_ms, VALID_MS_DEFAULT);
        self.shares[..2].iter().map(sign).collect()
    }

    fn recover(&self, roster: Roster, raft_id: u64, now_ms: u64) -> Roster {
        roster.recovered(member(raft_id), self.sign(raft_id, now_ms))
    }

    fn check_at(&self, raft_id: u64, roster: &Roster) -> RecoveryCheck {
        RecoveryCheck::new(DOMAIN, RaftId(raft_id), roster, self.record.clone())
    }
}

fn first_group() -> Roster {
    Roster::from(vec![member(1), member(2), member(3)])
}

#[test]
fn only_k_signatures_of_valid_shares_leave_a_node_behind() {
    let old = Operators::first();
    let signed = old.sign(100, DAY_MS);
    let check = old.check_at(1, &first_group());
    assert!(check.is_left_behind(&signed));
    assert!(!check.is_left_behind(&[]));
    assert!(!check.is_left_behind(&signed[..1]));
    assert!(!check.is_left_behind(&[signed[0].clone(), signed[0].clone()]));

    // New shares end the old ones once no member needs them any more.
    let mut new = old.next();
    assert!(!check.is_left_behind(&new.sign(100, DAY_MS)));
    assert!(!new.check_at(1, &first_group()).is_left_behind(&signed));
    new.record.previous = Some(Box::new(old.record.clone()));
    let check = new.check_at(1, &first_group());
    assert!(check.is_left_behind(&signed));
    assert_eq!(check.oldest_valid_id(), old.record.identity.domain());
}

#[test]
fn a_second_recovery_under_new_shares_still_stops_the_first_group() {
    let old = Operators::first();
    let new = old.next();
    let second_group = old.recover(first_group(), 100, DAY_MS);
    let third_group = new.recover(second_group.clone(), 200, 2 * DAY_MS);
    assert_eq!(third_group.last_recovery().time_ms, 2 * DAY_MS);
    let shown = third_group.recovery();
    assert!(old.check_at(1, &first_group()).is_left_behind(shown));
    assert!(new.check_at(100, &second_group).is_left_behind(shown));
    assert!(!new.check_at(200, &third_group).is_left_behind(shown));
}

#[test]
fn of_two_recoveries_from_the_same_state_the_later_one_goes_on() {
    let operators = Operators::first();
    let earlier = operators.recover(first_group(), 200, DAY_MS);
    let later = operators.recover(first_group(), 100, 2 * DAY_MS);
    assert!(operators.check_at(200, &earlier).is_left_behind(later.recovery()));
    let check = operators.check_at(100, &later);
    assert!(!check.is_left_behind(earlier.recovery()));

    // One operator cannot make the group's own recovery look later.
    let redated = operators.sign(100, 2 * DAY_MS + 1);
    assert!(!check.is_left_behind(&[&redated[..1], later.recovery()].concat()));
    // A new member replays the log from before the recovery of its own group.
    let next = operators.recover(later.clone(), 300, 3 * DAY_MS);
    assert!(!operators.check_at(301, &later).is_left_behind(next.recovery()));
}

#[test]
fn a_promoted_group_asks_its_former_voters_for_a_month_and_a_restored_group_asks_nobody() {
    let asked = |roster: &Roster, days| -> Vec<String> {
        let (_, voters) = roster.left_voters(days * DAY_MS).unwrap_or((DOMAIN, Vec::new()));
        voters.into_iter().map(|voter| voter.name).collect()
    };
    let operators = Operators::first();
    let promote = |before: &Roster, node, raft_id, days, domain| {
        let survivor = Member { raft_id, ..member(node) };
        let mut next = before.clone().recovered(survivor, operators.sign(raft_id, days * DAY_MS));
        next.mark_promoted(before, domain);
        next
    };
    let mut promoted = promote(&first_group(), 3, 100, 1, DOMAIN);
    assert_eq!(asked(&promoted, 30), ["node-1", "node-2"]);
    assert!(asked(&promoted, 31).is_empty());

    let restored = operators.recover(promoted.clone(), 200, 2 * DAY_MS);
    assert!(asked(&restored, 2).is_empty());
    // An older node restores the record with the field that it does not know.
    let decode = |roster: &Roster| match roster.to_write().op {
        WriteOp::Put { blob, .. } => Members::decode(&blob[..]).unwrap(),
        WriteOp::Delete => unreachable!(),
    };
    let kept = Members { promotion: decode(&promoted).promotion, ..decode(&restored) };
    assert!(asked(&Roster::parse(&kept.encode_to_vec()).unwrap(), 2).is_empty());

    promoted.add_voters(vec![member(2), member(4)]);
    assert_eq!(asked(&promoted, 2), ["node-1"]);
    let again = promote(&promoted, 4, 300, 10, operators.next().record.identity.domain());
    assert_eq!(asked(&again, 10), ["node-1", "node-2", "node-3"]);
    assert_eq!(again.left_voters(10 * DAY_MS).unwrap().0, DOMAIN, "node-1 has only this id");
    assert_eq!(asked(&again, 31), ["node-2", "node-3"]);
}

#[test]
fn only_a_recovery_outside_the_own_history_is_foreign() {
    let operators = Operators::first();
    let common = operators.recover(first_group(), 100, DAY_MS);
    let earlier = operators.recover(common.clone(), 300, 2 * DAY_MS);
    let later = operators.recover(common.clone(), 200, 3 * DAY_MS);
    for (own, other) in [(&earlier, &later), (&later, &earlier)] {
        assert_eq!(own.find_foreign_recovery(other.recovery()), Some(other.last_recovery()));
        for known in [own, &common, &first_group()] {
            assert_eq!(own.find_foreign_recovery(known.recovery()), None);
        }
    }
}

#[test]
fn a_silent_voter_is_asked_for_a_month_unless_it_returns_or_the_domain_is_recovered() {
    let asked = |roster: &Roster, now_ms| -> Vec<String> {
        roster.silent_voters(now_ms).map(|silent| silent.peer.clone()).collect()
    };
    let mut roster = first_group();
    let leaving = roster.remove_voter("node-3", 0).unwrap();
    roster.add_silent_voter(&leaving, DAY_MS);
    assert_eq!(asked(&roster, 30 * DAY_MS), ["node-3:7401"]);
    assert!(asked(&roster, 31 * DAY_MS).is_empty());
    assert!(asked(&roster.clone().recovered(member(100), Vec::new()), DAY_MS).is_empty());

    let mut replaced = roster.clone();
    replaced.add_voters(vec![Member { peer: "spare:7401".to_owned(), ..member(3) }]);
    assert_eq!(asked(&replaced, DAY_MS), ["node-3:7401"]);
    roster.add_voters(vec![member(3)]);
    assert!(asked(&roster, DAY_MS).is_empty());
}

#[test]
fn a_node_counts_as_lost_until_it_returns_or_an_operator_removes_it() {
    let mut roster = Roster::from((1..=6).map(member).collect::<Vec<_>>());
    roster.remove_voter("node-2", DAY_MS);
    // The first step of a replacement.
    roster.remove_voter("node-3", 0);
    assert_eq!(roster.lost_names(), ["node-3"]);
    let mut roster = roster.recovered(member(1), Vec::new());
    assert_eq!(roster.lost_names(), ["node-3", "node-4", "node-5", "node-6"]);

    roster.add_voters(vec![member(3), member(4)]);
    roster.remove_voter("node-4", 2 * DAY_MS);
    roster.end_approvals("node-5", 2 * DAY_MS);
    assert_eq!(roster.lost_names(), ["node-6"]);

    // Version 0.5 raises the time, and keeps the field that it does not know.
    let WriteOp::Put { blob, .. } = roster.to_write().op else { panic!("no put") };
    let mut members = Members::decode(&blob[..]).unwrap();
    members.former_members.iter_mut().for_each(|it| it.approvals_since_ms = 3 * DAY_MS);
    assert!(Roster::parse(&members.encode_to_vec()).unwrap().lost_names().is_empty());
}

#[test]
fn the_record_stays_within_its_limit_after_many_removals_and_recoveries() {
    let longest = |number: u64| Member {
        raft_id: u64::MAX - number,
        name: format!("{number:063}"),
        peer: "p".repeat(259),
        api: "a".repeat(259),
        region: "r".repeat(63),
        zone: "z".repeat(63),
        enrolment_key: vec![1; 32],
        added_ms: 20_000 * DAY_MS,
    };
    let signed = Operators::first().sign(u64::MAX, 20_000 * DAY_MS);
    let mut roster = first_group();
    for number in 0..300 {
        roster = roster.recovered(longest(number), signed.clone());
    }
    for number in 300..308 {
        roster.add_silent_voter(&longest(number), 20_000 * DAY_MS);
        roster.add_voters(vec![longest(number)]);
    }
    let WriteOp::Put { blob, .. } = roster.to_write().op else { panic!("no put") };
    assert!(blob.len() < 64 << 10, "{} bytes", blob.len());
}
