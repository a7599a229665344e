//! The test fixture: a domain initialized from a seed, and nodes with enrolment keys.

use conclave_crypto::Key;
use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::hpke::HpkePrivateKey;
use conclave_proto::record;
use conclave_seal::members::Recipient;
use conclave_seal::node::StoreShareError;
use conclave_seal::{
    DealingInputs, DomainId, DomainInit, DomainInitInput, HolderSecrets, NodeSeal,
    OperatorKeyRecord, OperatorSplit, Plan, RaftId, RecoveryKind, SealEffect, SealKind,
    ShareEpochs, StoredShare, WrappedShare, delivery, init_domain,
};
use conclave_store::{FEATURE_LEVEL, Kind, MemoryStore, RecordId, View, feature_level};
use prost::Message;

/// The id of the domain initialized from [`SEED`].
pub(crate) const DOMAIN: DomainId =
    DomainId(0x9fe7_41d3_6fcd_b186_f608_c9b0_d221_8f15_u128.to_be_bytes());
pub(crate) const SEED: u64 = 1;
pub(crate) const ACCOUNT: &str = "000000000042";

pub(crate) fn entropy() -> SeededEntropy {
    SeededEntropy::from_number(77)
}

pub(crate) fn enrolment(raft_id: u64) -> HpkePrivateKey {
    HpkePrivateKey::generate(&mut SeededEntropy::from_number(1_000_000 + raft_id))
}

pub(crate) fn name(raft_id: u64) -> String {
    format!("node-{raft_id}")
}

pub(crate) fn member(raft_id: u64) -> record::Member {
    record::Member {
        raft_id,
        name: name(raft_id),
        peer: format!("node-{raft_id}:7401"),
        api: format!("node-{raft_id}:7400"),
        region: "eu".to_owned(),
        zone: "a".to_owned(),
        enrolment_key: enrolment(raft_id).public().as_bytes().to_vec(),
        ..Default::default()
    }
}

pub(crate) fn recipients(ids: impl IntoIterator<Item = u64>) -> Vec<Recipient> {
    let members: Vec<_> = ids.into_iter().map(member).collect();
    conclave_seal::members::recipients(&members).unwrap()
}

/// Stores a delivered share with the operator seal.
pub(crate) fn store(
    node: &mut NodeSeal,
    share: (&str, HolderSecrets),
    plan: Plan,
) -> Result<Vec<SealEffect>, StoreShareError> {
    store_at(node, share, plan, 0)
}

/// Like [`store`], on a node that has applied the log up to `log_index`.
pub(crate) fn store_at(
    node: &mut NodeSeal,
    (name, own): (&str, HolderSecrets),
    plan: Plan,
    log_index: u64,
) -> Result<Vec<SealEffect>, StoreShareError> {
    let (number, entropy) = (plan.dealing.number, &mut SeededEntropy::from_number(6));
    let wrapped = WrappedShare::wrap_for_operators(
        &plan.operator,
        DOMAIN,
        number,
        (name, &own.share),
        entropy,
    )
    .unwrap();
    let me = plan.dealing.holders.iter().find(|holder| holder.x == own.share.x).unwrap().raft_id;
    let disk_key = Key::generate(entropy);
    let mut stored = StoredShare::new((wrapped, &own), plan, me, &disk_key, entropy);
    stored.log_index = log_index;
    node.store_share(stored, own)
}

pub(crate) fn public<T>(store: &MemoryStore, kind: Kind, parse: impl Fn(&[u8]) -> T) -> T {
    parse(&store.blob(&RecordId::singleton(kind)).unwrap().unwrap())
}

/// Reads the input records of a dealing.
pub(crate) fn dealing_inputs(store: &MemoryStore) -> DealingInputs {
    DealingInputs {
        epochs: public(store, Kind::ShareEpoch, |blob| ShareEpochs::parse(blob).unwrap()),
        domain_keys: public(store, Kind::DomainKeys, |blob| Message::decode(blob).unwrap()),
        operator: public(store, Kind::OperatorKey, |blob| OperatorKeyRecord::parse(blob).unwrap()),
    }
}

pub(crate) fn input(initial_members: u64, k: u32, m: u32) -> DomainInitInput {
    DomainInitInput {
        domain_name: "eu-1".to_owned(),
        account: ACCOUNT.to_owned(),
        cluster: "example.org".to_owned(),
        members: (1..=initial_members).map(|id| (member(id), SealKind::Operator)).collect(),
        split: OperatorSplit::new(k, m).unwrap(),
        recovery: RecoveryKind::at_level(FEATURE_LEVEL),
        now_ms: 1_000,
        creator: "alice".to_owned(),
    }
}

/// A domain with the init txn applied.
pub(crate) struct TestDomain {
    pub(crate) init: DomainInit,
    pub(crate) store: MemoryStore,
}

impl TestDomain {
    pub(crate) fn new(initial_members: u64, k: u32, m: u32) -> Self {
        Self::at_level(FEATURE_LEVEL, initial_members, k, m)
    }

    /// For the tests of gates and of old data.
    pub(crate) fn at_level(level: u32, initial_members: u64, k: u32, m: u32) -> Self {
        let recovery = RecoveryKind::at_level(level);
        let input = DomainInitInput { recovery, ..input(initial_members, k, m) };
        let mut init = init_domain(&input, &mut SeededEntropy::from_number(SEED)).unwrap();
        init.writes.extend(feature_level::initial_write([level]));
        assert_eq!(init.keyring.domain(), DOMAIN);
        let mut store = MemoryStore::new(DOMAIN.0);
        store.write(init.writes.clone());
        Self { init, store }
    }

    pub(crate) fn operator_record(&self) -> OperatorKeyRecord {
        dealing_inputs(&self.store).operator
    }

    pub(crate) fn epochs(&self) -> ShareEpochs {
        dealing_inputs(&self.store).epochs
    }

    /// A sealed node with a share on disk and the init txn applied.
    pub(crate) fn node(&self, raft_id: u64) -> NodeSeal {
        let delivery = self.init.deliveries.iter().find(|d| d.to == RaftId(raft_id)).unwrap();
        let request = delivery.to_request(&self.init.plan());
        let (share, plan) =
            delivery::decrypt_store_request(&request, &enrolment(raft_id), DOMAIN, RaftId(raft_id))
                .unwrap();
        let mut node = NodeSeal::new(DOMAIN, RaftId(raft_id), name(raft_id), []);
        let effects = store(&mut node, (&name(raft_id), share), plan).unwrap();
        let [SealEffect::PersistShare { bytes, .. }, ..] = effects.as_slice() else {
            panic!("{effects:?}")
        };
        let stored = StoredShare::parse(bytes).unwrap();
        let mut node = NodeSeal::new(DOMAIN, RaftId(raft_id), name(raft_id), [stored]);
        node.on_operator_key_changed(self.operator_record());
        node.on_epochs_changed(self.epochs());
        node
    }

    pub(crate) fn share_text(&self, operator: usize) -> &str {
        self.init.operator_shares[operator].expose()
    }
}
