//! What one account does never changes a response in another, unless both name each other.
//!
//! A history is a random sequence of requests by the principals and sessions of two accounts. It runs on
//! a common domain, and each account's part also runs on a domain in which the other account does nothing.
//! Each response must be the same in both, byte for byte, and so must each refusal. In the end, each
//! account's listings must show all that it has made.
//!
//! [`Seeds`] has the variables that choose other seeds.

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::SeededEntropy;
use conclave_kms::key_stores::StoreQuestion;
use conclave_kms::{Caller, Refusal, Request, Response, decide_with_devices};
use conclave_proto::Feature;
use conclave_seeds::{Levels, Seeds};
use conclave_store::MemoryStore;
use prost::Message;

use super::completeness::Inventory;
use super::key_stores::{configure_stores, open_store};
use super::moves::{Mover, Naming, RevealedIds, below};
use super::*;
use crate::authorization::identity::token;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{CallResult, caller};

/// The short form has each pair of accounts with each way of naming.
const HISTORIES: u64 = 8;
const STEPS: u64 = 230;
const WEEK_MS: u64 = 7 * 86_400_000;
const PAIRS: [[Team; 2]; 2] = [[PAY, SHOP], [FIRST, PAY]];

#[test]
fn no_request_of_one_account_changes_a_response_in_another() {
    let levels = Levels::having(Feature::Accounts);
    let seeds = Seeds::from_env((0..HISTORIES).chain(levels.older_seeds()));
    let mut searches = BTreeMap::new();
    for seed in seeds.iter() {
        let level = levels.draw(seed);
        let search = searches.entry(level).or_insert_with(|| Search::new(level));
        // For the keys of each account, either their owner names the other account, or the reverse.
        let in_keys = [seed & 2 == 0, seed & 4 == 0];
        let namings = [0, 1].map(|at| Naming { in_keys: in_keys[at], in_roles: !in_keys[1 - at] });
        if let Err(difference) = search.run(seed, namings) {
            panic!("CONCLAVE_SEED={seed}: {difference}");
        }
    }
    if !seeds.expects_coverage() {
        return;
    }
    // Requests that all fail for trivial reasons would prove nothing.
    let succeeded = &searches[&Feature::LEVEL_MAX].succeeded;
    assert!(succeeded.len() >= 40, "{succeeded:?}");
    let of_stores = ["DisconnectCustomKeyStore", "UpdateCustomKeyStore", "with a device"];
    for wanted in
        ["AddTrust", "Approve", "RequestTrustPlan", "in a session"].iter().chain(&of_stores)
    {
        assert!(succeeded.contains(wanted), "{wanted}");
    }
}

#[test]
fn the_search_sees_the_other_account_once_both_name_each_other() {
    let mut search = Search::new(Feature::LEVEL_MAX);
    let both = Naming { in_keys: true, in_roles: true };
    for pair in 0..2 {
        assert!((0..12).any(|seed| search.run(2 * seed + pair, [both; 2]).is_err()));
    }
}

struct Search {
    service: Service,
    start: MemoryStore,
    start_ms: u64,
    succeeded: BTreeSet<&'static str>,
}

/// The domains of one history.
struct History {
    common: MemoryStore,
    alone: [MemoryStore; 2],
    made: [Inventory; 2],
    known: RevealedIds,
    /// Determines the request id and the randomness of the next decision.
    number: u64,
    teams: [Team; 2],
}

impl Search {
    fn new(level: u32) -> Self {
        let mut service = add_teams(Service::at_level(level));
        if Feature::TrustTerms.is_in(level) {
            service = add_terms(service);
        } else {
            service.put_issuer("k8s", &[1]);
        }
        configure_stores(&service.devices);
        Self {
            start: service.store.clone(),
            start_ms: service.now_ms,
            service,
            succeeded: BTreeSet::new(),
        }
    }

