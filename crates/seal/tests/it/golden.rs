//! Golden bytes of all formats that are stored, replicated or written on paper. After a change,
//! nodes could not read the data of older versions.

use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::hmac_sha256;
use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::sharing::Share;
use conclave_proto::audit::Entry;
use conclave_seal::keyring::{EntryError, ImportTokenError};
use conclave_seal::kms::EncryptedDataKey;
use conclave_seal::operator_share::{self, OperatorShare};
use conclave_seal::shares::wrapped::UnwrapError;
use conclave_seal::{
    DomainId, EpochNumber, FileKey, IdentityKey, OperatorGeneration, OperatorKey,
    OperatorKeyRecord, OperatorSplit, RaftId, RecoveryKind, SealKind, ShareEpoch, ShareEpochs,
    WrappedShare,
};
use conclave_store::{Kind, RecordId};
use proptest::prelude::*;

use crate::fixture::TestDomain;

const DOMAIN: DomainId = DomainId(*b"conclave-domain!");

fn key(byte: u8) -> Key {
    Key::from_slice(&[byte; 32]).unwrap()
}

fn dealing(members: u64) -> (ShareEpoch, Vec<(RaftId, Share)>) {
    let members: Vec<RaftId> = (1..=members).map(|id| RaftId(10 * id)).collect();
    let epoch = ShareEpoch::deal(DOMAIN, EpochNumber(7), &key(0x42), &members).unwrap();
    let share = |&to: &RaftId| (to, epoch.derive_share(DOMAIN, &key(0x42), to).unwrap());
    let shares = members.iter().map(share).collect();
    (epoch, shares)
}

#[test]
fn a_dealing_of_two_of_three() {
    let (epoch, shares) = dealing(3);
    assert_eq!(epoch.threshold, 2);
    assert_eq!(
        shares.iter().map(|(_, share)| hex::encode(share.y.expose())).collect::<Vec<_>>(),
        TWO_OF_THREE
    );
    let mut complete = epoch.clone();
    epoch.holders.iter().for_each(|h| complete.acknowledge(h.raft_id, SealKind::Operator));
    let mut epochs = ShareEpochs { complete, pending: None, domain_key_due: false };
    assert_eq!(hex::encode(epochs.encode()), EPOCH_RECORD);
    assert_eq!(ShareEpochs::parse(&hex::decode(EPOCH_RECORD).unwrap()).unwrap(), epochs);

    let members: Vec<RaftId> = (1..=2).map(RaftId).collect();
    let mut later = ShareEpoch::deal(DOMAIN, EpochNumber(8), &key(0x43), &members).unwrap();
    later.acknowledge(RaftId(2), SealKind::Pkcs11);
    epochs.pending = Some(later);
    assert_eq!(hex::encode(epochs.encode()), PENDING_RECORD);
    assert_eq!(ShareEpochs::parse(&hex::decode(PENDING_RECORD).unwrap()).unwrap(), epochs);

    // Parsing refuses a wrong order, missing acknowledgements, and a nested dealing.
    let swapped = ShareEpochs {
        complete: epochs.pending.clone().unwrap(),
        pending: Some(epochs.complete.clone()),
        domain_key_due: false,
    };
    assert!(ShareEpochs::parse(&swapped.encode()).is_err());
    assert!(ShareEpochs::parse(&epoch.encode()).is_err());
    assert!(ShareEpoch::parse(&epochs.encode()).is_err());
}

/// With the record, k operator shares are enough to recover the root key.
#[test]
fn an_operator_key_record() {
    let operator = OperatorKey { generation: OperatorGeneration(1), key: key(0x0e) };
    let split = OperatorSplit::new(3, 5).unwrap();
    let shares = operator_share::deal(&operator, DOMAIN, split, &mut SeededEntropy::from_number(5));
    let signing_keys = operator_share::signing_keys(&shares.unwrap());
    let identity = IdentityKey::first(operator.identity_seed()).keys().clone();
    let mut record = operator.record(DOMAIN, split, signing_keys, identity, RecoveryKind::X25519);
    let entropy = &mut SeededEntropy::from_number(3);
    record.wrap_root(DOMAIN, EpochNumber(7), &key(0x42), entropy).unwrap();
    assert_eq!(hex::encode(record.encode()), OPERATOR_RECORD);
    let read = OperatorKeyRecord::parse(&hex::decode(OPERATOR_RECORD).unwrap()).unwrap();
    assert_eq!(read, record);
    assert!(operator.unwrap_root(DOMAIN, &read, EpochNumber(7)).unwrap().ct_eq(&key(0x42)));
    assert!(operator.unwrap_root(DOMAIN, &read, EpochNumber(8)).is_err());
    let other = OperatorKey { generation: OperatorGeneration(1), key: key(0x0f) };
    assert!(other.unwrap_root(DOMAIN, &read, EpochNumber(7)).is_err());
}

