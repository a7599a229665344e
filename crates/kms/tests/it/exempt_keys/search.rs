//! A search for calls by which a key administrator deletes an untagged key in use.
//!
//! Two linked domains have the same exception. The model knows only the last use of each copy of a
//! key, and reads the tags from the service. It assumes that nobody changes the settings or the
//! roles, that nobody restores a backup, and that all material is generated.
//!
//! [`Seeds`] has the variables that choose other seeds.

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_seeds::Seeds;

use super::*;
use crate::common::{ACCOUNT, encrypt};
use crate::import_helpers::send;
use crate::replication::world::set_primary;

const SEQUENCES: u64 = 16;
const STEPS: usize = 100;
const NAMES: [&str; 4] = ["shred", "Shred", "SHRED", "team"];
const VALUES: [&str; 4] = ["yes", "yes", "no", "YES"];

#[test]
fn no_calls_of_a_key_administrator_delete_an_untagged_key_in_use() {
    let seeds = Seeds::from_env(0..SEQUENCES);
    let mut seen = BTreeSet::new();
    for seed in seeds.iter() {
        let mut sequence = Sequence::new(seed);
        for _ in 0..STEPS {
            sequence.step();
        }
        seen.append(&mut sequence.seen);
    }
    for case in ["denied TagResource", "denied ScheduleKeyDeletion", "deleted in use"] {
        assert!(seen.contains(case) || !seeds.expects_coverage(), "{case}: {seen:?}");
    }
}

struct Sequence {
    seed: u64,
    random: SeededEntropy,
    world: World,
    keys: Vec<String>,
    /// By the domain and the key's id.
    last_use_ms: BTreeMap<(usize, String), u64>,
    seen: BTreeSet<String>,
}

/// What matters about a copy of a key.
#[derive(Debug, Clone, Copy)]
struct CopyState {
    is_exempt: bool,
    is_pending_deletion: bool,
    is_in_use: bool,
}

impl CopyState {
    fn is_protected(self) -> bool {
        self.is_in_use && !self.is_exempt && !self.is_pending_deletion
    }
}

impl Sequence {
    fn new(seed: u64) -> Self {
        let mut world = World::unlinked();
        world.link(EU, IE);
        for at in [EU, IE] {
            set_exception(&mut world[at]).reply.unwrap();
        }
        let mut keys = Vec::new();
        for pairs in [&[SHRED][..], &[], &[SHRED, ("Shred", "no")]] {
            keys.push(world.create(new_key(pairs)));
        }
        let random = SeededEntropy::from_number(seed);
        Self { seed, random, world, keys, last_use_ms: BTreeMap::new(), seen: BTreeSet::new() }
    }

    /// Makes one call, and checks that each protected copy is still protected.
    fn step(&mut self) {
        let position = self.below(self.keys.len());
        let key = self.keys[position].clone();
        let at = [EU, EU, IE][self.below(3)];
        if self.below(25) == 0 {
            let days = [1, 8, 31][self.below(3)];
            self.world.run_scheduler(EU, days);
            self.world.run_scheduler(IE, 0);
            self.world.drain();
        }
        if self.below(2) == 0 {
            let now_ms = self.world[at].now_ms;
            if self.world.call(at, encrypt(&key, b"x")).reply.is_ok() {
                self.last_use_ms.insert((at, key.clone()), now_ms);
            }
        }
        let before = [EU, IE].map(|domain| self.look(domain, &key));
        let result = self.call(at, &key);
        self.world.drain();
        let after = [EU, IE].map(|domain| self.look(domain, &key));

        let action = &result.entry.action;
        let context = format!("seed {}, {action}: {before:?} became {after:?}", self.seed);
        let was_protected = |domain: usize| before[domain].is_some_and(CopyState::is_protected);
        for domain in [EU, IE] {
            let is_new = before[domain].is_none() && after[domain].is_some();
            if was_protected(domain) || is_new && was_protected(at) {
                let is_kept = |it: CopyState| !it.is_exempt && !it.is_pending_deletion;
                assert!(after[domain].is_some_and(is_kept), "{context}");
            }
        }
        if result.reply.as_ref().is_err_and(|refusal| refusal.name() == DENIED) {
            self.seen.insert(format!("denied {action}"));
        }
        let was_in_use = before[at].is_some_and(|it| it.is_in_use);
        if action == "ScheduleKeyDeletion" && result.reply.is_ok() && was_in_use {
            self.seen.insert("deleted in use".to_owned());
        }
    }

