//! What one account does never changes a response in another, unless both name each other.
//!
//! A history is a random sequence of requests by the principals of two accounts. It runs on a common
//! domain, and each account's part also runs on a domain in which the other account does nothing.
//! Each response must be the same in both, byte for byte, and so must each refusal.
//!
//! [`Seeds`] has the variables that choose other seeds.

use std::collections::BTreeSet;

use conclave_crypto::SeededEntropy;
use conclave_kms::{Refusal, Request, Response};
use conclave_seeds::Seeds;
use conclave_store::MemoryStore;
use prost::Message;

use super::moves::{Mover, Naming, RevealedIds, below};
use super::*;
use crate::common::{NOW_MS, caller};

/// The short form has each pair of accounts with each way of naming.
const HISTORIES: u64 = 8;
const STEPS: u64 = 200;
const WEEK_MS: u64 = 7 * 86_400_000;
const PAIRS: [[Team; 2]; 2] = [[PAY, SHOP], [FIRST, PAY]];

#[test]
fn no_request_of_one_account_changes_a_response_in_another() {
    let seeds = Seeds::from_env(0..HISTORIES);
    let mut search = Search::new();
    for seed in seeds.iter() {
        // For the keys of each account, either their owner names the other account, or the reverse.
        let in_keys = [seed & 2 == 0, seed & 4 == 0];
        let namings = [0, 1].map(|at| Naming { in_keys: in_keys[at], in_roles: !in_keys[1 - at] });
        if let Err(difference) = search.run(seed, namings) {
            panic!("CONCLAVE_SEED={seed}: {difference}");
        }
    }
    // Requests that all fail for trivial reasons would prove nothing.
    assert!(!seeds.expects_coverage() || search.succeeded.len() >= 35, "{:?}", search.succeeded);
}

#[test]
fn the_search_sees_the_other_account_once_both_name_each_other() {
    let mut search = Search::new();
    let both = Naming { in_keys: true, in_roles: true };
    for pair in 0..2 {
        assert!((0..12).any(|seed| search.run(2 * seed + pair, [both; 2]).is_err()));
    }
}

struct Search {
    service: Service,
    start: MemoryStore,
    succeeded: BTreeSet<&'static str>,
}

impl Search {
    fn new() -> Self {
        let service = three_teams();
        Self { start: service.store.clone(), service, succeeded: BTreeSet::new() }
    }

    /// Returns the first difference.
    fn run(&mut self, seed: u64, namings: [Naming; 2]) -> Result<(), String> {
        let teams = PAIRS[seed as usize % 2];
        let mut random = SeededEntropy::from_number(seed);
        let mut known = RevealedIds::default();
        let mut common = self.start.clone();
        let mut alone = [self.start.clone(), self.start.clone()];
        self.service.now_ms = NOW_MS;
        for at in (0..2).filter(|at| namings[*at].in_roles) {
            let statements = [allow_resource(&teams[1 - at].kms_arn("*"))];
            let attach = [("partner".to_owned(), policy(&statements))].into();
            let update = v1::UpdateRoleRequest { name: "all".into(), attach, ..Default::default() };
            let request = update.try_into().unwrap();
            for store in [&mut common, &mut alone[at]] {
                self.send(store, &teams[at].name("olga"), &request, u64::MAX).unwrap();
            }
        }
        for step in 0..STEPS {
            self.service.now_ms += 1_000;
            if step % 70 == 69 {
                self.service.now_ms += WEEK_MS;
                alone.iter_mut().chain([&mut common]).for_each(|store| self.run_scheduler(store));
            }
            let at = below(&mut random, 2);
            let mut mover = Mover {
                own: teams[at],
                other: teams[1 - at],
                naming: namings[at],
                known: &known,
                random: &mut random,
            };
            let Ok(request) = mover.request() else { continue };
            let principal = mover.caller_for(&request);
            let number = seed * STEPS + step;
            let with_other = self.send(&mut common, &principal, &request, number);
            let without_other = self.send(&mut alone[at], &principal, &request, number);
            let [found, expected] = [&with_other, &without_other].map(observe);
            if found != expected {
                return Err(format!("step {step}: {principal} {request:?}\n{found}\n{expected}"));
            }
            if let Ok(response) = with_other {
                self.succeeded.insert(request.action().name());
                known.learn(&response);
            }
        }
        Ok(())
    }

    /// The `number` determines the request id and the randomness of the decision.
    fn send(
        &mut self,
        store: &mut MemoryStore,
        principal: &str,
        request: &Request,
        number: u64,
    ) -> Result<Response, Refusal> {
        self.service.entropy = SeededEntropy::from_number(number);
        let caller = caller(principal, &format!("step-{number}"));
        let plan = self.service.decide_over(store, &caller, request);
        let outcome = store.commit(plan.body, self.service.now_ms);
        assert!(matches!(outcome, conclave_store::Outcome::Committed(_)), "{outcome:?}");
        plan.reply.map(without_log_positions)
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
