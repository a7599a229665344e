//! The inheritance of unknown fields, and the messages in which a new field needs a feature level.

use std::collections::BTreeMap;

use conclave_proto::record;
use conclave_proto::schema::Schema;
use conclave_proto::unknown_fields::UnknownFields;
use prost::Message;
use prost::encoding::bytes::encode as encode_bytes;

/// `record::Key` in a newer version.
#[derive(Clone, PartialEq, Message)]
struct NewerKey {
    #[prost(message, repeated, tag = "3")]
    tags: Vec<NewerTag>,
    #[prost(message, repeated, tag = "7")]
    backing_keys: Vec<NewerBackingKey>,
    /// Reserved in `record::Key`.
    #[prost(uint32, tag = "8")]
    retired: u32,
    #[prost(message, optional, tag = "15")]
    pending: Option<NewerBackingKey>,
    #[prost(string, repeated, tag = "900")]
    notes: Vec<String>,
    #[prost(fixed64, tag = "901")]
    count: u64,
}

#[derive(Clone, PartialEq, Message)]
struct NewerTag {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(uint32, tag = "900")]
    note: u32,
}

#[derive(Clone, PartialEq, Message)]
struct NewerBackingKey {
    #[prost(bytes = "vec", tag = "4")]
    id: Vec<u8>,
    #[prost(uint32, tag = "900")]
    note: u32,
}

fn schema(name: &str) -> &'static Schema {
    Schema::find(&format!("conclave.{name}")).unwrap()
}

/// Changes `newer` as this version does.
fn rewrite(newer: &NewerKey, change: impl FnOnce(&mut record::Key)) -> NewerKey {
    let old = newer.encode_to_vec();
    let mut key = record::Key::decode(&old[..]).unwrap();
    change(&mut key);
    let unknown = UnknownFields::find(schema("record.v1.Key"), &old).unwrap();
    let merged = unknown.copy_into(&key.encode_to_vec()).unwrap();
    assert_eq!(record::Key::decode(&merged[..]).unwrap(), key, "a known field has changed");
    assert_eq!(unknown.copy_into(&merged).unwrap(), merged, "a second pass has added fields");
    NewerKey::decode(&merged[..]).unwrap()
}

#[test]
fn unknown_fields_survive_and_a_reserved_field_does_not() {
    let notes = vec!["a".to_owned(), "b".to_owned()];
    let newer = NewerKey { notes, count: 7, retired: 1, ..Default::default() };
    let rewritten = rewrite(&newer, |key| key.description = "changed".to_owned());
    assert_eq!(rewritten, NewerKey { retired: 0, ..newer });
}

#[test]
fn the_field_of_a_list_element_follows_the_element_and_not_the_position() {
    let tag = |key: &str, note| NewerTag { key: key.to_owned(), note };
    let newer = NewerKey { tags: vec![tag("a", 1), tag("b", 2)], ..Default::default() };
    let rewritten = rewrite(&newer, |key| {
        key.tags.remove(0);
        key.tags[0].value = "changed".to_owned();
        key.tags.push(record::Tag { key: "c".to_owned(), value: String::new() });
    });
    assert_eq!(rewritten.tags, [tag("b", 2), tag("c", 0)]);
}

#[test]
fn pending_material_takes_its_field_into_the_list_of_versions() {
    let version = |id, note| NewerBackingKey { id: vec![id], note };
    let (backing_keys, pending) = (vec![version(1, 1)], Some(version(2, 2)));
    let rewritten = rewrite(&NewerKey { backing_keys, pending, ..Default::default() }, |key| {
        let next = record::BackingKey { id: vec![3], ..Default::default() };
        key.backing_keys
            .push(record::BackingKey { version: 2, ..key.pending.replace(next).unwrap() });
    });
    assert_eq!(rewritten.backing_keys, [version(1, 1), version(2, 2)]);
    assert_eq!(rewritten.pending, Some(version(3, 0)));
}

/// A stolen member can write any bytes into a record.
#[test]
fn a_malformed_or_endless_record_has_no_fields_to_keep() {
    let epochs = schema("record.v1.ShareEpoch");
    let mut record = NewerTag { key: String::new(), note: 1 }.encode_to_vec();
    assert!(UnknownFields::find(epochs, &record).is_some());
    assert!(UnknownFields::find(epochs, &[&record[..], &[0x32, 0x7f]].concat()).is_none());
    for _ in 0..10_000 {
        encode_bytes(6, &std::mem::take(&mut record), &mut record);
    }
    assert!(UnknownFields::find(epochs, &record).is_none());
}

/// Nodes re-encode the listed messages, nested messages included, and then apply or verify the result.
/// An older node cannot ignore a new field there.
#[test]
fn messages_that_every_node_must_understand_have_no_new_field() {
    fn collect(schema: &'static Schema, found: &mut BTreeMap<&'static str, usize>) {
        if found.insert(schema.name, schema.fields.len()).is_none() {
            schema.fields.iter().filter_map(|it| it.message()).for_each(|it| collect(it, found));
        }
    }
    let count_fields = |name| {
        let mut found = BTreeMap::new();
        collect(schema(name), &mut found);
        found.values().sum::<usize>()
    };
    for (name, fields) in [
        ("store.v1.Command", 55),
        ("store.v1.SnapshotItem", 69),
        ("audit.v1.Entry", 34),
        ("audit.v1.ChainEntry", 11),
        ("audit.v1.ApprovalStatement", 13),
        ("record.v1.ShareEpoch", 11),
        ("record.v1.OperatorKey", 14),
    ] {
        assert_eq!(
            count_fields(name),
            fields,
            "{name} has changed: tie the change to a feature level (docs/formats.md), then correct this number"
        );
    }
}
