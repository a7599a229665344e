//! Two domains, a copy that may run beside one of them, and what their clients and leaders do.

use std::rc::Rc;

use conclave_crypto::Entropy;
use conclave_input::time::DAY_MS;
use conclave_kms::links::check_response;
use conclave_kms::{Action, Decision, KeyId, Plan, Refusal, Request, Response, decide};
use conclave_proto::{Exception, record, v1};
use conclave_seal::membership::Placement;
use conclave_store::{Kind, MemoryStore, RecordId, View};
use conclave_test_devices::Devices;
use zeroize::Zeroizing;

use crate::ledger::{Ledger, Material, Materials, held_materials, read_key, read_keys};
use crate::repository::Repository;
use crate::site::{Site, Surroundings};
use crate::start::{Import, PLACES};

/// The position of the copy among the sites.
pub(crate) const COPY: usize = 2;
pub(crate) const PLAINTEXT: &[u8] = b"text";
/// The name of the only residency rule, and of the tag by which it pins.
pub(crate) const RULE: &str = "home";
/// Far more than any request needs.
const QUESTIONS_MAX: usize = 100;

pub(crate) struct World {
    pub(crate) outside: Surroundings,
    pub(crate) sites: Vec<Site>,
    /// For each domain, the disk of a standby that has fallen behind.
    pub(crate) standbys: Vec<MemoryStore>,
    pub(crate) repositories: Vec<Repository>,
    /// For each domain, every set of shares that its operators ever had.
    pub(crate) shares: Vec<Vec<Zeroizing<String>>>,
    pub(crate) imports: Rc<Vec<Import>>,
    /// The device of the key store, which all sites share.
    pub(crate) devices: Devices,
    pub(crate) ledger: Ledger,
    /// The domain, the log index and the versions of each deletion.
    pub(crate) deletions: Vec<(usize, u64, Materials)>,
    /// Decisions whose transactions commit late, or never.
    pub(crate) delayed: Vec<(usize, Action, Plan)>,
    /// Whether the domains cannot reach each other.
    pub(crate) is_cut: bool,
    pub(crate) log: Vec<String>,
}

impl World {
    pub(crate) fn pick(&mut self, choices: usize) -> usize {
        let mut bytes = [0; 4];
        self.outside.entropy.fill(&mut bytes);
        u32::from_be_bytes(bytes) as usize % choices
    }

    pub(crate) fn note(&mut self, at: usize, text: impl AsRef<str>) {
        let name = if at == COPY { "copy" } else { PLACES[at].0 };
        self.log.push(format!("{name}: {}", text.as_ref()));
    }

    pub(crate) fn held(&self, at: usize) -> Materials {
        held_materials(&self.sites[at].store, &self.sites[at].keyring)
    }

    pub(crate) fn key(&self, at: usize, id: KeyId) -> Option<record::Key> {
        let site = &self.sites[at];
        read_key(&site.store, &site.keyring, RecordId::new(Kind::Key, *id.bytes()))
    }

