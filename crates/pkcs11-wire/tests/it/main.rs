//! The bytes of the messages. A loaded library outlives an upgrade of the agent, so they are fixed.

use conclave_pkcs11_wire::{
    Attribute, DATA_BYTES_MAX, Key, KeyName, Mechanism, Object, Request, Response, Slot, Value,
    WireError,
};
use cryptoki_sys::{CK_UNAVAILABLE_INFORMATION, CKR_FUNCTION_REJECTED, CKR_OK};

const MECHANISM: Mechanism = Mechanism { kind: 13, hash: 592, mgf: 2, salt_len: 32 };

fn name() -> KeyName {
    KeyName { label: "ca".to_owned(), id: [7; 32] }
}

fn numbers(values: &[u32]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_be_bytes()).collect()
}

fn name_bytes() -> Vec<u8> {
    [&numbers(&[2])[..], b"ca", &[7; 32]].concat()
}

#[test]
fn golden_pkcs11_requests() {
    let perform = Request::Perform { key: name(), mechanism: MECHANISM, data: vec![9] };
    let perform_bytes =
        [vec![1], numbers(&[63, 2]), name_bytes(), numbers(&[13, 592, 2, 32, 1]), vec![9]];
    let cases = [
        (Request::DescribeKeys, vec![1, 0, 0, 0, 4, 0, 0, 0, 1]),
        (Request::DescribeSlots, vec![1, 0, 0, 0, 4, 0, 0, 0, 3]),
        (perform, perform_bytes.concat()),
    ];
    for (request, bytes) in cases {
        assert_eq!(request.encode(), bytes);
        assert_eq!(Request::decode(&bytes), Ok(request));
    }
}

#[test]
fn golden_pkcs11_responses() {
    let attributes = vec![
        Attribute { kind: 358, value: Value::Numbers(vec![CK_UNAVAILABLE_INFORMATION]) },
        Attribute { kind: 17, value: Value::Sensitive },
        Attribute { kind: 1, value: Value::Bytes(vec![1]) },
    ];
    let key = Key {
        name: name(),
        key_bits: 2048,
        output_len: 256,
        mechanism_flags: 0x800,
        mechanisms: vec![MECHANISM],
        objects: vec![Object { attributes }],
    };
    let key_bytes = [
        name_bytes(),
        numbers(&[2048, 256, 0x800, 1, 13, 592, 2, 32]),
        numbers(&[1, 3, 358, 2, 1, u32::MAX, 17, 3, 1, 1, 1]),
        vec![1],
    ]
    .concat();
    let empty = Slot { label: "x".to_owned(), serial: [5; 8], keys: Vec::new() };
    let slots_bytes = [
        [&[1][..], &numbers(&[158, 4, 2])].concat(),
        [&numbers(&[1])[..], b"x", &[5; 8], &numbers(&[0])].concat(),
        [&numbers(&[2])[..], b"ca", &[7; 8], &numbers(&[1]), &key_bytes].concat(),
    ];
    let cases = [
        (Response::Slots(vec![empty, Slot::of_key(key.clone())]), slots_bytes.concat()),
        (Response::Keys(vec![key]), [vec![1], numbers(&[123, 1, 1]), key_bytes].concat()),
        (Response::Output(vec![9].into()), [vec![1], numbers(&[9, 2, 1]), vec![9]].concat()),
        (Response::Failure(CKR_FUNCTION_REJECTED), [vec![1], numbers(&[8, 3, 512])].concat()),
    ];
    for (response, bytes) in cases {
        assert_eq!(response.encode(), bytes);
        assert_eq!(Response::decode(&bytes), Ok(response));
    }
}

#[test]
fn a_message_beyond_a_limit_or_of_another_version_is_refused() {
    let perform =
        |len| Request::Perform { key: name(), mechanism: MECHANISM, data: vec![0; len] }.encode();
    assert!(Request::decode(&perform(DATA_BYTES_MAX)).is_ok());
    assert_eq!(Request::decode(&perform(DATA_BYTES_MAX + 1)), Err(WireError::TooLarge));
    assert_eq!(Request::body_len([1, 0, 1, 0, 0]), Err(WireError::TooLarge));
    assert_eq!(Response::body_len([1, 1, 0, 0, 0]), Err(WireError::TooLarge));
    assert_eq!(Request::body_len([2, 0, 0, 0, 4]), Err(WireError::Version(2)));
    assert_eq!(Response::decode(&Response::Failure(CKR_OK).encode()), Err(WireError::Malformed));
    let message = perform(1);
    for len in 0..message.len() {
        assert_eq!(Request::decode(&message[..len]), Err(WireError::Malformed));
    }
}
