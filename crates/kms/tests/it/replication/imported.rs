//! Multi-region keys with imported material, which no message carries.

use conclave_kms::links::FollowUp;
use conclave_kms::{AwsEnum, KeySpec, KeyUsage};
use conclave_proto::v1;

use super::world::*;
use crate::common::encrypt;
use crate::import_helpers::{AES, ImportParams, material, round_trip};

const INVALID_STATE: &str = "KMSInvalidStateException";
const INCORRECT: &str = "IncorrectKeyMaterialException";

/// A symmetric key in `eu` with a replica in `ie`. A byte stands for 32 bytes of material.
struct Imported {
    world: World,
    key: String,
    params: [ImportParams; 2],
}

impl Imported {
    fn without_material() -> Self {
        let mut world = World::linked();
        let origin = "EXTERNAL".to_owned();
        let key = world.create(v1::CreateKeyRequest { origin, ..Default::default() });
        world.replicate(EU, &key, IE);
        let params = [EU, IE].map(|at| ImportParams::new(&mut world[at], &key, AES));
        Self { world, key, params }
    }

    /// Both copies have the material 1.
    fn new() -> Self {
        let mut test = Self::without_material();
        test.import(EU, 1);
        test.import(IE, 1);
        test
    }

    fn request(&self, at: usize, byte: u8) -> v1::ImportKeyMaterialRequest {
        self.params[at].request(&[byte; 32])
    }

    #[track_caller]
    fn import(&mut self, at: usize, byte: u8) -> String {
        let request = self.request(at, byte);
        self.commit(at, request)
    }

    #[track_caller]
    fn import_new(&mut self, at: usize, byte: u8) -> String {
        let import_type = "NEW_KEY_MATERIAL".to_owned();
        let request = v1::ImportKeyMaterialRequest { import_type, ..self.request(at, byte) };
        self.commit(at, request)
    }

    /// Returns the id of the material.
    #[track_caller]
    fn commit(&mut self, at: usize, request: v1::ImportKeyMaterialRequest) -> String {
        let response: v1::ImportKeyMaterialResponse = self.world.get(at, request);
        self.world.drain();
        response.key_material_id.unwrap()
    }

    fn delete(&mut self, at: usize, id: &str) {
        let (key_id, key_material_id) = (self.key.clone(), id.to_owned());
        self.world.must(at, v1::DeleteImportedKeyMaterialRequest { key_id, key_material_id });
        self.world.drain();
    }

    /// The state of the key, then the two states of each material.
    fn line(&mut self, at: usize) -> String {
        assert_eq!(self.world[at].material_received, 0, "imported material has travelled");
        let (key_id, include_key_material) = (self.key.clone(), "ALL_KEY_MATERIAL".to_owned());
        let list =
            v1::ListKeyRotationsRequest { key_id, include_key_material, ..Default::default() };
        let listed: v1::ListKeyRotationsResponse = self.world.get(at, list);
        let mut line = self.world.describe(at, &self.key).key_state;
        for entry in listed.rotations {
            line += &format!(" {}/{}", entry.key_material_state(), entry.import_state());
        }
        line
    }
}

#[test]
fn material_goes_to_the_primary_first_and_then_to_each_replica() {
    let mut test = Imported::without_material();
    assert_eq!(test.line(IE), "PendingImport");
    test.world.refuse(IE, test.request(IE, 1), INCORRECT, "into the primary key in eu");

    // The response waits until the replica knows the id, so that the next call can import there.
    let (request, ivy) = (test.request(EU, 1).try_into().unwrap(), test.world[EU].caller("ivy"));
    let mut response = test.world.call_as(EU, &ivy, &request).reply.unwrap();
    assert_eq!(test.world.follow_up(EU, &request, &mut response), FollowUp::Waiting);
    test.world.drain();
    assert_eq!(test.world.follow_up(EU, &request, &mut response), FollowUp::Done);
    assert_eq!(test.line(EU), "Enabled CURRENT/IMPORTED");
    assert_eq!(test.line(IE), "PendingImport CURRENT/PENDING_IMPORT");
    test.world.refuse(IE, encrypt(&test.key, b"x"), INVALID_STATE, "pending import");
    test.world.refuse(EU, set_primary(&test.key, IE), INVALID_STATE, "pending import");
    test.world.refuse(IE, test.request(IE, 2), INCORRECT, "");

    test.import(IE, 1);
    assert_eq!(test.line(IE), "Enabled CURRENT/IMPORTED");
    let ciphertext = test.world[EU].encrypt(&test.key, b"x");
    assert!(test.world.decrypts(IE, &ciphertext));
}