    pub(crate) fn call(
        &mut self,
        at: usize,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> Result<Response, Refusal> {
        self.run(at, &request.try_into().unwrap())
    }

    pub(crate) fn run(&mut self, at: usize, request: &Request) -> Result<Response, Refusal> {
        let plan = self.decide(at, request);
        self.commit(at, request.action(), plan).expect("a transaction without rivals commits")
    }

    /// Like [`Self::run`], but one in six transactions stays on its way.
    pub(crate) fn run_or_delay(&mut self, at: usize, request: &Request) {
        let plan = self.decide(at, request);
        match self.pick(6) {
            0 => self.delayed.push((at, request.action(), plan)),
            _ => _ = self.commit(at, request.action(), plan),
        }
    }

    pub(crate) fn commit_delayed(&mut self) {
        if let Some((at, action, plan)) = self.delayed.pop() {
            self.commit(at, action, plan);
        }
    }

    fn decide(&mut self, at: usize, request: &Request) -> Plan {
        self.outside.now_ms += 10;
        let mut questions = 0;
        loop {
            let decided = self.sites[at].with_context(&mut self.outside, |it| decide(it, request));
            match decided.unwrap() {
                Decision::Plan(plan) => return plan,
                Decision::AskLink(question) if self.is_cut || at == COPY => {
                    question.answer(Err("cut".to_owned()));
                }
                Decision::AskLink(question) => {
                    let check = Request::check_key(self.as_peer(at), question.request.clone());
                    question.answer(Ok(check_response(self.run(1 - at, &check.unwrap()))));
                }
                Decision::AskStore(question) => {
                    questions += 1;
                    assert!(questions <= QUESTIONS_MAX, "a request keeps asking its store");
                    self.devices.answer(*question);
                    // The challenge of a new stored key depends on the request id, which must stay.
                    self.outside.requests -= 1;
                }
                Decision::Compute(computation) => computation.run(),
                Decision::Continue => {}
            }
        }
    }

    /// `None` after a conflict.
    fn commit(
        &mut self,
        at: usize,
        action: Action,
        plan: Plan,
    ) -> Option<Result<Response, Refusal>> {
        let site = &mut self.sites[at];
        let writes_key = plan
            .body
            .writes
            .iter()
            .any(|it| matches!(it.record.kind(), Kind::Key | Kind::StoredKey));
        let before = writes_key.then(|| {
            let keys = read_keys(&site.store, &site.keyring);
            (keys, held_materials(&site.store, &site.keyring), site.tombstones())
        });
        let entry = site.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
        if !site.commit(plan.body, self.outside.now_ms) {
            return None;
        }
        let key =
            entry.resources.iter().find_map(|it| it.split_once(":key/")).unwrap_or_default().1;
        let mut line = format!("{} {:.10}", entry.action, key);
        // The request ids of all seeds fit, and no hash does.
        for pair in entry.parameters.iter().filter(|it| it.value.len() < 32) {
            line.extend([" ", &pair.name, "=", &pair.value]);
        }
        self.note(at, format!("{line} {}", entry.reason));
        if let Some((keys, held, tombstones)) = before {
            self.observe(at, action, &keys, &held);
            self.observe_new_keys(at, action, &entry, &keys, &tombstones);
        }
        Some(plan.reply)
    }

    /// A key of `at`. The same few keys take most steps, because most faults need several.
    pub(crate) fn pick_key(&mut self, at: usize, favourite: usize) -> Option<KeyId> {
        let shared = self.imports.last().unwrap().key;
        let ids = self.sites[at].store.list(Kind::Key, None, usize::MAX).into_iter();
        let mut keys: Vec<_> = ids.map(|id| KeyId::new(*id.id())).collect();
        if self.pick(5) > 0 {
            match favourite {
                0 => keys.retain(|key| *key == shared),
                1 => keys.retain(|key| is_multi_region(*key) && *key != shared),
                2 => keys.retain(|key| !is_multi_region(*key)),
                4 => keys.retain(|key| key.needs_key_store()),
                _ => {}
            }
        }
        (!keys.is_empty()).then(|| keys[self.pick(keys.len())])
    }

    pub(crate) fn create_key(&mut self, at: usize, multi_region: bool) {
        let tag = v1::Tag { tag_key: RULE.to_owned(), tag_value: String::new() };
        let tags = Vec::from_iter((self.pick(3) == 0).then_some(tag));
        let request = v1::CreateKeyRequest { multi_region, tags, ..Default::default() };
        if let Ok(Response::CreateKey(created)) = self.call(at, request) {
            self.encrypt(at, KeyId::parse(&created.key_metadata.unwrap().key_id).unwrap());
        }
    }

    /// Imports the first material, new material, or the material that another copy has announced.
    pub(crate) fn import_material(&mut self, at: usize, key: KeyId, choice: usize) {
        let domain = self.sites[at].domain;
        let position = self.imports.iter().position(|it| it.key == key && it.domain == domain);
        let Some(position) = position else { return };
        let import = self.imports[position].clone();
        let refusal = self.send_material(at, &import, choice).err();
        if refusal.is_some_and(|it| it.exception() == Exception::ExpiredImportToken)
            && let Some(renewed) = Import::new(self, at, key, import.is_transit)
        {
            let _ = self.send_material(at, &renewed, choice);
            Rc::make_mut(&mut self.imports)[position] = renewed;
        }
    }

    fn send_material(&mut self, at: usize, import: &Import, choice: usize) -> Result<(), Refusal> {
        let key = import.key;
        let Some(stored) = self.key(at, key) else { return Ok(()) };
        let key_id = key.to_string();
        let import_token = import.token.clone();
        if import.is_transit {
            let encrypted_key_material = import.wrapped[0].clone();
            let versions = vec![v1::TransitVersion { version: 1, encrypted_key_material }];
            let cipher = "aes256-gcm96".to_owned();
            let request = v1::ImportTransitKeyRequest {
                key_id,
                import_token,
                cipher,
                versions,
                ..Default::default()
            };
            return self.call(at, request).map(drop);
        }
        let lacks_material =
            stored.backing_keys.iter().chain(&stored.pending).any(|it| it.material.is_empty());
        let (kind, choices) = match (stored.backing_keys.is_empty(), lacks_material) {
            (true, _) => ("NEW_KEY_MATERIAL", 0..1),
            (false, true) => ("EXISTING_KEY_MATERIAL", 0..4),
            (false, false) => ("NEW_KEY_MATERIAL", choice..choice + 1),
        };
        let mut last = Ok(());
        for wrapped in &import.wrapped[choices] {
            let request = v1::ImportKeyMaterialRequest {
                key_id: key_id.clone(),
                import_token: import_token.clone(),
                encrypted_key_material: wrapped.clone(),
                expiration_model: "KEY_MATERIAL_DOES_NOT_EXPIRE".to_owned(),
                import_type: kind.to_owned(),
                ..Default::default()
            };
            last = self.call(at, request).map(drop);
        }
        last
    }

    /// Takes an imported key to the point where it can rotate, in both domains.
    pub(crate) fn import_everywhere(&mut self, at: usize, key: KeyId) {
        let choice = 1 + self.pick(3);
        self.import_material(at, key, choice);
        if at != COPY && is_multi_region(key) {
            self.exchange();
            self.import_material(1 - at, key, choice);
            self.exchange();
        }
    }

    pub(crate) fn encrypt(&mut self, at: usize, key: KeyId) {
        let key_id = key.to_string();
        let request = v1::EncryptRequest {
            key_id: key_id.clone(),
            plaintext: PLAINTEXT.to_vec(),
            ..Default::default()
        };
        let Ok(Response::Encrypt(encrypted)) = self.call(at, request) else { return };
        let described = self.call(at, v1::DescribeKeyRequest { key_id, ..Default::default() });
        let metadata = v1::DescribeKeyResponse::try_from(described.unwrap()).unwrap().key_metadata;
        let id = hex::decode(metadata.unwrap().current_key_material_id.unwrap()).unwrap();
        let material = Material { record: RecordId::new(Kind::Key, *key.bytes()), id };
        self.check_saved_before_use(at, key, &material);
        self.ledger.ciphertexts.push((material, encrypted.ciphertext_blob));
    }

    pub(crate) fn store_key(&mut self, at: usize, key: KeyId) {
        let kind = record::StoredKeyType {
            kind: record::StoredKeyKind::SymmetricKey.into(),
            algorithm: "AES".to_owned(),
            bits: 256,
            format: Vec::new(),
        };
        let request = v1::CreateStoredKeyRequest {
            key_id: key.to_string(),
            r#type: Some(kind),
            ..Default::default()
        };
        let _ = self.call(at, request);
    }

    pub(crate) fn schedule_deletion(&mut self, at: usize, key: KeyId) {
        let key_id = key.to_string();
        let _ = self
            .call(at, v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: Some(7) });
    }