    /// A random call of the key administrator.
    fn call(&mut self, at: usize, key: &str) -> CallResult {
        let key_id = key.to_owned();
        let other = if at == EU { IE } else { EU };
        let mut pairs = BTreeMap::new();
        for _ in 0..=self.below(2) {
            pairs.insert(NAMES[self.below(NAMES.len())], VALUES[self.below(VALUES.len())]);
        }
        let pairs = Vec::from_iter(pairs);
        let choice = self.below(16);
        let world = &mut self.world;
        match choice {
            0..=3 => world.call(at, tag(key, &pairs)),
            4..=6 => world.call(at, untag(key, pairs[0].0)),
            7 | 8 => world.call(at, schedule_deletion(key)),
            9 => world.call(at, v1::CancelKeyDeletionRequest { key_id }),
            10 => world.call(at, v1::EnableKeyRequest { key_id }),
            11 => world.call(at, v1::DisableKeyRequest { key_id }),
            12 => {
                let request =
                    v1::ReplicateKeyRequest { tags: tags(&pairs), ..replicate(key, other) };
                world.call(at, request)
            }
            13 => world.call(at, set_primary(key, other)),
            14 => {
                let principal = serde_json::json!({ "AWS": ACCOUNT });
                let policy = serde_json::json!({ "Version": "2012-10-17", "Statement": [
                    { "Effect": "Allow", "Principal": principal, "Action": "kms:*", "Resource": "*" },
                ] });
                let policy = policy.to_string();
                world.call(at, v1::PutKeyPolicyRequest { key_id, policy, ..Default::default() })
            }
            _ => {
                let request = v1::CreateKeyRequest { multi_region: true, ..new_key(&pairs) };
                let result = world.call(EU, request);
                if let Ok(conclave_kms::Response::CreateKey(response)) = &result.reply {
                    self.keys.extend(response.key_metadata.iter().map(|it| it.key_id.clone()));
                }
                result
            }
        }
    }

    /// `None` if the domain has no copy of the key.
    fn look(&mut self, at: usize, key: &str) -> Option<CopyState> {
        let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
        let metadata = match send::<v1::DescribeKeyResponse>(&mut self.world[at], "aud", request) {
            Ok(found) => found.key_metadata.unwrap(),
            Err(refusal) if refusal.starts_with("NotFoundException") => {
                self.last_use_ms.remove(&(at, key.to_owned()));
                return None;
            }
            Err(refusal) => panic!("{refusal}"),
        };
        let named = metadata.tags.iter().filter(|it| it.tag_key.eq_ignore_ascii_case(SHRED.0));
        let values: BTreeSet<_> = named.map(|it| it.tag_value.as_str()).collect();
        let last_use_ms = self.last_use_ms.get(&(at, key.to_owned()));
        Some(CopyState {
            is_exempt: values == BTreeSet::from([SHRED.1]),
            is_pending_deletion: metadata.key_state.ends_with("Deletion"),
            is_in_use: last_use_ms.is_some_and(|ms| self.world[at].now_ms < ms + 30 * DAY_MS),
        })
    }

    fn below(&mut self, bound: usize) -> usize {
        let mut bytes = [0; 2];
        self.random.fill(&mut bytes);
        usize::from(u16::from_be_bytes(bytes)) % bound
    }
}
