//! The verdict on each kind of process that asks to join.

use conclave_proto::peer::NodeDescription;
use conclave_proto::record::{self, Admission, Admissions, Member};
use conclave_seal::DomainId;
use conclave_seal::membership::admission::{
    AdmissionRecords, AdmissionRequest, Refusal, Verdict, check_admission,
};
use conclave_seal::membership::{Placement, Roster};

const DOMAIN: [u8; 16] = [7; 16];
const NOW_MS: u64 = 1_000_000;

/// Node `number` has the Raft id and the enrolment key `number`.
fn member(number: u8, added_ms: u64) -> Member {
    Member {
        raft_id: number.into(),
        name: format!("n{number}"),
        peer: "host:1".to_owned(),
        enrolment_key: vec![number],
        added_ms,
        ..Member::default()
    }
}

/// n1 is an old voter and n2 a recent voter. n3 was removed, and the admission of n4 is unfinished.
fn records() -> AdmissionRecords {
    let mut roster = Roster::from(vec![member(1, 10), member(2, NOW_MS - 1), member(3, 30)]);
    roster.remove_voter("n3", 33);
    let admission = Admission {
        member: Some(member(4, 40)),
        previous_raft_id: 2,
        start_key: vec![4],
        admission_key: vec![4],
        ..Admission::default()
    };
    let admissions = Admissions { admissions: vec![admission] };
    AdmissionRecords {
        domain: DomainId(DOMAIN),
        roster,
        placement: None,
        admissions,
        applied_index: 100,
    }
}

/// Decides on `name` with the enrolment and start key `key`. `facts` are words such as `retry`.
fn decide(
    records: &AdmissionRecords,
    (name, key, raft_id): (&str, u8, u64),
    facts: &str,
) -> Result<Verdict, Refusal> {
    let has = |fact| facts.split(' ').any(|it| it == fact);
    let description = NodeDescription {
        name: name.to_owned(),
        peer: if has("elsewhere") { "thief:1" } else { "host:1" }.to_owned(),
        enrolment_key: vec![key],
        admission_key: vec![if has("second-process") { 99 } else { key }],
        raft_id,
        region: ["eu", "us"].into_iter().find(|it| has(it)).unwrap_or_default().to_owned(),
        domain_id: match (has("disk"), has("foreign")) {
            (true, _) => DOMAIN.to_vec(),
            (_, true) => vec![8; 16],
            _ => Vec::new(),
        },
        ..NodeDescription::default()
    };
    let request = AdmissionRequest {
        description: &description,
        peer: "host:1",
        start_key: &[key],
        replace: has("replace"),
        is_retry: has("retry"),
        by_token: has("token"),
        is_member_open: has("open"),
    };
    check_admission(records, &request, NOW_MS)
}

#[test]
fn each_process_gets_its_verdict() {
    let admit = |approvals_since_ms| Ok(Verdict::Admit { approvals_since_ms });
    let refuse = |refusal: fn(String) -> Refusal, name: &str| Err(refusal(name.to_owned()));
    for (node, facts, expected) in [
        (("n5", 5, 0), "", admit(0)),
        (("n5", 5, 0), "elsewhere", admit(0)),
        (("n5", 5, 0), "token elsewhere", Err(Refusal::OtherAddress("n5".into(), "host:1".into()))),
        (("n5", 5, 9), "foreign", refuse(Refusal::OtherDomain, "n5")),
        // A member's name.
        (("n1", 9, 0), "", refuse(Refusal::Member, "n1")),
        (("n1", 9, 0), "replace", admit(10)),
        (("n1", 9, 0), "replace open", admit(10)),
        (("n1", 9, 0), "replace token", admit(10)),
        (("n1", 9, 0), "replace token open", refuse(Refusal::MemberOpen, "n1")),
        (("n1", 1, 1), "replace disk retry", refuse(Refusal::HasDisk, "n1")),
        (("n2", 2, 2), "replace disk", refuse(Refusal::HasDisk, "n2")),
        (("n2", 2, 2), "replace disk retry", Ok(Verdict::Done)),
        // A used join token, whatever Raft id its holder claims.
        (("n1", 1, 0), "replace token", refuse(Refusal::UsedKey, "n1")),
        (("n1", 1, 1), "replace token", refuse(Refusal::UsedKey, "n1")),
        (("n5", 1, 0), "token", refuse(Refusal::UsedKey, "n5")),
        (("n3", 3, 0), "token", refuse(Refusal::UsedKey, "n3")),
        (("n3", 3, 3), "token", refuse(Refusal::UsedKey, "n3")),
        (("n3", 9, 0), "token", admit(33)),
        // An unfinished admission.
        (("n4", 4, 50), "disk", Ok(Verdict::Resume { approvals_since_ms: 0, raft_id: 50 })),
        (("n4", 4, 2), "disk", admit(0)),
        (("n4", 4, 101), "disk", admit(0)),
        (("n4", 4, 0), "token second-process", refuse(Refusal::OtherProcess, "n4")),
        (("n4", 9, 0), "", admit(40)),
    ] {
        assert_eq!(decide(&records(), node, facts), expected, "{node:?} {facts}");
    }
}

#[test]
fn only_an_allowed_region_gets_in() {
    let record = record::Placement { regions: vec!["eu".to_owned()], ..Default::default() };
    let records =
        AdmissionRecords { placement: Some(Placement::parse(&record).unwrap()), ..records() };
    for (node, facts) in
        [(("n5", 5, 0), "token"), (("n1", 9, 0), "replace"), (("n4", 4, 50), "disk")]
    {
        assert!(decide(&records, node, &format!("{facts} eu")).is_ok());
        for region in ["us", ""] {
            let verdict = decide(&records, node, &format!("{facts} {region}"));
            assert!(matches!(verdict, Err(Refusal::Region(_))), "{node:?} in {region:?}");
        }
    }
}