/// An independent implementation (PyPI's `cryptography`) has made the public key and both wraps.
#[test]
fn a_root_key_and_a_share_under_a_hybrid_recovery_key() {
    let bytes = |text: &str| hex::decode(text.trim()).unwrap();
    let stored = bytes(include_str!("../golden/hybrid-operator-key.hex"));
    let operator = OperatorKey { generation: OperatorGeneration(1), key: key(0x0e) };
    let read = OperatorKeyRecord::parse(&stored).unwrap();
    assert_eq!((read.recovery.kind(), read.exposed_domain_key), (RecoveryKind::Hybrid, 3));
    assert_eq!(read.encode(), stored);
    assert!(operator.unwrap_root(DOMAIN, &read, EpochNumber(7)).unwrap().ct_eq(&key(0x42)));
    let other = OperatorKey { generation: OperatorGeneration(1), key: key(0x0f) };
    assert!(other.unwrap_root(DOMAIN, &read, EpochNumber(7)).is_err());
    // A record must not also have a key of X25519, in field 7.
    assert!(OperatorKeyRecord::parse(&[&stored[..], &[0x3a, 32], &[9; 32]].concat()).is_err());

    let (epoch, shares) = dealing(3);
    let stored = bytes(include_str!("../golden/hybrid-share.hex"));
    let read = WrappedShare::parse(&stored).unwrap();
    assert_eq!(read.encode(), stored);
    let opened = read.unwrap(&operator, &epoch, (RaftId(20), "node-a")).unwrap();
    assert!(opened.y.ct_eq(&shares[1].1.y));
    assert!(read.unwrap(&other, &epoch, (RaftId(20), "node-a")).is_err());
}

#[test]
fn a_dealing_of_three_of_five() {
    let (epoch, shares) = dealing(5);
    assert_eq!(epoch.threshold, 3);
    assert_eq!(
        shares.iter().map(|(_, share)| hex::encode(share.y.expose())).collect::<Vec<_>>(),
        THREE_OF_FIVE
    );
    for (raft_id, share) in &shares {
        let again = epoch.derive_share(DOMAIN, &key(0x42), *raft_id).unwrap();
        assert!(again.x == share.x && again.y.ct_eq(&share.y));
    }
}

#[test]
fn the_text_of_an_operator_share() {
    let share = OperatorShare {
        domain: DOMAIN,
        generation: OperatorGeneration(1),
        threshold: 3,
        share: Share { x: 2, y: key(0x17) },
    };
    assert_eq!(share.to_text().expose(), OPERATOR_SHARE);
    let read = OperatorShare::from_text(OPERATOR_SHARE).unwrap();
    assert!(read.share.y.ct_eq(&share.share.y));
}

#[test]
fn a_wrapped_share() {
    let (epoch, shares) = dealing(3);
    let operator = OperatorKey { generation: OperatorGeneration(1), key: key(0x0e) };
    let split = OperatorSplit::new(1, 1).unwrap();
    let identity = IdentityKey::first(operator.identity_seed()).keys().clone();
    let record = operator.record(DOMAIN, split, Vec::new(), identity, RecoveryKind::X25519);
    let (entropy, own) = (&mut SeededEntropy::from_number(1), ("node-a", &shares[1].1));
    let wrapped =
        WrappedShare::wrap_for_operators(&record, DOMAIN, epoch.number, own, entropy).unwrap();
    assert_eq!(hex::encode(wrapped.encode()), WRAPPED_SHARE);
    let read = WrappedShare::parse(&hex::decode(WRAPPED_SHARE).unwrap()).unwrap();
    let opened = read.unwrap(&operator, &epoch, (RaftId(20), "node-a")).unwrap();
    assert!(opened.y.ct_eq(&shares[1].1.y));

    // Unwrapping needs the right node name, x coordinate and operator key.
    assert!(read.unwrap(&operator, &epoch, (RaftId(20), "node-b")).is_err());
    assert!(read.unwrap(&operator, &epoch, (RaftId(30), "node-a")).is_err());
    let other = OperatorKey { generation: OperatorGeneration(1), key: key(0x0f) };
    assert!(read.unwrap(&other, &epoch, (RaftId(20), "node-a")).is_err());
}

