//! One domain of the model: a store, a keyring, and the calls that a server would make.

#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

use std::rc::Rc;
use std::sync::Arc;

use conclave_crypto::{HpkePrivateKey, SeededEntropy};
use conclave_pki::domain::DomainId;
use conclave_proto::{audit, record, seal};
use conclave_seal::membership::Placement;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{
    DomainInitInput, Keyring, OperatorSplit, RecoveryKind, SealKind, approval, init_domain,
};
use conclave_store::{Kind, MemoryStore, Outcome, RecordId, View, Write, feature_level};
use prost::Message;

use crate::engine::cache::Cache;
use crate::engine::context::{Caller, RequestContext};
use crate::engine::decide::{Decision, decide};
use crate::engine::link_question::LinkQuestion;
use crate::engine::reads::Reads;
use crate::engine::request::Request;
use crate::model::access::Settings;
use crate::model::principal::{PrincipalName, Roles};
use crate::model::records::encode_principal;
use crate::model::replication::{Link, LinkPeer};
use crate::operations::links::{own_greeting, receive_greeting};
use crate::operations::prelude::*;

const ACCOUNT: &str = "000000000001";
pub(super) const START_MS: u64 = 1_700_000_000_000;
/// The names of the domains, with their regions.
pub(super) const PLACES: [(&str, &str); 3] = [("eu", "fra"), ("ie", "dub"), ("us", "iad")];

#[derive(Clone)]
pub(super) struct Domain {
    pub(super) info: DomainInfo,
    pub(super) store: MemoryStore,
    pub(super) now_ms: u64,
    pub(super) recovery_ms: u64,
    region: &'static str,
    fixed: Rc<(Keyring, OperatorShare, Cache)>,
    /// Seeds the entropy of each call. A restore does not turn the number back.
    calls: u64,
}

/// A committed request.
pub(super) struct Committed {
    pub(super) reply: Result<Response, Refusal>,
    pub(super) entry: audit::Entry,
    pub(super) guarded: Vec<RecordId>,
}

