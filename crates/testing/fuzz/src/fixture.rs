//! The fixture of all targets: a deterministically initialized domain at the newest feature level,
//! with a keyring and a few records.

use std::sync::LazyLock;

use conclave_crypto::{HpkePrivateKey, SeededEntropy};
use conclave_kms::params::{PrincipalName, RequestId, Roles};
use conclave_kms::{Caller, DomainInfo, encode_principal};
use conclave_proto::{audit, record};
use conclave_seal::{
    DomainId, DomainInit, DomainInitInput, OperatorSplit, RaftId, RecoveryKind, SealKind,
    init_domain,
};
use conclave_store::{FEATURE_LEVEL, Kind, MemoryStore, Write, feature_level};

/// The domain id that results from [`entropy`].
pub(crate) const DOMAIN: DomainId =
    DomainId(0x9fe7_41d3_6fcd_b186_f608_c9b0_d221_8f15_u128.to_be_bytes());
pub(crate) const ME: RaftId = RaftId(1);
pub(crate) const NOW_MS: u64 = 1_700_000_000_000;
pub(crate) const ACCOUNT: &str = "000000000001";

pub(crate) struct Fixture {
    pub(crate) init: DomainInit,
    pub(crate) store: MemoryStore,
    pub(crate) domain: DomainInfo,
}

pub(crate) static FIXTURE: LazyLock<Fixture> = LazyLock::new(|| {
    let members = (1..=3).map(|raft_id| record::Member {
        raft_id,
        name: format!("n{raft_id}"),
        peer: format!("n{raft_id}.example.test:7401"),
        api: format!("n{raft_id}.example.test:7400"),
        region: "eu".to_owned(),
        zone: "a".to_owned(),
        enrolment_key: enrolment(raft_id).public().as_bytes().to_vec(),
        ..Default::default()
    });
    let input = DomainInitInput {
        domain_name: "eu".to_owned(),
        account: ACCOUNT.to_owned(),
        cluster: "test".to_owned(),
        members: members.map(|member| (member, SealKind::Operator)).collect(),
        split: OperatorSplit::new(2, 3).expect("2 of 3 is a split"),
        recovery: RecoveryKind::at_level(FEATURE_LEVEL),
        now_ms: NOW_MS,
        creator: "olga".to_owned(),
    };
    let init = init_domain(&input, &mut entropy()).expect("the input describes a domain");
    assert_eq!(init.keyring.domain(), DOMAIN);
    let mut store = MemoryStore::new(DOMAIN.0);
    store.write(init.writes.clone());
    store.write(vec![feature_level::raise_to(FEATURE_LEVEL)]);
    for (name, role) in [("ada", "key-administrator"), ("uma", "key-user")] {
        let id = init.keyring.name_id(Kind::Principal, ACCOUNT, name);
        let roles = Roles::parse(&[role.to_owned()]).expect("a role");
        let name = PrincipalName::parse(name).expect("a name");
        let encoded = encode_principal(&name, &roles, NOW_MS);
        let blob = init.keyring.encrypt_record(&id, &encoded, &mut entropy());
        store.write(vec![Write::put(id, blob)]);
    }
    let domain = DomainInfo { name: "eu".to_owned(), account: ACCOUNT.to_owned() };
    Fixture { init, store, domain }
});

pub(crate) fn entropy() -> SeededEntropy {
    SeededEntropy::from_number(1)
}

pub(crate) fn enrolment(raft_id: u64) -> HpkePrivateKey {
    HpkePrivateKey::generate(&mut SeededEntropy::from_number(100 + raft_id))
}

pub(crate) fn caller(principal: &str) -> Caller {
    Caller {
        principal: principal.to_owned(),
        certificate_serial: "0a".to_owned(),
        certificate: None,
        access_key_id: None,
        session: None,
        source_address: "192.0.2.1:4711".to_owned(),
        proxy_address: None,
        user_agent: None,
        reason: None,
        request_id: RequestId::parse("request-1").expect("a request id"),
        retry_of: None,
    }
}

/// A typical audit entry.
pub(crate) fn audit_entry() -> audit::Entry {
    let pair = |name: &str| audit::Pair { name: name.to_owned(), value: "value".to_owned() };
    audit::Entry {
        time_ms: NOW_MS,
        request_id: "request-1".to_owned(),
        principal: "uma".to_owned(),
        certificate_serial: "0a".to_owned(),
        source_address: "192.0.2.1:4711".to_owned(),
        node: "n1".to_owned(),
        region: "eu".to_owned(),
        action: "Encrypt".to_owned(),
        resources: vec!["arn:aws:kms:eu:000000000001:key/x".to_owned()],
        parameters: vec![pair("a"), pair("b")],
        encryption_context: vec![pair("purpose")],
        outcome: audit::Outcome::Success.into(),
        decided_by: vec!["key-user".to_owned()],
        roles: vec!["key-user".to_owned()],
        checks: vec![audit::AccessCheck {
            action: "kms:Encrypt".to_owned(),
            values: vec![audit::ConditionValue {
                key: "k".to_owned(),
                values: vec!["v".to_owned()],
            }],
            ..Default::default()
        }],
        approval: Some(audit::Approval {
            statement: vec![1],
            signatures: vec![Default::default()],
        }),
        temporary_roles: vec![pair("key-user")],
        ..Default::default()
    }
}
