//! The key store of each domain, and its keys. The device outlives every history.

use conclave_kms::key_stores::read_key_stores;
use conclave_kms::{Account, KeyId, Request, Response};
use conclave_proto::record::KeyState;
use conclave_proto::{RefusalCause, v1};
use conclave_store::{Kind, View};
use conclave_test_devices::{Devices, PIN};

use crate::world::{PLAINTEXT, World};

const STORE: &str = "main";
/// The secrets that take turns as the default.
const DEFAULTS: [&str; 3] = ["default", "second", "third"];
/// The objects for a single key. The id of such a key is the same in every history.
const OWN_SECRET: &str = "own";
const PAIR: &str = "pair";

pub(crate) fn new_devices() -> Devices {
    let devices = Devices::default();
    devices.configure(STORE, Account::First);
    for (byte, name) in (1..).zip(DEFAULTS.into_iter().chain([OWN_SECRET])) {
        devices.add_secret(&format!("{STORE}.{name}"), [byte; 32]);
    }
    devices.add_seeded_pair(&format!("{STORE}.{PAIR}"), 1);
    devices
}

impl World {
    /// `conclave hsm connect`, with the PIN if the store needs one.
    pub(crate) fn connect_store(&mut self, at: usize) {
        let site = &self.sites[at];
        let stores = read_key_stores(&site.store, &site.keyring).unwrap();
        let key_store_password = PIN.to_owned();
        let custom_key_store_id = STORE.to_owned();
        match stores.first() {
            None => {
                let request = v1::CreateCustomKeyStoreRequest {
                    custom_key_store_name: STORE.to_owned(),
                    key_store_password,
                    ..Default::default()
                };
                self.call(at, request).unwrap();
            }
            Some((store, _)) if store.login.pin.is_empty() => {
                self.note(at, "StoreWithoutPin");
                let request = v1::UpdateCustomKeyStoreRequest {
                    custom_key_store_id: STORE.to_owned(),
                    key_store_password,
                    ..Default::default()
                };
                self.call(at, request).unwrap();
            }
            Some((store, _)) if store.is_connected => return,
            Some(_) => {}
        }
        let connected = self.call(at, v1::ConnectCustomKeyStoreRequest { custom_key_store_id });
        assert!(connected.is_ok(), "rule 2: a store does not connect\n{connected:?}");
    }

    /// Also deletes the store, which works only if it has no keys.
    pub(crate) fn disconnect_store(&mut self, at: usize) {
        let custom_key_store_id = STORE.to_owned();
        let request = v1::DisconnectCustomKeyStoreRequest { custom_key_store_id };
        self.run_or_delay(at, &Request::try_from(request).unwrap());
        let custom_key_store_id = STORE.to_owned();
        if self.call(at, v1::DeleteCustomKeyStoreRequest { custom_key_store_id }).is_ok() {
            let keys = self.list_store_keys(at);
            assert!(keys.is_empty(), "rule 2: a store is deleted with its keys\n{keys:?}");
        }
    }

    pub(crate) fn change_default_secret(&mut self, at: usize) {
        let request = v1::UpdateCustomKeyStoreRequest {
            custom_key_store_id: STORE.to_owned(),
            hsm_key: DEFAULTS[self.pick(DEFAULTS.len())].to_owned(),
            ..Default::default()
        };
        self.run_or_delay(at, &Request::try_from(request).unwrap());
    }

    pub(crate) fn create_store_key(&mut self, at: usize) {
        let mut request = v1::CreateKeyRequest {
            origin: "EXTERNAL_KEY_STORE".to_owned(),
            custom_key_store_id: STORE.to_owned(),
            ..Default::default()
        };
        match self.pick(5) {
            0 => OWN_SECRET.clone_into(&mut request.xks_key_id),
            1 => {
                PAIR.clone_into(&mut request.xks_key_id);
                "ECC_NIST_EDWARDS25519".clone_into(&mut request.key_spec);
                "SIGN_VERIFY".clone_into(&mut request.key_usage);
            }
            _ => "AWS_CLOUDHSM".clone_into(&mut request.origin),
        }
        if let Ok(Response::CreateKey(created)) = self.call(at, request) {
            self.encrypt(at, KeyId::parse(&created.key_metadata.unwrap().key_id).unwrap());
        }
    }

    /// Rule 2: the store counts its keys and lists their objects, and its pairs sign.
    pub(crate) fn check_store(&mut self, at: usize) {
        let keys = self.list_store_keys(at);
        let site = &self.sites[at];
        let stores = read_key_stores(&site.store, &site.keyring).unwrap();
        let count: u32 = stores.iter().map(|(_, count)| count).sum();
        assert!(count as usize == keys.len(), "rule 2: a store counts {count} keys\n{keys:?}");
        for key in keys {
            let stored = self.key(at, key).unwrap();
            let objects = &stores[0].0.objects;
            for needed in stored.backing_keys.iter().map(|it| it.object.as_ref().unwrap()) {
                let is_listed = objects.iter().any(|it| it.object.label.as_str() == needed.label);
                assert!(is_listed, "rule 2: no node would check an object\n{}", needed.label);
            }
            let is_pair = objects.iter().any(|it| it.is_pair && it.key == Some(key));
            self.connect_store(at);
            if is_pair && stored.state() == KeyState::Enabled {
                let request = v1::SignRequest {
                    key_id: key.to_string(),
                    message: PLAINTEXT.to_vec(),
                    signing_algorithm: "ED25519_SHA_512".to_owned(),
                    ..Default::default()
                };
                let signed = self.call(at, request);
                assert!(signed.is_ok(), "rule 2: a pair does not sign\n{signed:?}");
            }
        }
    }

    /// P15, for a ciphertext of `key` that has just decrypted. Notes how the key has come back.
    pub(crate) fn check_device_is_needed(&mut self, at: usize, key: KeyId, ciphertext: Vec<u8>) {
        self.devices.set_failing(true);
        let request = v1::DecryptRequest { ciphertext_blob: ciphertext, ..Default::default() };
        let decrypted = self.call(at, request);
        self.devices.set_failing(false);
        let is_refused =
            matches!(&decrypted, Err(it) if it.cause() == Some(RefusalCause::KeyStoreFailing));
        assert!(is_refused, "P15: a key of a store needs no device\n{decrypted:?}");

        let restored = format!("RestoreKey {:.10}", key.to_string());
        let event = match self.log.iter().rfind(|line| line.contains(&restored)) {
            Some(line) if line.contains("RevivedBy") => "RevivedStoreKeyOpens",
            Some(_) => "SalvagedStoreKeyOpens",
            None => "StoreKeyOpens",
        };
        self.note(at, event);
    }

    fn list_store_keys(&self, at: usize) -> Vec<KeyId> {
        let ids = self.sites[at].store.list(Kind::Key, None, usize::MAX).into_iter();
        ids.map(|id| KeyId::new(*id.id())).filter(|key| key.needs_key_store()).collect()
    }
}