#[test]
fn a_share_under_a_kms_key() {
    let (epoch, shares) = dealing(3);
    let arn = "arn:aws:kms:eu:111122223333:key/1".parse().unwrap();
    let keys = (&key(0x0d), EncryptedDataKey { key: arn, ciphertext: vec![0xcc; 4] });
    let (entropy, own) = (&mut SeededEntropy::from_number(1), ("node-a", &shares[1].1));
    let wrapped = WrappedShare::wrap_for_kms(keys, DOMAIN, epoch.number, own, entropy);
    assert_eq!(hex::encode(wrapped.encode()), KMS_SHARE);
    let read = WrappedShare::parse(&hex::decode(KMS_SHARE).unwrap()).unwrap();
    assert!(read.decrypt_with(&key(0x0d), "node-a").unwrap().ct_eq(shares[1].1.y.expose()));
    assert!(read.decrypt_with(&key(0x0d), "node-b").is_err());
    assert!(read.decrypt_with(&key(0x0e), "node-a").is_err());
}

#[test]
fn a_share_under_a_key_file() {
    let (epoch, shares) = dealing(3);
    let key = FileKey::parse(FILE_KEY).unwrap();
    assert_eq!(*key.to_text(), FILE_KEY);
    let entropy = &mut SeededEntropy::from_number(1);
    let own = ("node-a", &shares[1].1);
    let wrapped = WrappedShare::wrap_for_file(&key, DOMAIN, epoch.number, own, entropy);
    assert_eq!(hex::encode(wrapped.encode()), FILE_SHARE);
    let read = WrappedShare::parse(&hex::decode(FILE_SHARE).unwrap()).unwrap();
    assert!(read.decrypt_with_file_key(&key, "node-a").unwrap().ct_eq(shares[1].1.y.expose()));
}

#[test]
fn a_wrong_key_file_is_told_from_a_damaged_share() {
    let key = FileKey::parse(FILE_KEY).unwrap();
    let other = FileKey::generate(&mut SeededEntropy::from_number(1));
    let bytes = hex::decode(FILE_SHARE).unwrap();
    let share = WrappedShare::parse(&bytes).unwrap();
    assert_eq!(
        share.decrypt_with_file_key(&other, "node-a").err(),
        Some(UnwrapError::OtherFileKey)
    );
    assert_eq!(share.decrypt_with_file_key(&key, "node-b").err(), Some(UnwrapError::NotAuthentic));
    // The bytes include the domain, the epoch, the x coordinate and the key check.
    for position in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[position] ^= 1;
        let Ok(share) = WrappedShare::parse(&damaged) else { continue };
        let error = share.decrypt_with_file_key(&key, "node-a").err();
        assert_eq!(error, Some(UnwrapError::NotAuthentic), "byte {position}");
    }
}

#[test]
fn golden_salt_of_a_packed_entry() {
    let keyring = TestDomain::at_level(1, 1, 1, 1).init.keyring;
    let entry = Entry { action: "Encrypt".into(), outcome: 1, ..Entry::default() };
    let dictionary = conclave_audit::packed::Dictionary::Original;
    let mut encrypted =
        keyring.encrypt_packed_entry(&entry, dictionary, &mut SeededEntropy::from_number(2));
    assert!(keyring.decrypt_opening(&encrypted).unwrap().ct_eq(&[0x01, 0x80, 0x22, 0x80, 0x01]));

    let (_, key) = keyring.every_key().into_iter().find(|(name, _)| *name == "audit key").unwrap();
    let salt = hmac_sha256(&key, &[b"conclave/audit-salt/v1", &encrypted.ciphertext[..24]]);
    let decrypted = keyring.decrypt_entry(&encrypted).unwrap();
    assert_eq!((decrypted.salt, decrypted.entry), (salt, entry));
    encrypted.commitment[0] ^= 1;
    assert_eq!(keyring.decrypt_entry(&encrypted).unwrap_err(), EntryError::Commitment);
}

