//! Random histories of changes, saves, backups and restores with the journal of 0.4, which has only keys:
//!
//! 1. A marker disappears only after its material is in the repository.
//! 2. A restore removes no material, enables no key and changes no policy.
//! 3. Under `require`, the repository decrypts every ciphertext of generated material.
//! 4. The use of a saved version never waits for the repository.
//!
//! The search in `conclave-history` covers continuous backup.
//!
//! [`Seeds`] has the variables that choose other seeds.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_kms::journal::{JournalMode, RestoreEffect, read_settings};
use conclave_kms::{KeySpec, KeyUsage, Plan};
use conclave_proto::RefusalCause;
use conclave_seeds::Seeds;
use conclave_store::Outcome;

use super::*;
use crate::common::encrypt;
use crate::import_helpers::{AES, ImportParams, create_key};

const STEPS: usize = 120;
/// An import is saved before its rotation, and again after its deletion.
const RARE_SEED: u64 = 64_456_176;

/// The ids of key material.
type Materials = BTreeSet<Vec<u8>>;

struct Ciphertext {
    key: String,
    material: Vec<u8>,
    blob: Vec<u8>,
}

struct History<'a> {
    service: &'a mut Service,
    imports: &'a [v1::ImportKeyMaterialRequest],
    random: SeededEntropy,
    backup: MemoryStore,
    /// The entries that `backup` does not cover.
    entries: Vec<JournalEntry>,
    /// All material that was ever written to the repository.
    written: Materials,
    /// The material that was generated or released under a lower mode.
    unprotected: Materials,
    /// The imported material that somebody has deleted.
    deleted: Materials,
    /// The keys that have encrypted since the last restore.
    used: BTreeSet<String>,
    ciphertexts: Vec<Ciphertext>,
    /// Decisions whose txns commit late, or never.
    delayed: Vec<Plan>,
    saves: Vec<Request>,
    /// How often the interesting cases have occurred.
    seen: &'a mut BTreeMap<String, u64>,
}

/// The domain in which the histories of one feature level begin.
struct Start {
    service: Service,
    store: MemoryStore,
    now_ms: u64,
    imports: [v1::ImportKeyMaterialRequest; 3],
}

#[test]
fn no_history_loses_a_saved_version_or_uses_an_unsaved_one() {
    let seeds = Seeds::from_env((0..10).chain([RARE_SEED]));
    let mut start = Start::new(KEYS_ONLY_LEVEL);
    let mut seen = BTreeMap::new();
    for seed in seeds.iter() {
        let ended = catch_unwind(AssertUnwindSafe(|| start.run(seed, &mut seen)));
        assert!(ended.is_ok(), "CONCLAVE_SEED={seed} repeats this history");
    }
    let cases = ["conflict", "decrypted", "protected", "saved", "waited", "Created", "Extended"];
    for case in cases.into_iter().filter(|_| seeds.expects_coverage()) {
        assert!(seen.get(case) > Some(&3), "{seen:?} lacks {case}");
    }
}

impl Start {
    fn new(level: u32) -> Self {
        let mut service = Service::at_level(level).with_journal("follow");
        let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
        let params = ImportParams::new(&mut service, &key, AES);
        let imports = [1, 2, 3].map(|byte| params.request(&[byte; 32]));
        service.store.take_changes();
        Self { store: service.store.clone(), now_ms: service.now_ms, service, imports }
    }

    fn run(&mut self, seed: u64, seen: &mut BTreeMap<String, u64>) {
        let service = &mut self.service;
        service.store = self.store.clone();
        service.now_ms = self.now_ms;
        service.entropy = SeededEntropy::from_number(seed + 1_000);
        service.requests = 1_000;
        let mut history = History {
            service,
            imports: &self.imports,
            random: SeededEntropy::from_number(seed),
            backup: self.store.clone(),
            entries: Vec::new(),
            written: Materials::new(),
            unprotected: Materials::new(),
            deleted: Materials::new(),
            used: BTreeSet::new(),
            ciphertexts: Vec::new(),
            delayed: Vec::new(),
            saves: Vec::new(),
            seen,
        };
        history.send("olga", set_mode(if seed.is_multiple_of(4) { "follow" } else { "require" }));
        (0..STEPS).for_each(|_| history.step());
        history.restore();
    }
}

/// The material that waits for the journal.
fn waiting_materials(key: &record::Key) -> Materials {
    let versions = key.backing_keys.iter().chain(&key.pending).chain(&key.extra);
    versions.filter(|version| version.unsaved).map(|it| it.id.clone()).collect()
}

fn materials(key: &record::Key) -> Materials {
    let versions = key.backing_keys.iter().chain(&key.pending).chain(&key.extra);
    versions.filter(|version| !version.material.is_empty()).map(|it| it.id.clone()).collect()
}

