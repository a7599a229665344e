//! The packed form of an entry: golden bytes, the way back, malformed input, and the terms that the
//! index finds in it.

use conclave_audit::encode_entry;
use conclave_audit::index::MemoryHost;
use conclave_audit::packed::{is_packed, pack, unpack};
use conclave_audit::parameters::{ACCOUNT, CALLER_ACCOUNT};
use conclave_crypto::sha256;
use conclave_proto::audit::{AccessCheck, Approval, ConditionValue, Entry, Opening, Outcome, Pair};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;

use crate::common::pair;

const KEY: &str = "arn:aws:kms:eu-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab";

fn encrypt_entry() -> Entry {
    Entry {
        time_ms: 300,
        request_id: "00112233-4455-6677-8899-aabbccddeeff".into(),
        principal: "pay".into(),
        certificate_serial: "0a1b2c3d".into(),
        source_address: "192.0.2.1:4711".into(),
        node: "n1".into(),
        region: "eu-1".into(),
        action: "Encrypt".into(),
        resources: vec![KEY.into()],
        parameters: vec![pair("EncryptionAlgorithm", "SYMMETRIC_DEFAULT")],
        outcome: Outcome::Success.into(),
        decided_by: vec![
            "key-policy#Enable IAM User Permissions".into(),
            "role:key-user/built-in#0".into(),
        ],
        roles: vec!["key-user".into()],
        checks: vec![AccessCheck {
            action: "kms:Encrypt".into(),
            resource: KEY.into(),
            allowed: true,
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Written out from the tables in the module's documentation.
#[test]
fn golden_packed_entries() {
    let encrypt = concat!(
        "01",
        "fbaf0d",
        "ac02",
        "3a00112233445566778899aabbccddeeff",
        "03706179",
        "39040a1b2c3d",
        "3bc00002011267",
        "026e31",
        "0465752d31",
        "80",
        "01614539061111222233333a1234abcd12ab34cd56ef1234567890ab",
        "0103929e",
        "01",
        "02b465aeb0b1",
        "01ae",
        "010b6a804801",
    );
    let rare = Entry {
        request_id: "00112233-4455-6677-8899-aabbccddeeff-999".into(),
        source_address: "[2001:db8::1]:443".into(),
        action: "Encrypt".into(),
        reason: "x".repeat(56),
        ..Default::default()
    };
    let rare_bytes = format!(
        "01a2423d00112233445566778899aabbccddeeff03e73c20010db8{}0101bb803838{}",
        "00".repeat(11),
        "78".repeat(56)
    );
    for (entry, golden) in [(encrypt_entry(), encrypt), (rare, &rare_bytes)] {
        let canonical = encode_entry(&entry);
        assert_eq!(hex::encode(pack(&canonical).unwrap()), golden);
        assert_eq!(unpack(&hex::decode(golden).unwrap()).unwrap(), canonical);
    }
}

/// A moved or changed word would make stored entries fail their commitments.
#[test]
fn golden_dictionary() {
    // An entry with only a request id. Each gap of a template gets the text "_".
    let text_of = |code: u8| {
        let packed = |gaps| [vec![1, 2, code], b"\x01_".repeat(gaps)].concat();
        let entry = (0..=3).find_map(|gaps| unpack(&packed(gaps)))?;
        Some(format!("{code} {}\n", Entry::decode(&entry[..]).unwrap().request_id))
    };
    let added: String = (196..=255).filter_map(text_of).collect();
    assert_eq!(added, "196 KeyVersion\n197 SourceKeyVersion\n198 DestinationKeyVersion\n");
    let table: String = (96..196).filter_map(text_of).collect();
    assert_eq!(
        hex::encode(sha256(&[table.as_bytes()])),
        "9bbbb2aa923ea44421d5e5ee85b97f211da9f7960ab32ffbe94f8edc0ca0e759",
        "{table}"
    );
}

#[test]
fn inner_messages_come_back_at_each_size_of_their_length() {
    for len in (110..135).chain(16_365..16_390) {
        let parameters = vec![pair("Policy", &"x".repeat(len))];
        let canonical = encode_entry(&Entry { parameters, ..encrypt_entry() });
        assert_eq!(pack(&canonical).and_then(|it| unpack(&it)), Some(canonical), "{len}");
    }
}

#[test]
fn an_opening_is_not_taken_for_a_packed_entry() {
    let opening = Opening { salt: vec![1; 32], entry: encode_entry(&encrypt_entry()) };
    assert!(!is_packed(&opening.encode_to_vec()));
    assert!(is_packed(&pack(&opening.entry).unwrap()));
}

#[test]
fn a_field_of_a_newer_version_is_never_dropped() {
    let field_21 = [0xa8, 0x01, 0x01];
    assert_eq!(pack(&[&encode_entry(&encrypt_entry())[..], &field_21].concat()), None);
}

#[test]
fn cut_extended_and_expanding_entries_are_refused() {
    let packed = pack(&encode_entry(&encrypt_entry())).unwrap();
    for len in 0..packed.len() {
        assert_eq!(unpack(&packed[..len]), None, "{len}");
    }
    assert_eq!(unpack(&[&packed[..], &[0]].concat()), None);
    // `count` resources: a text of 16,384 bytes, and its repetitions.
    let repeated = |count: u8| {
        let head = [1, 0x80, 0x04, count, 56, 0x80, 0x80, 0x01];
        unpack(&[&head[..], &[b'x'; 16_384], &vec![64; usize::from(count) - 1]].concat())
    };
    assert!(repeated(3).is_some());
    assert_eq!(repeated(4), None);
}

/// Whether the index makes every search read an entry with this plaintext.
fn is_indexed_as_unreadable(plaintext: &[u8]) -> bool {
    // An empty plaintext does not decrypt.
    let mark = MemoryHost::hash_block(&[b""])[0];
    MemoryHost::hash_block(&[plaintext]).contains(&mark)
}

#[test]
fn the_index_marks_exactly_the_entries_that_do_not_unpack() {
    let packed = pack(&encode_entry(&encrypt_entry())).unwrap();
    assert!(!is_indexed_as_unreadable(&packed));
    assert!((1..packed.len()).all(|len| is_indexed_as_unreadable(&packed[..len])));
    // Empty resources have no text, but two bytes each in the canonical encoding.
    for (count, is_readable) in [(32_256, true), (32_257, false)] {
        let mut packed = vec![1, 0x80, 0x04];
        prost::encoding::encode_varint(count, &mut packed);
        packed.resize(packed.len() + count as usize, 0);
        assert_eq!(unpack(&packed).is_some(), is_readable);
        assert_eq!(is_indexed_as_unreadable(&packed), !is_readable);
    }
}

/// The hashes of an entry's terms, each from an `Opening` that has nothing but the term's field.
fn hash_fields_one_by_one(entry: &Entry) -> Vec<u32> {
    let checked = entry.checks.iter().map(|check| &check.resource).filter(|it| !it.is_empty());
    let names_account = |it: &&Pair| [ACCOUNT, CALLER_ACCOUNT].contains(&it.name.as_str());
    let mut parts = vec![
        Entry { request_id: entry.request_id.clone(), ..Entry::default() },
        Entry { principal: entry.principal.clone(), ..Entry::default() },
        Entry { principal: entry.access_key_id.clone(), ..Entry::default() },
        Entry { action: entry.action.clone(), ..Entry::default() },
        Entry { outcome: entry.outcome, ..Entry::default() },
        Entry { temporary_roles: entry.temporary_roles.clone(), ..Entry::default() },
    ];
    for resource in entry.resources.iter().chain(checked) {
        parts.push(Entry { resources: vec![resource.clone()], ..Entry::default() });
    }
    for parameter in entry.parameters.iter().filter(names_account) {
        let parameters = vec![pair(ACCOUNT, &parameter.value)];
        parts.push(Entry { parameters, ..Entry::default() });
    }
    parts.iter().flat_map(|part| MemoryHost::hash_block(&[&encode_opening(part)])).collect()
}

fn encode_opening(entry: &Entry) -> Vec<u8> {
    Opening { salt: vec![1; 32], entry: encode_entry(entry) }.encode_to_vec()
}

/// Texts that have, or just miss, each special form.
fn text() -> impl Strategy<Value = String> + Clone {
    let pieces = [
        "",
        "0",
        "00",
        "0a",
        "0A",
        "abcd",
        "-",
        ":",
        "/",
        "#",
        "ä",
        "Encrypt",
        "kms:",
        "role:",
        "arn:aws:kms:",
        "arn:aws:iam::",
        ":key/",
        ":key/mrk-",
        ":alias/",
        ":user/",
        "000000000000",
        "1234abcd-12ab-34cd-56ef-1234567890ab",
        "1234ABCD-12ab-34cd-56ef-1234567890ab",
        "1234abcd-12ab-34cd-56ef-1234567890ab-",
        "7",
        "+7",
        "192.0.2.1:80",
        "192.0.2.1:080",
        "[::ffff:192.0.2.1]:80",
        "[2001:0db8::1]:80",
        "[fe80::1%2]:80",
        KEY,
    ];
    vec(prop::sample::select(pieces.to_vec()), 0..5).prop_map(|pieces| pieces.concat())
}

fn entry() -> impl Strategy<Value = Entry> {
    let name = prop_oneof![
        4 => text(),
        1 => prop::sample::select(vec![ACCOUNT, CALLER_ACCOUNT]).prop_map(str::to_owned),
    ]
    .boxed();
    let pairs = vec((name, text()).prop_map(|(name, value)| Pair { name, value }), 0..12);
    let values =
        (text(), vec(text(), 0..3)).prop_map(|(key, values)| ConditionValue { key, values });
    let check = (text(), text(), vec(values, 0..3), any::<bool>(), text()).prop_map(
        |(action, resource, values, allowed, explanation)| AccessCheck {
            action,
            resource,
            values,
            allowed,
            explanation,
        },
    );
    let parts = (any::<u64>(), vec(text(), 10), vec(vec(text(), 0..4), 3), vec(pairs, 3));
    (parts, vec(check, 0..3), prop::option::of(vec(any::<u8>(), 0..9))).prop_map(
        |((time_ms, texts, lists, pairs), checks, statement)| Entry {
            time_ms,
            request_id: texts[0].clone(),
            retry_of: texts[1].clone(),
            principal: texts[2].clone(),
            certificate_serial: texts[3].clone(),
            source_address: texts[4].clone(),
            node: texts[5].clone(),
            region: texts[6].clone(),
            action: texts[7].clone(),
            resources: lists[0].clone(),
            parameters: pairs[0].clone(),
            encryption_context: pairs[1].clone(),
            outcome: (time_ms % 4) as i32,
            reason: texts[8].clone(),
            decided_by: lists[1].clone(),
            access_key_id: texts[9].clone(),
            roles: lists[2].clone(),
            checks,
            approval: statement.map(|statement| Approval { statement, signatures: vec![] }),
            temporary_roles: pairs[2].clone(),
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn every_entry_packs_and_comes_back_exactly(entry in entry()) {
        let canonical = encode_entry(&entry);
        let packed = pack(&canonical);
        prop_assert_eq!(packed.and_then(|it| unpack(&it)), Some(canonical));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(7),
        ..ProptestConfig::with_cases(48)
    })]

    #[test]
    fn a_block_in_either_form_has_the_terms_of_its_fields(entries in vec(entry(), 1..4)) {
        let mut expected: Vec<u32> = entries.iter().flat_map(hash_fields_one_by_one).collect();
        expected.sort_unstable();
        expected.dedup();
        let packed: Vec<_> = entries.iter().map(|it| pack(&encode_entry(it)).unwrap()).collect();
        let openings: Vec<_> = entries.iter().map(encode_opening).collect();
        for form in [packed, openings] {
            let plaintexts: Vec<&[u8]> = form.iter().map(Vec::as_slice).collect();
            prop_assert_eq!(&MemoryHost::hash_block(&plaintexts), &expected);
        }
    }
}
