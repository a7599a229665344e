//! The two linked domains with which every history begins.

use std::rc::Rc;

use conclave_crypto::SeededEntropy;
use conclave_crypto::rsa::{EncryptingKey, Oaep};
use conclave_input::time::DAY_MS;
use conclave_kms::erasure::unwatched_until;
use conclave_kms::{DomainInfo, KeyId, Request, Response, decide_blocking};
use conclave_proto::{Feature, record, v1};
use conclave_seal::membership::Placement;
use conclave_seal::{DomainInitInput, OperatorSplit, RecoveryKind, SealKind, init_domain};
use conclave_store::{Kind, MemoryStore, RecordId, Write, feature_level};
use prost::Message;
use zeroize::Zeroizing;

use crate::erasure::SweepLedger;
use crate::key_stores::new_devices;
use crate::ledger::Ledger;
use crate::repository::Repository;
use crate::site::{ACCOUNT, Site, Surroundings, new_member};
use crate::world::World;

const START_MS: u64 = 1_700_000_000_000;
/// No built-in role may store keys.
const STORING_ROLE: &str = "stores";
const STORING_POLICY: &str =
    r#"{"Statement": {"Effect": "Allow", "Action": "kms:*StoredKey*", "Resource": "*"}}"#;
/// The names of the domains, with their regions.
pub(crate) const PLACES: [(&str, &str); 2] = [("eu", "fra"), ("us", "iad")];

/// What a client needs to import material into a key. An RSA key takes longer than a whole history,
/// so the histories share these until a recovery ends their tokens.
#[derive(Clone)]
pub(crate) struct Import {
    pub(crate) domain: usize,
    pub(crate) key: KeyId,
    pub(crate) is_transit: bool,
    pub(crate) token: Vec<u8>,
    pub(crate) wrapped: [Vec<u8>; 4],
}

pub(crate) struct Start {
    sites: Vec<Site>,
    now_ms: u64,
    imports: Rc<Vec<Import>>,
}

impl Start {
    pub(crate) fn new(level: u32) -> Self {
        let sites = vec![new_site(0, level), new_site(1, level)];
        let mut start = Self { sites, now_ms: START_MS, imports: Rc::default() };
        let mut world = start.begin(u64::MAX);
        world.link_again();
        let mut create = |multi_region| {
            let origin = "EXTERNAL".to_owned();
            let request = v1::CreateKeyRequest { origin, multi_region, ..Default::default() };
            let Ok(Response::CreateKey(created)) = world.call(0, request) else { panic!() };
            KeyId::parse(&created.key_metadata.unwrap().key_id).unwrap()
        };
        let [local, transit, shared] = [create(false), create(false), create(true)];
        start.sites.clone_from(&world.sites);
        start.now_ms = world.outside.now_ms;
        world.replicate(0, shared);
        // The tokens must outlast the waiting periods of a history.
        world.outside.now_ms += 3_650 * DAY_MS;
        let keys = [(0, local), (0, transit), (0, shared), (1, shared)];
        let imports =
            keys.map(|(domain, key)| Import::new(&mut world, domain, key, key == transit).unwrap());
        Self { imports: Rc::new(imports.into()), ..start }
    }

    pub(crate) fn begin(&self, seed: u64) -> World {
        let entropy = SeededEntropy::from_number(seed);
        let requests = (seed.wrapping_add(2) % (1 << 40)) << 20;
        World {
            outside: Surroundings { now_ms: self.now_ms, entropy, requests },
            sites: self.sites.clone(),
            standbys: self.sites.iter().map(|site| site.store.clone()).collect(),
            repositories: vec![Repository::default(); 3],
            shares: self.sites.iter().map(|site| vec![site.share.clone()]).collect(),
            imports: Rc::clone(&self.imports),
            devices: new_devices(),
            ledger: Ledger::default(),
            deletions: Vec::new(),
            delayed: Vec::new(),
            is_cut: false,
            log: Vec::new(),
        }
    }
}

