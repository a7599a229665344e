//! An in-memory service: an initialized domain, an open node and a store. Tests send requests with
//! [`Service::call`] and inspect the reply and the audit entry.

pub(crate) mod approvals;
pub(crate) mod certificates;
pub(crate) mod replay;
pub(crate) mod spy;

use std::collections::BTreeMap;

use conclave_crypto::{HpkePrivateKey, SeededEntropy};
use conclave_kms::params::{PrincipalName, RequestId, Roles};
use conclave_kms::{
    Cache, Caller, DomainInfo, Plan, Refusal, Request, RequestContext, Response,
    decide_with_devices, encode_principal, replay,
};
use conclave_proto::{Feature, audit, record, v1};
use conclave_seal::{
    DomainInitInput, Keyring, OperatorShareText, OperatorSplit, RecoveryKind, init_domain,
};
use conclave_store::{Kind, MemoryStore, Outcome, RecordId, View, Write, feature_level};
use conclave_test_devices::Devices;
use prost::Message;

pub(crate) const NOW_MS: u64 = 1_700_000_000_000;
pub(crate) const ACCOUNT: &str = "000000000001";

const DEFAULT_KEY_STATEMENT: &str = "key-policy#Enable IAM User Permissions";

/// A principal for every role. Tests also use `nobody`, a name without a record.
pub(crate) const PRINCIPALS: [(&str, &str); 5] = [
    ("olga", "operator"),
    ("ada", "key-administrator"),
    ("ivy", "key-importer"),
    ("uma", "key-user"),
    ("aud", "auditor"),
];

pub(crate) struct Service {
    pub(crate) store: MemoryStore,
    pub(crate) keyring: Keyring,
    pub(crate) operator_shares: Vec<OperatorShareText>,
    pub(crate) cache: Cache,
    pub(crate) devices: Devices,
    pub(crate) entropy: SeededEntropy,
    pub(crate) domain: DomainInfo,
    pub(crate) now_ms: u64,
    pub(crate) keys_max: u32,
    pub(crate) requests: u64,
}

/// The reply and the audit entry of a call.
pub(crate) struct CallResult {
    pub(crate) reply: Result<Response, Refusal>,
    pub(crate) entry: audit::Entry,
}

impl Service {
    /// A service at the newest feature level, like every new domain. It lacks the deletion
    /// protection, so tests can use a key and then delete the key.
    pub(crate) fn new() -> Self {
        Self::at_level(Feature::LEVEL_MAX)
    }

    /// Like [`Self::new`], for searches and for the tests of gates and of old data.
    pub(crate) fn at_level(level: u32) -> Self {
        Self::of_domain_at_level("eu", 1, level).without_deletion_protection()
    }

    /// The highest level that lacks `feature`.
    pub(crate) fn before(feature: Feature) -> Self {
        Self::at_level(feature.level() - 1)
    }

    /// Finalizes an upgrade. The store would ignore a level that is not higher.
    #[track_caller]
    pub(crate) fn raise_to(&mut self, level: u32) {
        assert!(level > self.store.feature_level(), "the domain has level {level} already");
        self.store.write(vec![feature_level::raise_to(level)]);
    }

    pub(crate) fn without_deletion_protection(self) -> Self {
        let mut service = self;
        let (mode, id) = ("strict".to_owned(), RecordId::singleton(Kind::AccessSettings));
        let stored =
            record::AccessSettings { mode, approval_lifetime_seconds: 1, ..Default::default() };
        let blob =
            service.keyring.encrypt_record(&id, &stored.encode_to_vec(), &mut service.entropy);
        service.store.write(vec![Write::put(id, blob)]);
        service
    }

    pub(crate) fn with_default_settings() -> Self {
        Self::of_domain("eu", 1)
    }

    /// The `seed` determines the domain id.
    pub(crate) fn of_domain(name: &str, seed: u64) -> Self {
        Self::of_domain_at_level(name, seed, Feature::LEVEL_MAX)
    }

