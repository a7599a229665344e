//! TTLV: the standard's examples, the limits, and round trips.

use conclave_agent::kmip::{Item, Tag, TtlvError, Value};
use proptest::collection::vec;
use proptest::prelude::*;

const TAG: Tag = Tag([0x42, 0x00, 0x20]);

fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text.replace(' ', "")).unwrap()
}

/// The examples of KMIP 1.4, section 9.1.2.
#[test]
fn each_type_has_the_encoding_of_the_standard() {
    let big = "00000000 03FD35EB 6BC2DF46 18080000";
    let fields = vec![Item::new(Tag([0x42, 0, 4]), 254_u32), Item::new(Tag([0x42, 0, 5]), 255_i32)];
    for (value, encoding) in [
        (Value::Integer(8), "02 00000004 00000008 00000000"),
        (Value::LongInteger(123_456_789_000_000_000), "03 00000008 01B69B4B A5749200"),
        (Value::BigInteger(unhex(big).into()), "04 00000010 00000000 03FD35EB 6BC2DF46 18080000"),
        (Value::Enumeration(255), "05 00000004 000000FF 00000000"),
        (Value::Boolean(true), "06 00000008 00000000 00000001"),
        (Value::from("Hello World"), "07 0000000B 48656C6C 6F20576F 726C6400 00000000"),
        (Value::Bytes(vec![1, 2, 3].into()), "08 00000003 01020300 00000000"),
        (Value::DateTime(1_205_495_800), "09 00000008 00000000 47DA67F8"),
        (Value::Interval(864_000), "0A 00000004 000D2F00 00000000"),
        (
            Value::Structure(fields),
            "01 00000020 42000405 00000004 000000FE 00000000 42000502 00000004 000000FF 00000000",
        ),
    ] {
        let item = Item::new(TAG, value);
        let encoding = unhex(&format!("420020 {encoding}"));
        assert_eq!(*item.encode(), encoding, "{item:?}");
        assert_eq!(Item::decode(&encoding), Ok(item));
    }
}

#[test]
fn malformed_items_are_refused() {
    for (encoding, error) in [
        ("420020 08 FFFFFFFF", TtlvError::Truncated),
        ("420020 08 00000003 010203", TtlvError::Truncated),
        ("420020 01 00000008 420020 08 00000008 01020304 05060708", TtlvError::Truncated),
        ("420020 01 00000004 42002008 00000000", TtlvError::Truncated),
        ("420020 08 00000000 00", TtlvError::TrailingBytes),
        ("420020 02 00000008 00000000 00000008", TtlvError::Value(TAG)),
        ("420020 04 00000004 00000001 00000000", TtlvError::Value(TAG)),
        ("420020 06 00000008 00000000 00000002", TtlvError::Value(TAG)),
        ("420020 07 00000001 FF000000 00000000", TtlvError::Value(TAG)),
        ("420020 0B 00000008 00000000 00000001", TtlvError::Value(TAG)),
    ] {
        assert_eq!(Item::decode(&unhex(encoding)), Err(error), "{encoding}");
    }
}

#[test]
fn structures_have_eight_levels() {
    let nest = |levels: usize| {
        (0..levels).fold(Item::new(TAG, true), |item, _| Item::new(TAG, vec![item]))
    };
    assert_eq!(Item::decode(&nest(8).encode()), Ok(nest(8)));
    assert_eq!(Item::decode(&nest(9).encode()), Err(TtlvError::TooDeep));
}

#[test]
fn debug_output_hides_byte_strings() {
    let item = Item::new(Tag::KEY_MATERIAL, b"secret".as_slice());
    assert_eq!(format!("{item:?}"), "Item { tag: key material, value: <6 bytes> }");
}

fn any_item() -> impl Strategy<Value = Item> {
    let primitive = prop_oneof![
        any::<i32>().prop_map(Value::Integer),
        any::<i64>().prop_map(Value::LongInteger),
        any::<[u8; 16]>().prop_map(|bytes| Value::BigInteger(bytes.to_vec().into())),
        any::<u32>().prop_map(Value::Enumeration),
        any::<bool>().prop_map(Value::Boolean),
        vec(any::<char>(), 0..10).prop_map(|chars| Value::Text(chars.into_iter().collect())),
        vec(any::<u8>(), 0..20).prop_map(|bytes| Value::Bytes(bytes.into())),
        any::<i64>().prop_map(Value::DateTime),
        any::<u32>().prop_map(Value::Interval),
    ];
    let leaf = (any::<[u8; 3]>(), primitive).prop_map(|(tag, value)| Item::new(Tag(tag), value));
    leaf.prop_recursive(6, 32, 4, |inner| {
        (any::<[u8; 3]>(), vec(inner, 0..4)).prop_map(|(tag, items)| Item::new(Tag(tag), items))
    })
}

proptest! {
    #[test]
    fn a_tree_survives_a_round_trip_and_no_part_of_it_parses(
        item in any_item(),
        cut in any::<prop::sample::Index>(),
    ) {
        let encoding = item.encode();
        prop_assert!(encoding.len().is_multiple_of(8));
        prop_assert_eq!(Item::decode(&encoding), Ok(item));
        let part = &encoding[..cut.index(encoding.len())];
        prop_assert_eq!(Item::decode(part), Err(TtlvError::Truncated));
    }
}