impl Import {
    pub(crate) fn new(world: &mut World, at: usize, key: KeyId, is_transit: bool) -> Option<Self> {
        let request = Request::try_from(v1::GetParametersForImportRequest {
            key_id: key.to_string(),
            wrapping_algorithm: "RSAES_OAEP_SHA_256".to_owned(),
            wrapping_key_spec: "RSA_2048".to_owned(),
        });
        let site = &world.sites[at];
        let plan =
            site.with_context(&mut world.outside, |it| decide_blocking(it, &request.unwrap()));
        let parameters = v1::GetParametersForImportResponse::try_from(plan.unwrap().reply.ok()?);
        let parameters = parameters.unwrap();
        let public = EncryptingKey::from_spki(&parameters.public_key).unwrap();
        let wrapped = [1, 2, 3, 4].map(|byte| public.encrypt(Oaep::Sha256, &[byte; 32]).unwrap());
        Some(Self { domain: site.domain, key, is_transit, token: parameters.import_token, wrapped })
    }
}

fn new_site(domain: usize, level: u32) -> Site {
    let (name, region) = PLACES[domain];
    let mut entropy = SeededEntropy::from_number(u64::MAX - 1 - domain as u64);
    let input = DomainInitInput {
        domain_name: name.to_owned(),
        account: ACCOUNT.to_owned(),
        cluster: "test".to_owned(),
        members: vec![(new_member(&mut entropy), SealKind::Operator)],
        split: OperatorSplit::new(1, 1).unwrap(),
        recovery: RecoveryKind::X25519,
        now_ms: START_MS,
        creator: "first".to_owned(),
    };
    let init = init_domain(&input, &mut entropy).unwrap();
    let mut store = MemoryStore::new(init.keyring.domain().0);
    store.write(init.writes);
    let roles = ["key-administrator", "key-importer", "key-user", "operator", STORING_ROLE]
        .map(str::to_owned);
    let admin =
        record::Principal { name: "admin".to_owned(), roles: roles.into(), ..Default::default() };
    let policy = record::Tag { key: STORING_ROLE.to_owned(), value: STORING_POLICY.to_owned() };
    let role = record::Role {
        name: STORING_ROLE.to_owned(),
        policies: vec![policy],
        ..Default::default()
    };
    // Without deletion protection.
    let settings = record::AccessSettings {
        mode: "strict".to_owned(),
        approval_lifetime_seconds: 60,
        ..Default::default()
    };
    let mut put = |id: RecordId, plaintext: &[u8]| {
        Write::put(id, init.keyring.encrypt_record(&id, plaintext, &mut entropy))
    };
    let placement = record::Placement { regions: vec![region.into()], ..Default::default() };
    let mut writes = vec![
        feature_level::raise_to(level),
        Placement::parse(&placement).unwrap().to_write(),
        put(RecordId::singleton(Kind::AccessSettings), &settings.encode_to_vec()),
        put(init.keyring.name_id(Kind::Principal, ACCOUNT, "admin"), &admin.encode_to_vec()),
        put(init.keyring.name_id(Kind::Role, ACCOUNT, STORING_ROLE), &role.encode_to_vec()),
    ];
    writes.extend(Feature::Erasure.is_in(level).then(|| unwatched_until(0)));
    store.write(writes);
    let share = Zeroizing::new(init.operator_shares[0].expose().to_owned());
    let operator = conclave_seal::OperatorKeyRecord::RECORD.read(&store).unwrap().unwrap();
    let shares = std::slice::from_ref(&share);
    let (_, mut roots) =
        conclave_history::decrypt_roots(init.keyring.domain(), &operator, shares).unwrap();
    Site {
        domain,
        info: DomainInfo { name: name.to_owned(), account: ACCOUNT.to_owned() },
        region,
        repository: domain,
        store,
        keyring: Rc::new(init.keyring),
        root: Rc::new(roots.pop().unwrap().1),
        share,
        complete_after: 0,
        changes: Vec::new(),
        trimmed: 0,
        swept: SweepLedger::default(),
    }
}