    /// Returns the first difference.
    fn run(&mut self, seed: u64, namings: [Naming; 2]) -> Result<(), String> {
        let teams = PAIRS[seed as usize % 2];
        let signers = teams.map(|team| Signer::new(&team.name("otto")));
        let mut random = SeededEntropy::from_number(seed);
        self.service.now_ms = self.start_ms;
        let history = &mut History {
            common: self.start.clone(),
            alone: [self.start.clone(), self.start.clone()],
            made: teams.map(|team| self.list(&self.start.clone(), team, &Inventory::new())),
            known: RevealedIds::default(),
            number: seed << 16,
            teams,
        };
        for at in (0..2).filter(|at| namings[*at].in_roles) {
            let statements = [allow_resource(&teams[1 - at].kms_arn("*"))];
            let attach = [("partner".to_owned(), policy(&statements))].into();
            let update = v1::UpdateRoleRequest { name: "all".into(), attach, ..Default::default() };
            self.compare(
                history,
                at,
                &caller(&teams[at].name("olga"), "-"),
                &update.try_into().unwrap(),
            )?
            .reply
            .unwrap();
        }
        // Chance alone would rarely connect a store before the keys reach their limit.
        for at in (0..2).filter(|at| (seed >> (3 + at)) & 1 == 0) {
            for request in open_store(&teams[at].store()) {
                self.compare(history, at, &caller(&teams[at].name("max"), "-"), &request.unwrap())?;
            }
        }
        let mut sessions = [None, None];
        for step in 0..STEPS {
            self.service.now_ms += 1_000;
            if step % 70 == 69 {
                self.service.now_ms += WEEK_MS;
                history
                    .alone
                    .iter_mut()
                    .chain([&mut history.common])
                    .for_each(|store| self.run_scheduler(store));
                sessions = [None, None];
            }
            let at = below(&mut random, 2);
            if below(&mut random, 8) == 0 {
                let role = teams[at].iam_arn(["role/all", "role/key-user"][below(&mut random, 2)]);
                let claims = json!({ "exp": self.service.now_ms / 1000 + 600 });
                let (subject, login) = self.service.assume_request(&role, &token(1, claims));
                if let Ok(Response::AssumeRoleWithWebIdentity(reply)) =
                    self.compare(history, at, &subject, &login)?.reply
                {
                    sessions[at] = self.service.session_caller(&reply.session_token);
                }
            }
            let mut mover = Mover {
                own: teams[at],
                other: teams[1 - at],
                naming: namings[at],
                known: &history.known,
                random: &mut random,
            };
            let Ok(request) = mover.request() else { continue };
            let principal = caller(&mover.caller_for(&request), "-");
            let sender =
                sessions[at].clone().filter(|_| below(&mut random, 4) == 0).unwrap_or(principal);
            let result = self.compare(history, at, &sender, &request)?;
            if result.entry.reason.contains("approval approve") {
                let show =
                    v1::ListApprovalsRequest { id: approval_id(result), ..Default::default() };
                let colleague = self.service.holder(&signers[at].certificate);
                let shown: v1::ListApprovalsResponse =
                    self.compare(history, at, &colleague, &show.try_into().unwrap())?.response();
                // The other account's person tries first. Some requests stay open.
                for side in [1 - at, at].into_iter().take(1 + below(&mut random, 4)) {
                    let approver = self.service.holder(&signers[side].certificate);
                    self.compare(
                        history,
                        side,
                        &approver,
                        &signers[side].sign(&shown.requests[0]).try_into().unwrap(),
                    )?;
                    self.compare(history, at, &sender, &request)?;
                }
            }
        }
        for (team, made) in teams.into_iter().zip(&history.made) {
            assert_eq!(self.list(&history.common, team, made), *made, "CONCLAVE_SEED={seed}");
        }
        Ok(())
    }