impl Domain {
    /// The three domains with active links. The rule `eu` keeps keys with that tag out of `us`.
    pub(super) fn linked_three(level: u32) -> [Self; 3] {
        let mut domains = [0, 1, 2].map(|number| Self::new(number, level));
        for own in 0..3 {
            for other in [(own + 1) % 3, (own + 2) % 3] {
                let other = domains[other].clone();
                let request = domains[own].add_link(&other);
                domains[own].call(request).reply.unwrap();
            }
            if own < 2 {
                let request = domains[own].add_rule("eu");
                domains[own].call(request).reply.unwrap();
            }
        }
        for (own, other) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let mut other = domains[other].clone();
            domains[own].hear_greeting(&mut other);
        }
        domains
    }

    fn new(number: usize, level: u32) -> Self {
        let (name, region) = PLACES[number];
        let mut entropy = SeededEntropy::from_number(number as u64);
        let enrolment_key = HpkePrivateKey::generate(&mut entropy).public().as_bytes().to_vec();
        let member =
            record::Member { raft_id: 1, name: "n1".into(), enrolment_key, ..Default::default() };
        let input = DomainInitInput {
            domain_name: name.to_owned(),
            account: ACCOUNT.to_owned(),
            cluster: "test".to_owned(),
            members: vec![(member, SealKind::Operator)],
            split: OperatorSplit::new(1, 1).unwrap(),
            // No step uses this key. A hybrid one would change all ids, and so the rare histories.
            recovery: RecoveryKind::X25519,
            now_ms: START_MS,
            creator: "first".to_owned(),
        };
        let init = init_domain(&input, &mut entropy).unwrap();
        let mut store = MemoryStore::new(init.keyring.domain().0);
        store.write(init.writes);

        let roles = ["operator", "key-administrator", "key-user"].map(str::to_owned);
        let (admin, roles) =
            (PrincipalName::parse("admin").unwrap(), Roles::parse(&roles).unwrap());
        let settings = record::AccessSettings {
            deletion_protection_days: 0,
            ..Settings::default().to_stored()
        };
        let mut put = |id: RecordId, plaintext: &[u8]| {
            Write::put(id, init.keyring.encrypt_record(&id, plaintext, &mut entropy))
        };
        let placement = record::Placement { regions: vec![region.into()], ..Default::default() };
        store.write(vec![
            feature_level::raise_to(level),
            Placement::parse(&placement).unwrap().to_write(),
            put(RecordId::singleton(Kind::AccessSettings), &settings.encode_to_vec()),
            put(
                init.keyring.name_id(Kind::Principal, ACCOUNT, "admin"),
                &encode_principal(&admin, &roles, START_MS),
            ),
        ]);
        let share = OperatorShare::from_text(init.operator_shares[0].expose()).unwrap();
        Self {
            info: DomainInfo { name: name.to_owned(), account: ACCOUNT.to_owned() },
            store,
            now_ms: START_MS,
            recovery_ms: 0,
            region,
            fixed: Rc::new((init.keyring, share, Cache::new())),
            calls: (number as u64 + 1) << 56,
        }
    }

    /// Gives this history its own key ids, copy ids and material.
    pub(super) fn reseed(&mut self, seed: u64) {
        self.calls += seed << 20;
        self.fixed.2.clear();
    }

    pub(super) fn id(&self) -> DomainId {
        self.fixed.0.domain()
    }

    pub(super) fn as_peer(&self) -> LinkPeer {
        let name = self.info.name.clone();
        LinkPeer { name, ids: vec![self.id()], recovery_ms: self.recovery_ms }
    }

    pub(super) fn with_context<T>(&mut self, work: impl FnOnce(&mut RequestContext<'_>) -> T) -> T {
        self.calls += 1;
        let request_id = crate::params::RequestId::parse(&format!("request-{}", self.calls));
        let (principal, request_id) = ("admin".to_owned(), request_id.unwrap());
        work(&mut RequestContext {
            view: &self.store,
            keyring: &self.fixed.0,
            cache: &self.fixed.2,
            entropy: &mut SeededEntropy::from_number(self.calls),
            now_ms: self.now_ms,
            node: "n1",
            region: self.region,
            member_region: None,
            domain: &self.info,
            keys_max: 10,
            caller: &Caller { principal, request_id, ..Caller::node("n1") },
        })
    }

    /// Decides and commits a request, unless another domain must answer first.
    pub(super) fn try_commit(&mut self, request: &Request) -> Result<Committed, Box<LinkQuestion>> {
        let plan = match self.with_context(|ctx| decide(ctx, request)).unwrap() {
            Decision::Plan(plan) => plan,
            Decision::AskLink(question) => return Err(question),
            Decision::Compute(_) | Decision::AskStore(_) | Decision::Continue => {
                panic!("no such request is slow")
            }
        };
        let entry = self.fixed.0.decrypt_entry(&plan.body.audit).unwrap().entry;
        let guarded = plan.body.guards.keys().copied().collect();
        let outcome = self.store.commit(plan.body, self.now_ms);
        assert!(matches!(outcome, Outcome::Committed(_)), "{outcome:?}");
        Ok(Committed { reply: plan.reply, entry, guarded })
    }

    pub(super) fn call(&mut self, request: impl TryInto<Request, Error = Refusal>) -> Committed {
        self.try_commit(&request.try_into().unwrap()).unwrap()
    }

    pub(super) fn hear_greeting(&mut self, other: &mut Self) {
        let greeting = other.with_context(|ctx| own_greeting(ctx, &self.info.name)).unwrap();
        let endpoints = vec![format!("https://{}:7400", other.info.name)];
        let greeting = conclave_proto::link::Greeting { endpoints, ..greeting };
        let heard = self.with_context(|ctx| receive_greeting(ctx, &other.as_peer(), &greeting));
        if let Ok(Some(request)) = heard.unwrap() {
            self.try_commit(&request).unwrap().reply.unwrap();
        }
    }

    /// Goes back to `backup`, as a restore does.
    pub(super) fn restore(&mut self, backup: &MemoryStore) {
        let record = RecordId::singleton(Kind::Members);
        let members = record::Members::decode(&*backup.blob(&record).unwrap().unwrap()).unwrap();
        let members = record::Members { theft_ms: self.now_ms, ..members };
        self.store = backup.clone();
        self.store.write(vec![Write::put(record, members.encode_to_vec())]);
        self.recovery_ms = self.now_ms;
    }

    pub(super) fn add_link(&self, other: &Self) -> v1::AddLinkRequest {
        let (name, regions) = (other.info.name.clone(), vec![other.region.to_owned()]);
        let domain_id = other.id().0.to_vec();
        let action = seal::AddLink { name: name.clone(), domain_id, regions: regions.clone() };
        v1::AddLinkRequest {
            endpoints: vec![format!("https://{name}:7400")],
            approvals: self.approve(&approval::Action::AddLink(action)),
            domain_id: other.id().to_string(),
            name,
            regions,
        }
    }

    pub(super) fn remove_link(&self, name: &str) -> v1::RemoveLinkRequest {
        let action = approval::Action::RemoveLink(seal::RemoveLink { name: name.to_owned() });
        v1::RemoveLinkRequest { name: name.to_owned(), approvals: self.approve(&action) }
    }

    /// A rule that pins the keys with the tag `name` to the regions of `eu` and `ie`.
    pub(super) fn add_rule(&self, name: &str) -> v1::PutResidencyRulesRequest {
        let mut residency = self.reads().residency().unwrap().to_record();
        residency.rules.retain(|rule| rule.name != name);
        residency.rules.push(record::ResidencyRule {
            name: name.to_owned(),
            regions: vec!["dub".to_owned(), "fra".to_owned()],
            tag_key: name.to_owned(),
            ..Default::default()
        });
        v1::PutResidencyRulesRequest { residency: Some(residency), approvals: Vec::new() }
    }

    pub(super) fn key(&self, id: KeyId) -> Option<Arc<KeyRecord>> {
        self.reads().key(id).unwrap()
    }

    pub(super) fn link(&self, name: &str) -> Link {
        self.reads().link(name).unwrap().unwrap()
    }

    pub(super) fn reads(&self) -> Reads<'_> {
        Reads::new(&self.store, &self.fixed.0, &self.fixed.2, ACCOUNT)
    }

    fn approve(&self, action: &approval::Action) -> Vec<seal::SignedApproval> {
        vec![approval::sign(action, &self.fixed.1, self.now_ms, 1000)]
    }
}
