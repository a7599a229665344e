//! The target for the agent's KMIP: the TTLV codec, and the operations behind it.

use std::sync::Arc;

use conclave_agent::kmip::import::{Channel, ExchangeResult, SourceServer, import};
use conclave_agent::kmip::{Engine, Item, Tag, Value};
use conclave_agent::{CallError, Cluster};
use conclave_proto::record::{StoredKeyKind, StoredKeyState, StoredKeyType};
use conclave_proto::v1;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use prost::Message;

use crate::Target;

pub(crate) const KMIP_REQUEST: Target =
    Target { name: "kmip_request", run: kmip_request, valid: kmip_requests, smoke_cases: 4_000 };

pub(crate) const KMIP_RESPONSE: Target =
    Target { name: "kmip_response", run: kmip_response, valid: kmip_responses, smoke_cases: 1_000 };

const ID: &str = "44444444444444444444444444444444";

fn kmip_request(input: &[u8]) -> bool {
    if let Ok(item) = Item::decode(input) {
        let written = item.encode();
        assert_eq!(written.len(), input.len());
        assert_eq!(Item::decode(&written), Ok(item));
    }
    let engine = Engine::new(Arc::new(OneKeyCluster), "parent".to_owned());
    let reply = engine.execute(input).now_or_never().expect("the cluster answers at once");
    assert_eq!(Item::decode(&reply.bytes).map(|response| response.tag), Ok(Tag::RESPONSE_MESSAGE));
    let is_printable = |line: &String| line.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    assert!(reply.failures.iter().all(is_printable), "{:?}", reply.failures);
    reply.failures.is_empty()
}

/// Imports from a server that answers every request with the input.
fn kmip_response(input: &[u8]) -> bool {
    let source = SourceServer::new(Box::new(FixedServer(input.to_vec())));
    let importing = import(Arc::new(OneKeyCluster), "parent".to_owned(), source, Vec::new());
    let report = importing.now_or_never().expect("both sides answer at once");
    report.is_ok_and(|report| report.present > 0)
}

/// One response with the fields for all requests of an import.
fn kmip_responses() -> Vec<Vec<u8>> {
    let value =
        Item::new(Tag::KEY_VALUE, vec![Item::new(Tag::KEY_MATERIAL, [1_u8; 32].as_slice())]);
    let block = Item::new(Tag::KEY_BLOCK, vec![Item::new(Tag::KEY_FORMAT_TYPE, 1_u32), value]);
    let payload = vec![
        version(),
        Item::new(Tag::LOCATED_ITEMS, 1_i32),
        Item::new(Tag::UNIQUE_IDENTIFIER, "7"),
        attribute("State", Value::Enumeration(3)),
        attribute(
            "Name",
            vec![Item::new(Tag::NAME_VALUE, "disk"), Item::new(Tag::NAME_TYPE, 1_u32)].into(),
        ),
        attribute("Cryptographic Algorithm", Value::Enumeration(3)),
        attribute("Cryptographic Length", Value::Integer(256)),
        Item::new(Tag::OBJECT_TYPE, 2_u32),
        Item::new(Tag::SYMMETRIC_KEY, vec![block]),
    ];
    let item =
        vec![Item::new(Tag::RESULT_STATUS, 0_u32), Item::new(Tag::RESPONSE_PAYLOAD, payload)];
    vec![Item::new(Tag::RESPONSE_MESSAGE, vec![Item::new(Tag::BATCH_ITEM, item)]).encode().to_vec()]
}

struct FixedServer(Vec<u8>);

impl Channel for FixedServer {
    fn exchange<'a>(&'a mut self, _: &'a [u8]) -> BoxFuture<'a, ExchangeResult> {
        ready(Ok(self.0.clone().into())).boxed()
    }
}