#[test]
fn a_replica_of_an_asymmetric_or_hmac_key_takes_only_the_same_material() {
    let mut world = World::linked();
    for (spec, usage) in [
        (KeySpec::EccNistP256, KeyUsage::KeyAgreement),
        (KeySpec::Hmac256, KeyUsage::GenerateVerifyMac),
    ] {
        let (key_spec, key_usage) = (spec.name().to_owned(), usage.name().to_owned());
        let request = v1::CreateKeyRequest { key_spec, key_usage, ..Default::default() };
        let key = world.create(v1::CreateKeyRequest { origin: "EXTERNAL".to_owned(), ..request });
        let (own, other) = (material(spec, usage).0, material(spec, usage).0);
        let params = ImportParams::new(&mut world[EU], &key, AES);
        world.must(EU, params.request(&own));
        world.replicate(EU, &key, US);
        assert_eq!(world.line(US, &key), "REPLICA PendingImport v1 eu>us");

        let params = ImportParams::new(&mut world[US], &key, AES);
        world.refuse(US, params.request(&other), INCORRECT, "");
        world.must(US, params.request(&own));
        let output = round_trip(&mut world[EU], spec, usage, &key, None).unwrap();
        round_trip(&mut world[US], spec, usage, &key, Some(output)).unwrap();
    }
    assert_eq!(world[US].material_received, 0);
}

#[test]
fn a_rotation_waits_for_the_import_in_every_copy() {
    const WAITING: &str = "Enabled CURRENT/IMPORTED PENDING_MULTI_REGION_IMPORT_AND_ROTATION";
    let mut test = Imported::new();
    let id = test.import_new(EU, 2);
    assert_eq!(test.line(EU), format!("{WAITING}/IMPORTED"));
    assert_eq!(test.line(IE), format!("{WAITING}/PENDING_IMPORT"));
    test.world.refuse(EU, rotate(&test.key), INVALID_STATE, "first be imported in ie");
    test.world.refuse(EU, set_primary(&test.key, IE), INVALID_STATE, "pending key material");

    test.import(IE, 2);
    assert_eq!(test.line(EU), "Enabled CURRENT/IMPORTED PENDING_ROTATION/IMPORTED");
    // A deletion at the replica is local, and takes back the confirmation.
    test.delete(IE, &id);
    assert_eq!(test.line(EU), format!("{WAITING}/IMPORTED"));
    test.world.refuse(EU, rotate(&test.key), INVALID_STATE, "first be imported in ie");

    test.import(IE, 2);
    test.world.must(EU, rotate(&test.key));
    let ciphertext = test.world[EU].encrypt(&test.key, b"x");
    assert!(test.world.decrypts(IE, &ciphertext), "before the news of the rotation");
    test.world.drain();
    assert_eq!(test.line(IE), "Enabled NON_CURRENT/IMPORTED CURRENT/IMPORTED");
}

#[test]
fn only_the_deletion_of_pending_material_at_the_primary_reaches_the_replicas() {
    let mut test = Imported::new();
    let pending = test.import_new(EU, 2);
    test.import(IE, 2);
    test.delete(EU, &pending);
    assert_eq!([test.line(EU), test.line(IE)], ["Enabled CURRENT/IMPORTED"; 2]);

    let current = test.import(EU, 1);
    for (at, other) in [(EU, IE), (IE, EU)] {
        test.delete(at, &current);
        assert_eq!(test.line(at), "PendingImport CURRENT/PENDING_IMPORT");
        assert_eq!(test.line(other), "Enabled CURRENT/IMPORTED");
        test.import(at, 1);
    }
}

