//! A domain in memory, for tests of protocols without a cluster. The operations, policies, guards
//! and audit entries are real; Raft and the disk are left out.

#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_api::{ExecutedRequest, KeyService};
use conclave_crypto::{HpkePrivateKey, Secret, SeededEntropy};
use conclave_input::time::now_ms;
use conclave_kms::identity::{HiddenCause, MissingKey};
use conclave_kms::{
    AccessKeyId, Cache, Caller, DecideError, DomainInfo, Refusal, Request, RequestContext,
    Response, decide_with_devices, find_access_key, replay,
};
use conclave_proto::{audit, record, seal::SignedApproval, v1};
use conclave_seal::{DomainInitInput, Keyring, OperatorSplit, RecoveryKind, SealKind, init_domain};
use conclave_seal::{approval, operator_share::OperatorShare};
use conclave_store::{FEATURE_LEVEL, MemoryStore, Outcome, feature_level};
pub use conclave_test_devices::{Devices, PIN};
use conclave_transport::RemoteAddress;
use parking_lot::{Mutex, MutexGuard};

/// The name of the domain, and so the region of signatures.
pub const NAME: &str = "local";
/// The account in ARNs.
pub const ACCOUNT: &str = "000000000000";

/// An open domain at the newest feature level. Each built-in role has a principal of its name, and
/// the principal `admin` has all roles.
pub struct TestDomain {
    state: Mutex<DomainState>,
    /// The number of requests without valid credentials.
    pub unauthenticated: AtomicU64,
    /// The number of requests that the rate limit still admits.
    pub admissions_left: AtomicU64,
    /// The key stores.
    pub devices: Devices,
}

struct DomainState {
    store: MemoryStore,
    keyring: Keyring,
    shares: Vec<OperatorShare>,
    cache: Cache,
    devices: Devices,
    entropy: SeededEntropy,
    info: DomainInfo,
    entries: Vec<audit::Entry>,
    outage: Option<fn() -> RequestError>,
    /// `None`: the system's clock.
    time_ms: Option<u64>,
    stalled_request_id: Option<String>,
}

impl Default for TestDomain {
    fn default() -> Self {
        Self::at_level(FEATURE_LEVEL)
    }
}

impl TestDomain {
    /// A domain at any feature level, for searches and for the tests of gates.
    pub fn at_level(level: u32) -> Self {
        let state = DomainState::new(level);
        let domain = Self {
            devices: state.devices.clone(),
            state: Mutex::new(state),
            unauthenticated: 0.into(),
            admissions_left: u64::MAX.into(),
        };
        let roles = ["operator", "key-administrator", "key-importer", "key-user", "auditor"];
        domain.create_principal("admin", &roles);
        for role in &roles[1..] {
            domain.create_principal(role, &[role]);
        }
        domain
    }

    /// The feature level of the domain.
    pub fn feature_level(&self) -> u32 {
        self.lock().store.state().feature_level()
    }

    /// Executes a protocol message as `principal`, and returns the response message.
    pub fn call<R: TryFrom<Response>>(
        &self,
        principal: &str,
        message: impl TryInto<Request, Error = Refusal>,
    ) -> Result<R, RequestError> {
        conclave_api::codec::into_message(self.run(principal, &message.try_into()?)?)
    }

    /// Executes a checked request as `principal`, under a new request id.
    pub fn run(&self, principal: &str, request: &Request) -> Result<Response, RequestError> {
        let caller = Caller {
            principal: principal.to_owned(),
            certificate_serial: "0a".to_owned(),
            source_address: "127.0.0.1:4711".to_owned(),
            ..Caller::node("")
        };
        Ok(self.lock().execute(&caller, request)?.response)
    }

    /// Creates a principal with these roles.
    pub fn create_principal(&self, name: &str, roles: &[&str]) {
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        let request =
            v1::CreatePrincipalRequest { name: name.to_owned(), roles, ..Default::default() };
        let _: v1::CreatePrincipalResponse =
            self.call("operator", request).expect("a new name and known roles");
    }

    /// The approvals of enough operators.
    pub fn approve(&self, action: &approval::Action) -> Vec<SignedApproval> {
        // An approval must be newer than the last approved change.
        std::thread::sleep(Duration::from_millis(2));
        let sign = |share| approval::sign(action, share, now_ms(), 3_600_000);
        self.lock().shares[..2].iter().map(sign).collect()
    }

    /// The audit log, oldest entry first.
    pub fn entries(&self) -> Vec<audit::Entry> {
        self.lock().entries.clone()
    }

    /// The newest entry of the audit log.
    pub fn last_entry(&self) -> Option<audit::Entry> {
        self.lock().entries.last().cloned()
    }

    /// Runs `experiment`, and then undoes its changes of the records and of the audit log.
    pub fn with_rollback<T>(&self, experiment: impl FnOnce() -> T) -> T {
        let store = self.lock().store.clone();
        let entries = self.lock().entries.len();
        let result = experiment();
        let mut state = self.lock();
        state.store = store;
        state.entries.truncate(entries);
        result
    }

    /// Fails every request with this error, until the next call.
    pub fn set_outage(&self, error: Option<fn() -> RequestError>) {
        self.lock().outage = error;
    }

    /// Stops the clock of the decisions at this Unix time.
    pub fn set_time(&self, time_ms: u64) {
        self.lock().time_ms = Some(time_ms);
    }

    /// Leaves the request with this id unanswered for ever.
    pub fn stall(&self, request_id: &str) {
        self.lock().stalled_request_id = Some(request_id.to_owned());
    }

    fn lock(&self) -> MutexGuard<'_, DomainState> {
        self.state.lock()
    }
}

impl KeyService for TestDomain {
    type Turn = ();