#[test]
fn an_encrypted_record_and_the_derived_ids() {
    let keyring = TestDomain::at_level(1, 1, 1, 1).init.keyring;
    let id = RecordId::new(Kind::Key, [9; 16]);
    let blob = keyring.encrypt_record(&id, b"content", &mut SeededEntropy::from_number(2));
    assert_eq!(hex::encode(&blob), ENCRYPTED_RECORD);
    let opened = keyring.decrypt_record(&id, &hex::decode(ENCRYPTED_RECORD).unwrap()).unwrap();
    assert!(opened.ct_eq(b"content"));

    let content = Secret::copy_from(b"content");
    let token =
        keyring.encrypt_import_token(&[9; 16], &content, &mut SeededEntropy::from_number(4));
    assert_eq!(hex::encode(&token), IMPORT_TOKEN);
    assert!(keyring.decrypt_import_token(&[9; 16], &token).unwrap().ct_eq(b"content"));
    let refused = |key_id: &[u8; 16], token: &[u8]| {
        assert_eq!(
            keyring.decrypt_import_token(key_id, token).unwrap_err(),
            ImportTokenError::NotAuthentic
        );
    };
    refused(&[8; 16], &token);
    refused(&[9; 16], &token[..3]);
    for at in 0..token.len() {
        let mut damaged = token.clone();
        damaged[at] ^= 1;
        refused(&[9; 16], &damaged);
    }

    let name = keyring.name_id(Kind::Alias, "000000000042", "alias/a");
    let token = keyring.idempotency_key("alice", "request-1");
    assert_eq!(hex::encode(name.to_bytes()), NAME_ID);
    assert_eq!(hex::encode(token), IDEMPOTENCY_KEY);
    assert_eq!(hex::encode(keyring.derived_key_id(&token)), KEY_ID);
    // Computed by another implementation.
    assert_eq!(hex::encode(keyring.derived_grant_id(&token)), GRANT_ID);
}

proptest! {
    /// Bytes from a disk, a peer or a person must never cause a panic.
    #[test]
    fn no_bytes_make_a_parser_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), at in 0..120usize) {
        let _ = ShareEpochs::parse(&bytes);
        let _ = WrappedShare::parse(&bytes);
        let _ = OperatorKeyRecord::parse(&bytes);
        let _ = OperatorShare::from_text(&String::from_utf8_lossy(&bytes));
        let mut damaged = hex::decode(WRAPPED_SHARE).unwrap();
        let spot = at % damaged.len();
        damaged.splice(spot..=spot, bytes.iter().take(2).copied());
        let _ = WrappedShare::parse(&damaged);
        let mut damaged = hex::decode(EPOCH_RECORD).unwrap();
        damaged.splice(at..=at, bytes.iter().take(2).copied());
        let _ = ShareEpochs::parse(&damaged);
    }
}