    pub(crate) fn of_domain_at_level(name: &str, seed: u64, level: u32) -> Self {
        let mut entropy = SeededEntropy::from_number(seed);
        let enrolment = HpkePrivateKey::generate(&mut entropy).public().as_bytes().to_vec();
        let input = DomainInitInput {
            domain_name: name.to_owned(),
            account: ACCOUNT.to_owned(),
            cluster: "test".to_owned(),
            members: vec![(
                record::Member {
                    raft_id: 1,
                    name: "node-1".to_owned(),
                    enrolment_key: enrolment,
                    ..Default::default()
                },
                conclave_seal::SealKind::Operator,
            )],
            split: OperatorSplit::new(2, 3).unwrap(),
            recovery: RecoveryKind::at_level(level),
            now_ms: NOW_MS,
            creator: "olga".to_owned(),
        };
        let mut domain_init = init_domain(&input, &mut entropy).unwrap();
        domain_init.writes.extend(feature_level::initial_write([level]));
        let mut store = MemoryStore::new(domain_init.keyring.domain().0);
        store.write(domain_init.writes);
        let mut service = Self {
            store,
            keyring: domain_init.keyring,
            operator_shares: domain_init.operator_shares,
            cache: Cache::new(),
            devices: Devices::default(),
            entropy,
            domain: DomainInfo { name: name.to_owned(), account: ACCOUNT.to_owned() },
            now_ms: NOW_MS,
            keys_max: 1_000_000,
            requests: 0,
        };
        for (name, role) in &PRINCIPALS[1..] {
            service.set_principal(name, role);
        }
        service
    }

    /// Writes a principal directly to the store.
    pub(crate) fn set_principal(&mut self, name: &str, role: &str) {
        let id = self.keyring.name_id(Kind::Principal, ACCOUNT, name);
        let roles = Roles::parse(&[role.to_owned()]).unwrap();
        let encoded = encode_principal(&PrincipalName::parse(name).unwrap(), &roles, NOW_MS);
        let blob = self.keyring.encrypt_record(&id, &encoded, &mut self.entropy);
        self.store.write(vec![Write::put(id, blob)]);
    }

    pub(crate) fn caller(&mut self, principal: &str) -> Caller {
        self.requests += 1;
        caller(principal, &format!("request-{}", self.requests))
    }

    pub(crate) fn decide(&mut self, caller: &Caller, request: &Request) -> Plan {
        let store = self.store.clone();
        self.decide_over(&store, caller, request)
    }

    pub(crate) fn decide_over(
        &mut self,
        view: &dyn View,
        caller: &Caller,
        request: &Request,
    ) -> Plan {
        let devices = self.devices.clone();
        let ask = &mut |question| devices.answer(question);
        decide_with_devices(&mut self.ctx(view, caller), request, ask).unwrap()
    }

    pub(crate) fn ctx<'a>(
        &'a mut self,
        view: &'a dyn View,
        caller: &'a Caller,
    ) -> RequestContext<'a> {
        RequestContext {
            view,
            keyring: &self.keyring,
            cache: &self.cache,
            entropy: &mut self.entropy,
            now_ms: self.now_ms,
            node: "node-1",
            region: "eu-west",
            member_region: None,
            domain: &self.domain,
            keys_max: self.keys_max,
            caller,
        }
    }

    /// Acts like the server: decides, commits, and replays if the request was already applied.
    pub(crate) fn call_as(&mut self, caller: &Caller, request: &Request) -> CallResult {
        let plan = self.decide(caller, request);
        self.commit(caller, request, plan)
    }

    pub(crate) fn commit(&mut self, caller: &Caller, request: &Request, plan: Plan) -> CallResult {
        let entry = self.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
        self::replay::assert_replays(&self.store, &plan.body);
        let reply = match self.store.commit(plan.body, self.now_ms) {
            Outcome::Committed(_) => {
                let step = self.store.chain_entries().last().unwrap().entry.clone().unwrap();
                assert_eq!(self.keyring.decrypt_entry(&step).unwrap().entry, entry);
                plan.reply
            }
            Outcome::AlreadyApplied { response, .. } => {
                let store = self.store.clone();
                let repeated = plan.reply.as_ref().err();
                replay(&self.ctx(&store, caller), request, &response, repeated).unwrap()
            }
            other => panic!("neither committed nor known: {other:?}"),
        };
        CallResult { reply, entry }
    }

    pub(crate) fn call(
        &mut self,
        principal: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> CallResult {
        let caller = self.caller(principal);
        self.call_as(&caller, &request.try_into().unwrap())
    }

    /// The records of scheduled actions, earliest first.
    pub(crate) fn due(&self) -> Vec<RecordId> {
        self.store.list(Kind::ScheduledAction, None, 100)
    }

    /// Runs all actions due at `passed_ms`, in the scheduler's order.
    pub(crate) fn run_due_actions(&mut self, passed_ms: u64) -> Vec<CallResult> {
        let caller = self.caller("node/node-1");
        let mut result = Vec::new();
        while let Some(first) = self.due().into_iter().next() {
            let store = self.store.clone();
            let mut ctx = self.ctx(&store, &caller);
            let Some(request) = Request::scheduled(&mut ctx, first, passed_ms).unwrap() else {
                break;
            };
            result.push(self.call_as(&caller, &request));
        }
        result
    }

    /// Creates a key and returns the id.
    pub(crate) fn key(&mut self, alias: &str) -> String {
        let request = v1::CreateKeyRequest { alias: alias.to_owned(), ..Default::default() };
        created(self.call("ada", request)).key_id
    }

    /// Resolves an alias to a key id.
    pub(crate) fn id_of(&mut self, alias: &str) -> String {
        let request = v1::DescribeKeyRequest { key_id: alias.to_owned(), ..Default::default() };
        let result = self.call("aud", request).reply.unwrap();
        v1::DescribeKeyResponse::try_from(result).unwrap().key_metadata.unwrap().key_id
    }

    pub(crate) fn encrypt(&mut self, key: &str, plaintext: &[u8]) -> Vec<u8> {
        let result = self.call("uma", encrypt(key, plaintext));
        v1::EncryptResponse::try_from(result.reply.unwrap()).unwrap().ciphertext_blob
    }
}