#[test]
fn each_copy_has_its_own_expiry() {
    for (at, other) in [(EU, IE), (IE, EU)] {
        let mut test = Imported::new();
        let expiring = v1::ImportKeyMaterialRequest {
            expiration_model: "KEY_MATERIAL_EXPIRES".to_owned(),
            valid_to_ms: Some(test.world[at].now_ms + DAY_MS),
            ..test.request(at, 1)
        };
        test.commit(at, expiring);
        assert!(test.world.run_scheduler(other, 2).is_empty());
        assert_eq!(test.world.run_scheduler(at, 0), ["DeleteExpiredKeyMaterial ok"]);
        test.world.drain();
        assert_eq!(test.line(at), "PendingImport CURRENT/PENDING_IMPORT");
        assert_eq!(test.line(other), "Enabled CURRENT/IMPORTED");
    }
}

#[test]
fn two_primaries_keep_their_material_and_stay_usable() {
    let mut test = Imported::new();
    let key = test.key.clone();
    test.world.remove_link(EU, IE);
    test.world.remove_link(IE, EU);
    test.world.must(IE, set_primary(&key, IE));
    let ciphertexts = [(EU, 2), (IE, 3)].map(|(at, byte)| {
        test.import_new(at, byte);
        test.world.must(at, rotate(&key));
        test.world[at].encrypt(&key, b"x")
    });
    test.world.link(EU, IE);
    assert_eq!(test.world.line(EU, &key), "REPLICA Enabled v2 ie>eu");
    assert_eq!(test.world.line(IE, &key), "PRIMARY Enabled v2 ie>eu");
    // The loser lacks the current material, and does not go back to the retired material.
    let meanwhile = test.world[EU].encrypt(&key, b"x");
    assert!(test.world.decrypts(EU, &meanwhile) && !test.world.decrypts(IE, &meanwhile));
    assert_eq!(test.world.findings(EU), ["rotation-undone ie"]);

    for (at, other, byte) in [(EU, IE, 3), (IE, EU, 2)] {
        assert!(test.world.decrypts(at, &ciphertexts[at]));
        assert!(!test.world.decrypts(at, &ciphertexts[other]));
        test.import(at, byte);
        assert!(test.world.decrypts(at, &ciphertexts[other]));
        assert_eq!(test.line(at), "Enabled NON_CURRENT/IMPORTED CURRENT/IMPORTED");
    }
    assert!(test.world.decrypts(IE, &meanwhile));
    assert_eq!(test.world.material_in_use(EU, &key), test.world.material_in_use(IE, &key));
}

#[test]
fn an_undone_rotation_is_named_until_the_primary_has_new_material() {
    let mut test = Imported::new();
    let key = test.key.clone();
    test.world.remove_link(EU, IE);
    test.world.remove_link(IE, EU);
    test.world.must(IE, set_primary(&key, IE));
    let own = test.import_new(EU, 2);
    test.world.must(EU, rotate(&key));
    test.world.link(EU, IE);
    assert_eq!(test.world.line(EU, &key), "REPLICA Enabled v1 ie>eu");
    assert_eq!(test.world.material_in_use(EU, &key), own);
    for at in [EU, IE] {
        assert_eq!(test.world.findings(at), ["rotation-undone ie"]);
    }

    let new = test.import_new(IE, 3);
    test.import(EU, 3);
    test.world.must(IE, rotate(&key));
    test.world.drain();
    for at in [EU, IE] {
        assert_eq!(test.world.material_in_use(at, &key), new);
        assert_eq!(test.world.findings(at), [""; 0]);
    }
}