/// A request for each operation, and a batch that uses the ID Placeholder.
fn kmip_requests() -> Vec<Vec<u8>> {
    let bytes = |tag, len: usize| Item::new(tag, vec![7_u8; len].as_slice());
    let id = Item::new(Tag::UNIQUE_IDENTIFIER, ID);
    let text = vec![Item::new(Tag::NAME_VALUE, "disk"), Item::new(Tag::NAME_TYPE, 1_u32)];
    let name = attribute("Name", text.into());
    let date = attribute("Activation Date", Value::DateTime(1));
    let custom = attribute("x-size", Value::LongInteger(-1));
    let algorithm = attribute("Cryptographic Algorithm", Value::Enumeration(3));
    let length = attribute("Cryptographic Length", Value::Integer(256));
    let template =
        Item::new(Tag::TEMPLATE_ATTRIBUTE, vec![algorithm, length, name.clone(), date.clone()]);
    let create = vec![Item::new(Tag::OBJECT_TYPE, 2_u32), template];
    let material = Item::new(Tag::KEY_MATERIAL, vec![bytes(Tag::KEY, 32)]);
    let value = Item::new(Tag::KEY_VALUE, vec![material, custom.clone()]);
    let block = Item::new(Tag::KEY_BLOCK, vec![Item::new(Tag::KEY_FORMAT_TYPE, 7_u32), value]);
    let register = [create.clone(), vec![Item::new(Tag::SYMMETRIC_KEY, vec![block])]].concat();
    let reason = vec![Item::new(Tag::REVOCATION_REASON_CODE, 2_u32)];
    let cipher = |mode: u32, iv_len: usize| {
        let mode = Item::new(Tag::BLOCK_CIPHER_MODE, mode);
        let parameters = vec![mode, Item::new(Tag::PADDING_METHOD, 1_u32)];
        let parameters = Item::new(Tag::CRYPTOGRAPHIC_PARAMETERS, parameters);
        vec![id.clone(), parameters, bytes(Tag::DATA, 16), bytes(Tag::IV_COUNTER_NONCE, iv_len)]
    };
    let single_items = [
        batch_item(0x03, register),
        batch_item(0x08, vec![Item::new(Tag::OFFSET_ITEMS, 1_i32), name.clone(), date]),
        batch_item(0x0B, vec![id.clone(), Item::new(Tag::ATTRIBUTE_NAME, "State")]),
        batch_item(0x0C, vec![id.clone()]),
        batch_item(0x0D, vec![id.clone(), custom]),
        batch_item(0x0E, vec![id.clone(), name]),
        batch_item(0x0F, vec![id.clone(), Item::new(Tag::ATTRIBUTE_NAME, "Name")]),
        batch_item(0x13, vec![id.clone(), Item::new(Tag::REVOCATION_REASON, reason)]),
        batch_item(0x18, vec![Item::new(Tag::QUERY_FUNCTION, 1_u32)]),
        batch_item(0x1E, vec![version()]),
        batch_item(0x1F, cipher(9, 12)),
        batch_item(0x20, cipher(1, 16)),
    ];
    let mut batch = vec![batch_item(0x01, create)];
    batch.extend([0x12, 0x0A, 0x14].map(|operation| batch_item(operation, Vec::new())));
    single_items.into_iter().map(|item| vec![item]).chain([batch]).map(request).collect()
}

fn attribute(name: &str, value: Value) -> Item {
    let fields = vec![Item::new(Tag::ATTRIBUTE_NAME, name), Item::new(Tag::ATTRIBUTE_VALUE, value)];
    Item::new(Tag::ATTRIBUTE, fields)
}

fn version() -> Item {
    let major = Item::new(Tag::PROTOCOL_VERSION_MAJOR, 1_i32);
    Item::new(Tag::PROTOCOL_VERSION, vec![major, Item::new(Tag::PROTOCOL_VERSION_MINOR, 4_i32)])
}

fn batch_item(operation: u32, payload: Vec<Item>) -> Item {
    let fields =
        vec![Item::new(Tag::OPERATION, operation), Item::new(Tag::REQUEST_PAYLOAD, payload)];
    Item::new(Tag::BATCH_ITEM, fields)
}

fn request(mut items: Vec<Item>) -> Vec<u8> {
    let size = Item::new(Tag::MAXIMUM_RESPONSE_SIZE, 1_024_i32);
    let header = vec![version(), size, Item::new(Tag::BATCH_COUNT, items.len() as i32)];
    items.insert(0, Item::new(Tag::REQUEST_HEADER, header));
    Item::new(Tag::REQUEST_MESSAGE, items).encode().to_vec()
}

/// Has one active AES key, accepts every change and keeps no state, so each input runs alike.
struct OneKeyCluster;

impl Cluster for OneKeyCluster {
    fn execute(
        &self,
        operation: &'static str,
        _: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        let key_type = StoredKeyType {
            kind: StoredKeyKind::SymmetricKey.into(),
            algorithm: "AES".to_owned(),
            bits: 256,
            format: Vec::new(),
        };
        let key = v1::StoredKeyMetadata {
            stored_key_id: ID.to_owned(),
            name: "disk".to_owned(),
            r#type: Some(key_type),
            state: StoredKeyState::Active.into(),
            ..Default::default()
        };
        let response = match operation {
            "CreateStoredKey" => {
                v1::CreateStoredKeyResponse { stored_key_id: ID.to_owned(), ..Default::default() }
                    .encode_to_vec()
            }
            "GetStoredKey" => {
                v1::GetStoredKeyResponse { metadata: Some(key), value: vec![1; 32] }.encode_to_vec()
            }
            "ListStoredKeys" => {
                v1::ListStoredKeysResponse { stored_keys: vec![key], ..Default::default() }
                    .encode_to_vec()
            }
            _ => Vec::new(),
        };
        ready(Ok(response)).boxed()
    }
}
