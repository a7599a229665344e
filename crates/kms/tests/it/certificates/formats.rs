//! Golden bytes of the records and the approval for certificates. A failure means that a node
//! misreads the records of another version, or of a backup.

use conclave_kms::identity::{CertificateChange, CertificateHolder, IdentityChange};
use conclave_proto::record;
use prost::Message;

use super::*;

#[track_caller]
fn check<M: Message + Default + PartialEq + std::fmt::Debug>(message: &M, golden: &str) {
    assert_eq!(hex::encode(message.encode_to_vec()), golden);
    assert_eq!(&M::decode(&*hex::decode(golden).unwrap()).unwrap(), message);
}

#[test]
fn golden_certificate_records() {
    let member = record::FamilyMember {
        serial: "0b".into(),
        parent: "0a".into(),
        tbs_sha256: vec![3],
        not_after_ms: 4,
        revoked_ms: 5,
        is_token: true,
    };
    check(
        &record::CertificateFamily { members: vec![member], replaced_ms: 0, ..Default::default() },
        "0a110a023062120230611a0103200428053001",
    );
    let token = record::EnrolmentTerms {
        roles: vec!["r".into()],
        creator: "c".into(),
        creator_serial: "0a".into(),
        ca_key_sha256: vec![4],
        enrolled_key_sha256: vec![5],
        ..Default::default()
    };
    let entry = record::CertificateEntry {
        is_node: true,
        name: "n".into(),
        serial: "0b".into(),
        issuer: "i".into(),
        not_before_ms: 5,
        not_after_ms: 6,
        first_use_ms: 7,
        last_use_ms: 8,
        token: Some(token),
        ..Default::default()
    };
    check(&record::CertificateEntry { keeps_previous: true, ..Default::default() }, "5001");
    check(&entry, "080112016e1a02306222016928053006380740084a100a01721201631a0230612201042a0105");
    let ca = record::IssuingCa {
        key: vec![1],
        chain_pem: "c".into(),
        client_lifetime_seconds: 3,
        node_lifetime_seconds: 4,
        pending_key: vec![5],
        changed_ms: 6,
        ..Default::default()
    };
    check(&ca, "0a0101120163180320042a01053006");
    check(&record::AccessKey { certificate_serial: "0a".into(), ..Default::default() }, "22023061");
    let terms = seal::EnableIssuingCa {
        certificate_sha256: vec![1],
        client_lifetime_seconds: 2,
        node_lifetime_seconds: 3,
        enrolment: String::new(),
        ..Default::default()
    };
    let action = Some(enable_ca_action(terms));
    check(&seal::Approval { action, ..Default::default() }, "9208070a010110021803");
}

#[test]
fn golden_records_of_the_rule_for_enrolment() {
    let circumstances = record::Circumstances {
        time_ms: 1,
        source_address: "s".into(),
        node_region: "r".into(),
        mfa_age_seconds: Some(0),
        theft_ms: 5,
        replaced_ms: 0,
        suspension_changes: 0,
    };
    check(&circumstances, "08011201731a017220002805");
    check(&record::Circumstances { suspension_changes: 2, ..Default::default() }, "3802");
    let suspended =
        record::Principal { suspended_ms: 1, suspension_changes: 2, ..Default::default() };
    check(&suspended, "800101880102");
    let circumstances = Some(record::Circumstances::default());
    let consent =
        record::Consent { principal: "p".into(), certificate_serial: "0a".into(), circumstances };
    check(&consent, "0a0170120230611a00");
    let one = || vec![record::Consent::default()];
    let circumstances = consent.circumstances;
    check(
        &record::EnrolmentTerms {
            circumstances,
            approvers: one(),
            token_epoch: 8,
            ..Default::default()
        },
        "32003a004008",
    );
    let enrolment =
        Some(record::Enrolment { creator: one().pop(), approvers: one(), ..Default::default() });
    check(&record::Principal { enrolment, ..Default::default() }, "5a040a001200");
    check(
        &record::ApprovalRequest {
            consents: one(),
            needs_second_person: true,
            ..Default::default()
        },
        "22002801",
    );
    check(
        &record::IssuingCa { enrolment: "e".into(), token_epoch: 8, ..Default::default() },
        "3a01654008",
    );
    let action = Some(enable_ca_action(seal::EnableIssuingCa {
        enrolment: "e".into(),
        ..Default::default()
    }));
    check(&seal::Approval { action, ..Default::default() }, "9a0803220165");
}

#[test]
fn golden_records_of_replaced_credentials() {
    let replacement =
        Some(record::Replacement { replaced_ms: 1, rights_version: 2, ..Default::default() });
    check(&record::EnrolmentTerms { replacement, ..Default::default() }, "4a0408011002");
    check(&record::Principal { replaced_ms: 3, ..Default::default() }, "6003");
    check(&record::CertificateFamily { replaced_ms: 4, ..Default::default() }, "1004");
    check(&record::Circumstances { replaced_ms: 5, ..Default::default() }, "3005");
    let of_person =
        record::Replacement { mark_changed_ms: 3, settings_version: 4, ..Default::default() };
    check(&of_person, "18032004");
}

#[test]
fn golden_records_of_approved_certificates() {
    let family =
        record::CertificateFamily { is_approved: true, has_no_rights: true, ..Default::default() };
    check(&family, "20012801");
    check(&record::CertificateEntry { idempotency_key: vec![7], ..Default::default() }, "5a0107");
    check(&record::Removals { last_ms: 4, ..Default::default() }, "2004");
}

#[test]
fn golden_approvals_of_certificates() {
    let node = CertificateHolder::Node { hosts: vec!["h".into()], region: Some("eu".into()) };
    let principal = CertificateHolder::Principal {
        account: None,
        roles: vec!["r".into()],
        marked: true,
        is_approver: false,
    };
    for (holder, holder_json, digest) in [
        (
            node,
            r#"{"node":{"hosts":["h"],"region":"eu"}}"#,
            "ff0a04a07467c4d7bb24a949a740149e18b5f3838c9e39ab793ed430d388b428",
        ),
        (
            principal,
            r#"{"principal":{"account":null,"roles":["r"],"marked":true,"is_approver":false}}"#,
            "2ed1cbe81173c65db8358a31b1dc8799bfbe9348b9e54ea0032f6ca643515047",
        ),
        (
            CertificateHolder::WithoutRights,
            r#""without_rights""#,
            "8adba0143338de92d6e0c3dd4669f240b55df058734fc05e8a3244f53e470500",
        ),
    ] {
        let change = IdentityChange::IssueCertificate(CertificateChange {
            holder,
            name: "n".into(),
            key_sha256: "ab".into(),
            not_after_ms: 1_000,
        });
        let rest = r#""name":"n","key_sha256":"ab","not_after_ms":1000"#;
        let json = format!(r#"{{"issue_certificate":{{"holder":{holder_json},{rest}}}}}"#);
        assert_eq!(serde_json::to_string(&change).unwrap(), json);
        assert_eq!(serde_json::from_str::<IdentityChange>(&json).unwrap(), change);
        let approval = seal::Approval { action: Some(change.to_action()), ..Default::default() };
        check(&approval, &format!("e208250a20{digest}10e807"));
    }
}