    /// Sends a request of the account `at` to the common domain and to its own.
    fn compare(
        &mut self,
        history: &mut History,
        at: usize,
        sender: &Caller,
        request: &Request,
    ) -> Result<CallResult, String> {
        history.number += 1;
        let request_id = caller("-", &format!("step-{}", history.number)).request_id;
        let sender = &Caller { request_id, ..sender.clone() };
        self.answer_questions(history, at, sender, request)?;
        let [with_other, without_other] =
            [&mut history.common, &mut history.alone[at]].map(|store| {
                self.service.entropy = SeededEntropy::from_number(history.number);
                std::mem::swap(&mut self.service.store, store);
                let result = self.service.call_as(sender, request);
                std::mem::swap(&mut self.service.store, store);
                CallResult { reply: result.reply.map(without_log_positions), ..result }
            });
        let [found, expected] = [&with_other.reply, &without_other.reply].map(observe);
        if found != expected {
            return Err(format!("{} {request:?}\n{found}\n{expected}", sender.principal));
        }
        if let Ok(response) = &with_other.reply {
            self.succeeded.insert(request.action().name());
            self.succeeded.extend(sender.session.as_ref().map(|_| "in a session"));
            history.known.learn(response);
            completeness::update(&mut history.made[at], request.action(), &with_other.entry);
        }
        Ok(with_other)
    }

    /// Lets the request collect its salt and its answers, so that both decisions draw the same
    /// randomness. Fails if the device gets a question about the other account's objects.
    fn answer_questions(
        &mut self,
        history: &History,
        at: usize,
        sender: &Caller,
        request: &Request,
    ) -> Result<(), String> {
        let devices = self.service.devices.clone();
        let mut labels = Vec::new();
        let mut ask = |question: StoreQuestion| {
            match &question {
                StoreQuestion::Use(it) => {
                    labels.push((it.call.object.label.clone(), "with a device"))
                }
                StoreQuestion::Survey(it) => labels.push((it.label.clone(), "with a survey")),
                StoreQuestion::Pin(_) => {}
            }
            devices.answer(question);
        };
        self.service.entropy = SeededEntropy::from_number(!history.number);
        decide_with_devices(&mut self.service.ctx(&history.common, sender), request, &mut ask)
            .unwrap();
        for (label, event) in labels {
            if label.store().as_str() != history.teams[at].store() {
                return Err(format!("{} reaches {label}: {request:?}", sender.principal));
            }
            self.succeeded.insert(event);
        }
        Ok(())
    }

    fn list(&mut self, store: &MemoryStore, team: Team, expected: &Inventory) -> Inventory {
        let auditor = caller(&team.name("aud"), "listing");
        completeness::list(expected, |request| {
            self.service.decide_over(store, &auditor, &request).reply.ok()
        })
    }

    fn run_scheduler(&mut self, store: &mut MemoryStore) {
        std::mem::swap(&mut self.service.store, store);
        self.service.run_due_actions(self.service.now_ms);
        std::mem::swap(&mut self.service.store, store);
    }
}

/// All accounts share the Raft log and the audit log, whose positions every revision shows too.
fn without_log_positions(mut response: Response) -> Response {
    match &mut response {
        Response::ListKeys(it) => it.read_index = 0,
        Response::SearchKeys(it) => it.read_index = 0,
        Response::ListAliases(it) => it.read_index = 0,
        Response::ListGrants(it) => it.read_index = 0,
        Response::ListRetirableGrants(it) => it.read_index = 0,
        Response::ListPrincipals(it) => it.read_index = 0,
        Response::GetKeyLastUsage(it) => {
            it.key_last_usage.iter_mut().for_each(|last| last.cloud_trail_event_id.clear());
        }
        _ => {}
    }
    response
}

/// All that the caller gets. The `Debug` of a message hides its secrets, so the bytes follow.
fn observe(reply: &Result<Response, Refusal>) -> String {
    match reply {
        Ok(response) => format!("{response:?} {}", hex::encode(encode(response))),
        Err(refusal) => format!("{} {:?}", refusal.reason(), refusal.cause()),
    }
}

macro_rules! define_encode {
    ($($name:ident $method:ident $request:ident $message:ident;)*) => {
        fn encode(response: &Response) -> Vec<u8> {
            match response {
                $(Response::$name(message) => message.encode_to_vec(),)*
                _ => Vec::new(),
            }
        }
    };
}

conclave_proto::operations!(define_encode);