impl History<'_> {
    fn step(&mut self) {
        self.service.now_ms += 1;
        let keys = self.keys();
        let key = keys.keys().nth(self.below(keys.len())).unwrap().clone();
        match self.below(40) {
            0..3 => self.send("ada", v1::CreateKeyRequest::default()),
            3..9 => self.send("ada", rotate(&key)),
            9..12 => {
                let kind = ["NEW_KEY_MATERIAL", "EXISTING_KEY_MATERIAL"][self.below(2)];
                let request = self.imports[self.below(self.imports.len())].clone();
                let import_type = kind.to_owned();
                self.send("ivy", v1::ImportKeyMaterialRequest { import_type, ..request });
            }
            12 => {
                let delete =
                    v1::DeleteImportedKeyMaterialRequest { key_id: key, ..Default::default() };
                self.send("ada", delete);
            }
            13 => self.send("ada", disable(&key)),
            14..17 => self.send("ada", enable(&key)),
            17 => {
                let allow =
                    r#""Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*""#;
                let policy =
                    format!(r#"{{"Statement": {{"Sid": "s{}", {allow}}}}}"#, self.below(99));
                self.send(
                    "ada",
                    v1::PutKeyPolicyRequest { key_id: key, policy, ..Default::default() },
                );
            }
            18 => {
                let mode = ["off", "follow", "require", "require"][self.below(4)];
                self.send("olga", set_mode(mode));
            }
            19 => {
                if let Some(request) = Request::release_keys(&self.service.store).unwrap() {
                    self.decide(&Caller::node("node-1"), &request);
                }
            }
            20..24 => self.write_object(),
            24..28 => {
                if let Some(request) = self.saves.pop() {
                    self.decide(&Caller::node("node-1"), &request);
                }
            }
            28..30 if !self.delayed.is_empty() => {
                let position = self.below(self.delayed.len());
                let plan = self.delayed.swap_remove(position);
                self.commit(plan);
            }
            30 => self.back_up(),
            31 => self.restore(),
            _ => self.encrypt(&key),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        let mut bytes = [0; 2];
        self.random.fill(&mut bytes);
        usize::from(u16::from_be_bytes(bytes)) % bound
    }

    fn count(&mut self, case: impl ToString) {
        *self.seen.entry(case.to_string()).or_default() += 1;
    }

    fn keys(&self) -> BTreeMap<String, record::Key> {
        let records = self.service.store.list(Kind::Key, None, usize::MAX);
        let ids = records.iter().map(|record| KeyId::new(*record.id()).to_string());
        ids.map(|id| (id.clone(), self.service.stored_key(&id).unwrap())).collect()
    }

    fn mode(&self) -> JournalMode {
        read_settings(&self.service.store).unwrap().mode
    }

    fn send(&mut self, principal: &str, message: impl TryInto<Request, Error = Refusal>) {
        let caller = self.service.caller(principal);
        self.decide(&caller, &message.try_into().unwrap());
    }

    fn decide(&mut self, caller: &Caller, request: &Request) {
        let plan = self.service.decide(caller, request);
        if self.below(6) == 0 { self.delayed.push(plan) } else { self.commit(plan) }
    }

    fn commit(&mut self, plan: Plan) {
        let before = self.keys();
        let marked = self.service.store.list(Kind::Unsaved, None, usize::MAX);
        if !matches!(
            self.service.store.commit(plan.body, self.service.now_ms),
            Outcome::Committed(_)
        ) {
            return self.count("conflict");
        }
        let mode = self.mode();
        for (id, key) in self.keys() {
            let held = materials(&key);
            let marker = record_of(Kind::Unsaved, &id);
            let is_marked = self.service.store.digest(&marker).is_some();
            let held_before = before.get(&id).map(materials).unwrap_or_default();
            if key.external {
                self.deleted.extend(&held_before - &held);
            }
            let mut new = &held - &held_before;
            let is_continuous = is_continuous(&self.service.store);
            let needs_marker = !is_continuous && !new.is_empty() && mode != JournalMode::Off;
            assert!(is_marked || !needs_marker, "{id} is not marked");
            assert!(is_marked || waiting_materials(&key).is_empty(), "{id} waits for ever");
            if mode == JournalMode::Off {
                // The next start of the journal makes a backup due, which has this material.
                self.written.append(&mut new.clone());
            }
            if mode != JournalMode::Require {
                let versions = key.backing_keys.iter().filter(|version| !version.unsaved);
                new.extend(versions.map(|version| version.id.clone()));
                self.unprotected.extend(new);
            }
            if marked.contains(&marker) && !is_marked {
                let covered = match is_continuous {
                    true => waiting_materials(&before[&id]),
                    false => held,
                };
                assert!(covered.is_subset(&self.written), "invariant 1: {id}");
                self.count("saved");
            }
        }
    }

    fn write_object(&mut self) {
        let unsaved = self.service.unsaved();
        for entry in &unsaved.entries {
            let record = RecordId::parse(&entry.records[0].id).unwrap();
            self.written
                .extend(materials(&self.service.decode_key(record, &entry.records[0].blob)));
        }
        self.saves.extend(self.service.save_requests(&unsaved));
        self.entries.extend(unsaved.entries);
    }

    fn back_up(&mut self) {
        self.service.store.take_changes();
        self.backup = self.service.store.clone();
        self.written.extend(self.keys().values().flat_map(materials));
        // The backup has saved its own marked keys.
        self.entries = self.service.unsaved().entries;
    }

    /// The material that a restore can find.
    fn recoverable(&self) -> Materials {
        let keys = self.backup.list(Kind::Key, None, usize::MAX).into_iter();
        let backed_up = keys.map(|id| (id, self.backup.blob(&id).unwrap().unwrap().to_vec()));
        let saved = self.entries.iter().map(|entry| &entry.records[0]);
        let saved = saved.map(|it| (RecordId::parse(&it.id).unwrap(), it.blob.clone()));
        let keys = backed_up.chain(saved).map(|(id, blob)| self.service.decode_key(id, &blob));
        keys.flat_map(|key| materials(&key)).collect()
    }

    fn encrypt(&mut self, key: &str) {
        let blob = match self.service.call("uma", encrypt(key, b"x")).reply {
            Ok(response) => v1::EncryptResponse::try_from(response).unwrap().ciphertext_blob,
            Err(refusal) if refusal.cause() == Some(RefusalCause::KeyUnsaved) => {
                assert!(!self.used.contains(key), "invariant 4: {refusal}");
                return self.count("waited");
            }
            Err(_) => return,
        };
        let material = describe(self.service, key).current_key_material_id.unwrap();
        let material = hex::decode(material).unwrap();
        if !self.service.stored_key(key).unwrap().external && !self.unprotected.contains(&material)
        {
            assert!(self.recoverable().contains(&material), "invariant 3: {key}");
            self.count("protected");
        }
        self.used.insert(key.to_owned());
        self.ciphertexts.push(Ciphertext { key: key.to_owned(), material, blob });
    }

    /// Loses the domain, and continues from the repository.
    fn restore(&mut self) {
        self.delayed.clear();
        self.saves.clear();
        self.used.clear();
        self.service.store = self.backup.clone();
        self.add_saved_keys();
    }

    /// The objects stay for later restores.
    fn add_saved_keys(&mut self) {
        let before = self.keys();
        for result in self.service.restore_keys(&self.backup, &self.entries) {
            let restored = result.unwrap();
            assert!(!restored.has_unfit_material);
            self.count(format!("{:?}", restored.effect));
        }
        let after = self.keys();
        let mode = self.mode();
        for (id, key) in &after {
            let was_enabled =
                before.get(id).is_some_and(|it| it.state() == record::KeyState::Enabled);
            assert_eq!(key.state() == record::KeyState::Enabled, was_enabled, "invariant 2: {id}");
            let own = before.get(id).map(materials).unwrap_or_default();
            assert!(own.is_subset(&materials(key)), "invariant 2: {id}");
            let policy = record_of(Kind::KeyPolicy, id);
            let is_same_policy = self.service.store.digest(&policy) == self.backup.digest(&policy);
            assert!(is_same_policy || !before.contains_key(id), "invariant 2: {id}");
            if mode == JournalMode::Off {
                self.written.extend(materials(key));
            }
            if mode != JournalMode::Require {
                self.unprotected.extend(materials(key));
            }
        }
        let restored = self.service.store.clone();
        let again = self.service.restore_keys(&restored, &self.entries);
        assert!(again.into_iter().all(|it| it.unwrap().effect == RestoreEffect::Unchanged));
        self.check_ciphertexts(&before);
        self.service.store = restored;
    }

    /// Runs no save, so a ciphertext that needs one would fail.
    fn check_ciphertexts(&mut self, in_backup: &BTreeMap<String, record::Key>) {
        let recoverable = self.recoverable();
        let backed_up: Materials = in_backup.values().flat_map(materials).collect();
        self.ciphertexts.retain(|ciphertext| recoverable.contains(&ciphertext.material));
        for (id, key) in self.keys() {
            // Somebody has deleted imported material, or an import was saved before its rotation.
            if self.service.call("ada", enable(&id)).reply.is_err()
                || key.external && key.pending.is_some()
            {
                self.ciphertexts.retain(|ciphertext| ciphertext.key != id);
            }
            // After such a deletion, the key may also serve while one version awaits its import.
            for version in key.backing_keys.iter().filter(|it| it.awaited) {
                if self.deleted.contains(&version.id) {
                    self.ciphertexts.retain(|ciphertext| ciphertext.material != version.id);
                }
            }
            if let Some(current) = describe(self.service, &id).current_key_material_id {
                let current = hex::decode(current).unwrap();
                let is_from_journal =
                    recoverable.contains(&current) && !backed_up.contains(&current);
                assert!(key.external || !is_from_journal, "{id} encrypts with a restored version");
            }
        }
        for Ciphertext { key, blob, .. } in &self.ciphertexts {
            let reply = self.service.call("uma", decrypt(blob)).reply;
            assert!(reply.is_ok(), "invariants 3 and 4: {key}: {reply:?}");
        }
        *self.seen.entry("decrypted".to_owned()).or_default() += self.ciphertexts.len() as u64;
    }
}
