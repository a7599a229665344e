//! One running history of a domain: its records, its keys, and the transactions of its server.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use conclave_crypto::{HpkePrivateKey, Key, SeededEntropy};
use conclave_kms::params::RequestId;
use conclave_kms::{Cache, Caller, DomainInfo, RequestContext};
use conclave_proto::audit::{Entry, Outcome, Pair};
use conclave_proto::record;
use conclave_proto::seal::SignedApproval;
use conclave_seal::dealing::{self, DealingParams, NewOperators};
use conclave_seal::members::recipients;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{
    DealingInputs, DomainId, EpochNumber, Keyring, OperatorKeyRecord, OperatorSplit, RaftId,
    RecoveryKind, Roster, SealKind, ShareEpochs, approval,
};
use conclave_store::{MemoryStore, SavedChange, TxnBody, View, Write, public};
use prost::Message;
use zeroize::Zeroizing;

use crate::erasure::SweepLedger;

pub(crate) const ACCOUNT: &str = "000000000001";

/// The clock and the randomness of one run, which no restore turns back.
pub(crate) struct Surroundings {
    pub(crate) now_ms: u64,
    pub(crate) entropy: SeededEntropy,
    pub(crate) requests: u64,
}

#[derive(Clone)]
pub(crate) struct Site {
    /// The position of the domain among the two.
    pub(crate) domain: usize,
    pub(crate) info: DomainInfo,
    pub(crate) region: &'static str,
    /// The position of its repository among those of the world.
    pub(crate) repository: usize,
    pub(crate) store: MemoryStore,
    pub(crate) keyring: Rc<Keyring>,
    pub(crate) root: Rc<Key>,
    /// One share is enough.
    pub(crate) share: Zeroizing<String>,
    /// The leader's buffer has every change after this log index.
    pub(crate) complete_after: u64,
    pub(crate) changes: Vec<Arc<SavedChange>>,
    /// The number of audit entries that have moved to the archive.
    pub(crate) trimmed: u64,
    pub(crate) swept: SweepLedger,
}

impl Site {
    pub(crate) fn applied(&self) -> u64 {
        self.store.applied().0
    }

    pub(crate) fn roster(&self) -> Roster {
        Roster::read(&self.store).unwrap().unwrap()
    }

    pub(crate) fn recovery_ms(&self) -> u64 {
        self.roster().last_recovery().time_ms
    }

    pub(crate) fn id(&self) -> DomainId {
        self.keyring.identity_key().keys().domain()
    }

    pub(crate) fn with_context<T>(
        &self,
        outside: &mut Surroundings,
        work: impl FnOnce(&mut RequestContext<'_>) -> T,
    ) -> T {
        outside.requests += 1;
        let request_id = RequestId::parse(&format!("request-{}", outside.requests)).unwrap();
        work(&mut RequestContext {
            view: &self.store,
            keyring: &self.keyring,
            cache: &Cache::new(),
            entropy: &mut outside.entropy,
            now_ms: outside.now_ms,
            node: "n1",
            region: self.region,
            member_region: None,
            domain: &self.info,
            keys_max: 8,
            caller: &Caller { principal: "admin".to_owned(), request_id, ..Caller::node("n1") },
        })
    }

    /// Returns whether the guards have held.
    pub(crate) fn commit(&mut self, body: TxnBody, now_ms: u64) -> bool {
        let outcome = self.store.commit(body, now_ms);
        self.changes.extend(self.store.take_changes().into_iter().map(Arc::new));
        matches!(outcome, conclave_store::Outcome::Committed(_))
    }

    /// Commits a transaction of the server itself.
    pub(crate) fn commit_event(
        &mut self,
        outside: &mut Surroundings,
        action: &str,
        parameters: &[(&str, String)],
        writes: Vec<Write>,
    ) {
        outside.now_ms += 10;
        let entry = self.entry(action, parameters, outside.now_ms);
        let audit = self.keyring.encrypt_entry(&entry, &mut outside.entropy);
        let body = TxnBody { writes, ..TxnBody::new(outside.now_ms, audit) };
        assert!(self.commit(body, outside.now_ms), "{action} has no guards");
    }

    pub(crate) fn entry(&self, action: &str, parameters: &[(&str, String)], now_ms: u64) -> Entry {
        let pair = |(name, value): &(&str, String)| Pair {
            name: (*name).to_owned(),
            value: value.clone(),
        };
        let mut parameters: Vec<_> = parameters.iter().map(pair).collect();
        parameters.sort_by(|a, b| a.name.cmp(&b.name));
        Entry {
            resources: vec!["n1".to_owned()],
            parameters,
            outcome: Outcome::Success.into(),
            ..Caller::node("n1").new_audit_entry(action, ("n1", self.region), now_ms)
        }
    }

    /// The writes for a new root key, which is this site's from now on. Call [`Self::reload`] after
    /// their commit.
    pub(crate) fn deal(&mut self, outside: &mut Surroundings, new_shares: bool) -> Vec<Write> {
        let domain_keys = public::read_bytes(&self.store, public::DOMAIN_KEYS.id).unwrap().unwrap();
        let inputs = DealingInputs {
            epochs: ShareEpochs::RECORD.read(&self.store).unwrap().unwrap(),
            domain_keys: record::DomainKeys::decode(&*domain_keys).unwrap(),
            operator: OperatorKeyRecord::RECORD.read(&self.store).unwrap().unwrap(),
        };
        let operators = new_shares.then(|| {
            let split = OperatorSplit::new(1, 1).unwrap();
            let domain = self.keyring.domain();
            let (operators, shares) = NewOperators::generate_next(
                &inputs.operator,
                domain,
                split,
                RecoveryKind::X25519,
                &mut outside.entropy,
            )
            .unwrap();
            self.share = Zeroizing::new(shares[0].expose().to_owned());
            operators
        });
        let members = recipients(&[new_member(&mut outside.entropy)]).unwrap();
        let number = EpochNumber(inputs.epochs.newest().number.0 + 1);
        let params =
            DealingParams { operators: operators.as_ref(), ..DealingParams::new(number, &members) };
        let dealt =
            dealing::prepare(&self.keyring, &inputs, &params, &mut outside.entropy).unwrap();
        self.root = Rc::new(dealt.root.duplicate());
        dealt.writes(&BTreeMap::from([(RaftId(1), SealKind::Operator)]), true).unwrap()
    }

    pub(crate) fn reload(&mut self) {
        self.keyring = Rc::new(Keyring::open(&self.root, &self.store).unwrap());
    }

    /// Does nothing once the domain has all the keys that it may have.
    pub(crate) fn rotate_domain_key(&mut self, outside: &mut Surroundings) {
        let change =
            self.keyring.rotate_domain_key(&self.store, outside.now_ms, &mut outside.entropy);
        if let Ok(change) = change {
            self.commit_event(outside, "RotateDomainKey", &[], change.writes);
            self.reload();
        }
    }

    pub(crate) fn approve(&self, action: &approval::Action, now_ms: u64) -> Vec<SignedApproval> {
        let share = OperatorShare::from_text(&self.share).unwrap();
        vec![approval::sign(action, &share, now_ms, 1_000)]
    }
}

pub(crate) fn new_member(entropy: &mut SeededEntropy) -> record::Member {
    let enrolment_key = HpkePrivateKey::generate(entropy).public().as_bytes().to_vec();
    record::Member { raft_id: 1, name: "n1".to_owned(), enrolment_key, ..Default::default() }
}