impl CallResult {
    /// Summarizes the reply and the audit entry in a line, without key ids and without the
    /// default key policy.
    pub(crate) fn line(&self) -> String {
        let result = match &self.reply {
            Ok(Response::CreateKey(output)) => metadata_line(&output.key_metadata),
            Ok(Response::DescribeKey(found)) => metadata_line(&found.key_metadata),
            Ok(Response::EnableKey(changed)) => change_line(&changed.key),
            Ok(Response::DisableKey(changed)) => change_line(&changed.key),
            Ok(Response::ScheduleKeyDeletion(changed)) => change_line(&changed.key),
            Ok(Response::CancelKeyDeletion(changed)) => change_line(&changed.key),
            Ok(Response::RotateKeyOnDemand(changed)) => change_line(&changed.key),
            Ok(Response::Decrypt(decrypted)) => {
                format!("plaintext {:?}", String::from_utf8_lossy(&decrypted.plaintext))
            }
            Ok(Response::CreatePrincipal(output)) => {
                format!("principal {}", output.principal.as_ref().unwrap().name)
            }
            Ok(_) => "ok".to_owned(),
            Err(refusal) => refusal.name().to_owned(),
        };
        let outcome = audit::Outcome::try_from(self.entry.outcome).unwrap();
        let reasons = self.entry.decided_by.iter().filter(|it| *it != DEFAULT_KEY_STATEMENT);
        let reasons: Vec<_> = reasons.map(|it| it.trim_end_matches("/built-in#1")).collect();
        format!("{result} | {} {outcome:?} {}", self.entry.action, reasons.join(","))
    }
}

fn metadata_line(key: &Option<v1::KeyMetadata>) -> String {
    let key = key.as_ref().unwrap();
    format!("key {} v{} {}", key.key_state, key.versions, key.aliases.join(","))
}

pub(crate) fn change_line(key: &Option<v1::KeyChange>) -> String {
    let key = key.as_ref().unwrap();
    format!("key {} v{}", key.key_state, key.versions)
}

pub(crate) fn caller(principal: &str, request_id: &str) -> Caller {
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
        request_id: RequestId::parse(request_id).unwrap(),
        retry_of: None,
    }
}

pub(crate) fn created(result: CallResult) -> v1::KeyMetadata {
    v1::CreateKeyResponse::try_from(result.reply.unwrap()).unwrap().key_metadata.unwrap()
}

pub(crate) fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

pub(crate) fn encrypt(key: &str, plaintext: &[u8]) -> v1::EncryptRequest {
    v1::EncryptRequest {
        key_id: key.to_owned(),
        plaintext: plaintext.to_vec(),
        ..Default::default()
    }
}

pub(crate) fn decrypt(ciphertext: &[u8]) -> v1::DecryptRequest {
    v1::DecryptRequest { ciphertext_blob: ciphertext.to_vec(), ..Default::default() }
}

pub(crate) fn create_alias(alias: &str, key: &str) -> v1::CreateAliasRequest {
    v1::CreateAliasRequest { alias_name: alias.to_owned(), target_key_id: key.to_owned() }
}

pub(crate) fn update_alias(alias: &str, key: &str) -> v1::UpdateAliasRequest {
    v1::UpdateAliasRequest { alias_name: alias.to_owned(), target_key_id: key.to_owned() }
}

pub(crate) fn tags(pairs: &[(&str, &str)]) -> Vec<v1::Tag> {
    let tag = |(key, value): &(&str, &str)| v1::Tag {
        tag_key: (*key).to_owned(),
        tag_value: (*value).to_owned(),
    };
    pairs.iter().map(tag).collect()
}