    fn admit(&self, _: &str) -> Result<(), RequestError> {
        let spend = |left: u64| left.checked_sub(1);
        match self.admissions_left.try_update(Ordering::Relaxed, Ordering::Relaxed, spend) {
            Ok(_) => Ok(()),
            Err(_) => {
                Err(RequestError::named(ErrorKind::ResourceExhausted, "ThrottlingException", ""))
            }
        }
    }

    async fn reserve_batch_bytes(&self, _: &str, _: usize) -> Result<(), RequestError> {
        Ok(())
    }

    async fn take_batch_turn(&self, _: &str, _: usize) -> Result<(), RequestError> {
        Ok(())
    }

    fn admit_stranger(&self, _: &str) -> Result<(), RequestError> {
        Ok(())
    }

    async fn execute(
        &self,
        caller: &Caller,
        _: Duration,
        request: Request,
    ) -> Result<ExecutedRequest, RequestError> {
        let stalled = self.lock().stalled_request_id.clone();
        if stalled.as_deref() == Some(caller.request_id.as_str()) {
            std::future::pending::<()>().await;
        }
        self.lock().execute(caller, &request)
    }

    fn find_access_key(&self, id: AccessKeyId) -> Result<Option<(String, Secret)>, RequestError> {
        let found = find_access_key(&mut self.lock().context(&Caller::node("n1")), id);
        Ok(found.expect("the records are intact"))
    }

    async fn refresh_records(&self) -> Result<(), RequestError> {
        Ok(())
    }

    async fn seek_keys(&self, _: &[MissingKey]) -> Result<(), RequestError> {
        Ok(())
    }

    fn look_up<T>(
        &self,
        mut lookup: impl FnMut(&mut RequestContext<'_>) -> Result<T, DecideError>,
    ) -> Result<T, RequestError> {
        Ok(lookup(&mut self.lock().context(&Caller::node("n1"))).expect("the records are intact"))
    }

    fn count_unauthenticated(&self) {
        self.unauthenticated.fetch_add(1, Ordering::Relaxed);
    }

    fn log_refusal(&self, _: RemoteAddress, _: HiddenCause) {}

    fn domain_name(&self) -> Result<String, RequestError> {
        Ok(NAME.to_owned())
    }

    fn now_ms(&self) -> Result<u64, RequestError> {
        Ok(now_ms())
    }

    fn recovery_ms(&self) -> u64 {
        0
    }
}

impl DomainState {
    fn new(level: u32) -> Self {
        let mut entropy = SeededEntropy::from_number(1);
        let enrolment_key = HpkePrivateKey::generate(&mut entropy).public().as_bytes().to_vec();
        let name = "n1".to_owned();
        let member = record::Member { raft_id: 1, name, enrolment_key, ..Default::default() };
        let input = DomainInitInput {
            domain_name: NAME.to_owned(),
            account: ACCOUNT.to_owned(),
            cluster: "test".to_owned(),
            members: vec![(member, SealKind::Operator)],
            split: OperatorSplit::new(2, 3).expect("2 of 3 is a valid split"),
            recovery: RecoveryKind::at_level(level),
            now_ms: now_ms(),
            creator: "operator".to_owned(),
        };
        let mut created = init_domain(&input, &mut entropy).expect("the input is valid");
        created.writes.extend(feature_level::initial_write([level]));
        let mut store = MemoryStore::new(created.keyring.domain().0);
        store.write(created.writes);
        let shares = created.operator_shares.iter().map(|it| OperatorShare::from_text(it.expose()));
        Self {
            store,
            shares: shares.collect::<Result<_, _>>().expect("our own shares"),
            keyring: created.keyring,
            cache: Cache::new(),
            devices: Devices::default(),
            entropy,
            info: DomainInfo { name: input.domain_name, account: input.account },
            entries: Vec::new(),
            outage: None,
            time_ms: None,
            stalled_request_id: None,
        }
    }

    fn context<'a>(&'a mut self, caller: &'a Caller) -> RequestContext<'a> {
        RequestContext {
            view: &self.store,
            keyring: &self.keyring,
            cache: &self.cache,
            entropy: &mut self.entropy,
            now_ms: self.time_ms.unwrap_or_else(now_ms),
            node: "n1",
            region: NAME,
            member_region: None,
            domain: &self.info,
            keys_max: u32::MAX,
            caller,
        }
    }

    fn execute(
        &mut self,
        caller: &Caller,
        request: &Request,
    ) -> Result<ExecutedRequest, RequestError> {
        if let Some(error) = self.outage {
            return Err(error());
        }
        let devices = self.devices.clone();
        let ask = &mut |question| devices.answer(question);
        let plan =
            decide_with_devices(&mut self.context(caller), request, ask).expect("a decision");
        let entry = self.keyring.decrypt_entry(&plan.body.audit).expect("our own entry").entry;
        // On a busy machine, a second look at the clock could make the decision too old.
        let decided_ms = plan.body.now_ms;
        let (reply, revision) = match self.store.commit(plan.body, decided_ms) {
            Outcome::Committed(revision) => {
                self.entries.push(entry);
                (plan.reply, revision)
            }
            Outcome::AlreadyApplied { response, revision } => {
                let repeated = plan.reply.as_ref().err();
                let first = replay(&self.context(caller), request, &response, repeated);
                (first.expect("our own record"), revision)
            }
            other => panic!("a txn without rivals has failed: {other:?}"),
        };
        if matches!(reply, Ok(Response::ManagedKeyCreated(_))) {
            return self.execute(caller, request);
        }
        Ok(ExecutedRequest {
            response: reply?,
            domain: NAME.to_owned(),
            revision,
            is_unsaved: false,
        })
    }
}