    /// Lets the waiting periods end.
    pub(crate) fn pass_week(&mut self) {
        self.outside.now_ms += 8 * DAY_MS;
        self.delayed.clear();
        for at in 0..self.sites.len() {
            // A destruction leaves further work.
            for _ in 0..3 {
                for due in self.sites[at].store.list(Kind::ScheduledAction, None, usize::MAX) {
                    let find = |it: &mut conclave_kms::RequestContext<'_>| {
                        Request::scheduled(it, due, it.now_ms)
                    };
                    if let Some(request) =
                        self.sites[at].with_context(&mut self.outside, find).unwrap()
                    {
                        let _ = self.run(at, &request);
                    }
                }
            }
        }
    }

    /// Pins the tagged keys to the regions that both domains have now.
    pub(crate) fn add_rule(&mut self, at: usize) {
        let placements = self.sites[..2].iter().map(|site| Placement::read(&site.store).unwrap());
        let mut regions: Vec<_> = placements.flat_map(|it| it.to_record().regions).collect();
        regions.sort();
        regions.dedup();
        let name = RULE.to_owned();
        let rule =
            record::ResidencyRule { tag_key: name.clone(), name, regions, ..Default::default() };
        let residency = Some(record::Residency { version: 0, rules: vec![rule] });
        let _ = self.call(at, v1::PutResidencyRulesRequest { residency, approvals: Vec::new() });
    }

    pub(crate) fn replace_shares(&mut self, at: usize) {
        self.note(at, "new shares");
        let site = &mut self.sites[at];
        let writes = site.deal(&mut self.outside, true);
        site.commit_event(&mut self.outside, "DealShares", &[], writes);
        site.reload();
        site.rotate_domain_key(&mut self.outside);
        self.shares[site.domain].push(site.share.clone());
        self.delayed.retain(|(site, ..)| *site != at);
    }
}

pub(crate) fn is_multi_region(key: KeyId) -> bool {
    key.to_string().starts_with("mrk-")
}