const TWO_OF_THREE: [&str; 3] = [
    "1f33147ac93d9b863464c0752ad3f2f5f7ce51bd1d7363d8f376fbb3bbbd00d8",
    "f8a0ee324fbcebd1ae0e5d2c927b3937334164a7fc20006d3b2a2bbbaba7c66d",
    "a5d1b80ac4c33215d828df1bfaea898086cd7758a31121f78a1e924a525884f7",
];
const THREE_OF_FIVE: [&str; 5] = [
    "6e2cb65f12f7bb457bae2cf9c70a449a68a69007d8e1a44d394f67aa53a45c13",
    "270ea8d63681e0d335b5385eebc27a98116ca72e34e9e33cbc80c4af4bfe5183",
    "0b605ccb663419d40c5956e56e8a7c403b88756bae4a0533c78de1475a184fd2",
    "7cace9ffd7212a31b86718a5dd19e232f8c7e02fd1fad8258590481bfc96d84c",
    "50c21de28794d336818b761e5851e4ead223326a4b593e2afe9d6df3ed70c61d",
];
const EPOCH_RECORD: &str = "080710022232080a10011a20db73853f06ddb1043a4d6e7651d860fe9d6564f283908724bc8a3e599ea1df7920012a086f70657261746f722232081410021a20cac0a0bc272da90a7fa2762f2726497741eca1f7251b52208cc1cbd9c571bc4c20012a086f70657261746f722232081e10031a2064008838c433a0bbf29e5975be0ec5d6bf9e2ed5c570d3ed4abb26b70d8f565720012a086f70657261746f722a200ef9ff98bb7092e4a2322efed95b1127c8baa3ce7b49841d4861b34ca239970c";
const PENDING_RECORD: &str = "080710022232080a10011a20db73853f06ddb1043a4d6e7651d860fe9d6564f283908724bc8a3e599ea1df7920012a086f70657261746f722232081410021a20cac0a0bc272da90a7fa2762f2726497741eca1f7251b52208cc1cbd9c571bc4c20012a086f70657261746f722232081e10031a2064008838c433a0bbf29e5975be0ec5d6bf9e2ed5c570d3ed4abb26b70d8f565720012a086f70657261746f722a200ef9ff98bb7092e4a2322efed95b1127c8baa3ce7b49841d4861b34ca239970c328001080810022226080110011a20863dd7815780b35e5ce922035971488bc1f74a2f634a64551c50eda662e9830a2230080210021a201d9990e7923d8e165eb24929775fa003b4a4d47fe841d4891bf0ca3976e43b9e20012a06706b637331312a20a88b4259cd9db08e63f25a11fcebd9e91ac845803556f8990b403fe3c8d0dcef";
const OPERATOR_RECORD: &str = "0801100318052220fea5ea2735261d3ce9622357fbadb8d9412d6a2903fcd6e62e8db6c63b9fe7883a20fd183c4eba9fc7724e7af891460fa189f2bd14fb50a0d074be1d513c3044da42425408071250e182ceb9c24f4bb0d801007d1d389b2ccf32480f4a0682a0eda4c6c23d13701764afed5ebed3c4a02eb4e16be19d4283599a4fc5f4e3762a6025291e2065f493f036cc58b20c3f00a6fae6e8a91c3d4f5220fe45c45773baacde1c5f17038e9be42d7bde1bbd2be1b81039fd8c58d67388b052205cf637aea18f78ea63d3da4e12b2ebca8d79fb9db1f8a51210b02f9ba24d43f652207b6f5b5c8e3eee6da764c71e727ac4f8f9c4a695a09dd6a422cfe0e5646eeb8152200d6043c876c4c195e6472022d16153368b1f10bff40a2bc1a2588d9adb4a35da52208d06c50ea9f962196d1bdadfe70831ad6ffde5acf86416a76c3a245298d73dcd62205bdee9abff809c0b15be120dc0b0ca8f009e1af1bf3db0fe95311f3173d03c9c";
const OPERATOR_SHARE: &str = "conclave-operator-share-1:ChBjb25jbGF2ZS1kb21haW4hEAEYAyACKiAXFxcXFxcXFxcXFxcXFxcXFxcXFxcXFxcXFxcXFxcXFw:4d8a8b9e";
const WRAPPED_SHARE: &str = "08011210636f6e636c6176652d646f6d61696e21180720022a086f70657261746f7230013a5023921f01bf476d4747a9d2cf4abb3958ee5b80e27c281515a032d53cd9a738670a5825fed61a2251c2c8bdef447013a1bbcd373ac5311a1c091ca6d6d6ca65dcb2e2ca38bf0a2bf6fa92956735524e6b";
const KMS_SHARE: &str = "08011210636f6e636c6176652d646f6d61696e21180720022a036b6d733a486b340be3d3342b0dde7a1fe0b56d5c2bab9a1dacb8786319724272999250df60b639ebf74b9c70f8f8d37f0fcd3741145592fb9592a23a959bb99631ec8e55fadb5759c31621fcad422161726e3a6177733a6b6d733a65753a3131313132323232333333333a6b65792f314a04cccccccc";
const FILE_KEY: &str = "DQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQ0=\n";
const FILE_SHARE: &str = "08011210636f6e636c6176652d646f6d61696e21180720022a0466696c653a486b340be3d3342b0dde7a1fe0b56d5c2bab9a1dacb878631909ead5eedf21354d0ad2c981801023d9446e35b4ad101a17d8a0e05593905fc200cd106dd8d02c3b9a87b4136739e1545210cb41a72208300fc7160880afa0cc38ef";
const ENCRYPTED_RECORD: &str = "080110011a2f966148a039e16e440912cac711864f49c99ad4d42dc3c1c425e76eeaf8330bbb774e748c3a113647eaea55fd978811";
const IMPORT_TOKEN: &str = "0000000150893928fe6399ecf9a19432c073fd339cc24627faf27efb173999cb7f8a48777a2897426395f24df971ad8a44fb56";
const NAME_ID: &str = "419fcff3c4fd121a38a1576ac0023b88a4";
const IDEMPOTENCY_KEY: &str = "d271969792c5c9f58c1ecdbf10c5bdc6e9aa14600d57f2e557c8b3955b11d2dd";
const KEY_ID: &str = "85fe33cb186c45caa7cb20ff8e1a5bf9";
const GRANT_ID: &str = "10c7cdc07c10ab32584ffae134feac7d";
