//! A KMIP client for an engine over a domain in memory.

use std::sync::Arc;

use conclave_agent::kmip::{Engine, Item, Tag, Value};
use conclave_agent::{Cluster, EncodedResult};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;

use crate::common::TestCluster;

// Operations.
pub(super) const CREATE: u32 = 0x01;
pub(super) const REGISTER: u32 = 0x03;
pub(super) const REKEY: u32 = 0x04;
pub(super) const LOCATE: u32 = 0x08;
pub(super) const GET: u32 = 0x0A;
pub(super) const GET_ATTRIBUTES: u32 = 0x0B;
pub(super) const GET_ATTRIBUTE_LIST: u32 = 0x0C;
pub(super) const ADD_ATTRIBUTE: u32 = 0x0D;
pub(super) const MODIFY_ATTRIBUTE: u32 = 0x0E;
pub(super) const DELETE_ATTRIBUTE: u32 = 0x0F;
pub(super) const ACTIVATE: u32 = 0x12;
pub(super) const REVOKE: u32 = 0x13;
pub(super) const DESTROY: u32 = 0x14;
pub(super) const QUERY: u32 = 0x18;
pub(super) const DISCOVER_VERSIONS: u32 = 0x1E;
pub(super) const ENCRYPT: u32 = 0x1F;
pub(super) const DECRYPT: u32 = 0x20;
pub(super) const IMPORT: u32 = 0x2A;

// Result reasons.
pub(super) const ITEM_NOT_FOUND: u32 = 0x01;
pub(super) const RESPONSE_TOO_LARGE: u32 = 0x02;
pub(super) const AUTHENTICATION_NOT_SUCCESSFUL: u32 = 0x03;
pub(super) const INVALID_MESSAGE: u32 = 0x04;
pub(super) const OPERATION_NOT_SUPPORTED: u32 = 0x05;
pub(super) const MISSING_DATA: u32 = 0x06;
pub(super) const INVALID_FIELD: u32 = 0x07;
pub(super) const FEATURE_NOT_SUPPORTED: u32 = 0x08;
pub(super) const CRYPTOGRAPHIC_FAILURE: u32 = 0x0A;
pub(super) const ILLEGAL_OPERATION: u32 = 0x0B;
pub(super) const PERMISSION_DENIED: u32 = 0x0C;
pub(super) const KEY_FORMAT_TYPE_NOT_SUPPORTED: u32 = 0x10;
pub(super) const GENERAL_FAILURE: u32 = 0x100;

/// The fields of a response's payload, or the result reason.
pub(super) type Outcome = Result<Vec<Item>, u32>;

pub(super) struct Kmip {
    pub(super) cluster: Arc<TestCluster>,
    /// The id of the parent.
    pub(super) parent: String,
    pub(super) engine: Engine,
    /// The minor version of the requests.
    pub(super) minor: i32,
    /// The lines that the agent would log.
    pub(super) log: Mutex<Vec<String>>,
}

impl Kmip {
    /// A new domain with a parent, and a principal with no more than the rights of KMIP.
    pub(super) fn new() -> Self {
        let domain = Arc::new(TestDomain::default());
        let actions = [
            "kms:CreateStoredKey",
            "kms:GetStoredKey",
            "kms:UpdateStoredKey",
            "kms:DestroyStoredKey",
            "kms:ListStoredKeys",
            "kms:Encrypt",
            "kms:Decrypt",
        ];
        let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": "*" });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
        let policies = [("kmip".to_owned(), policy)].into();
        let role =
            v1::CreateRoleRequest { name: "kmip".to_owned(), policies, ..Default::default() };
        domain.call::<v1::CreateRoleResponse>("admin", role).unwrap();
        domain.create_principal("kmip", &["kmip"]);
        Self::under_new_parent(TestCluster::new(domain, "kmip"))
    }

    pub(super) fn under_new_parent(cluster: Arc<TestCluster>) -> Self {
        let parent = cluster.create_key(Default::default());
        let engine = Engine::new(cluster.clone(), parent.clone());
        Self { cluster, parent, engine, minor: 4, log: Mutex::default() }
    }

    /// From now on, `request` rewrites each call to the cluster, and `response` its result.
    pub(super) fn intercept(&mut self, request: RewriteRequest, response: RewriteResponse) {
        let cluster = Interceptor { cluster: self.cluster.clone(), request, response };
        self.engine = Engine::new(Arc::new(cluster), self.parent.clone());
    }

    /// Returns the response.
    pub(super) async fn send(&self, request: &[u8]) -> Item {
        let reply = self.engine.execute(request).await;
        self.log.lock().extend(reply.failures);
        Item::decode(&reply.bytes).unwrap()
    }

    /// `options` are further fields of the header.
    pub(super) async fn batch(&self, options: Vec<Item>, items: Vec<Item>) -> Vec<Outcome> {
        let response = self.send(&request(self.minor, options, items)).await;
        assert_eq!(header(&response)[0], version(1, self.minor));
        outcomes(&response)
    }

    pub(super) async fn call(&self, operation: u32, payload: Vec<Item>) -> Outcome {
        self.batch(Vec::new(), vec![batch_item(operation, payload)]).await.remove(0)
    }

    /// Creates a pre-active AES-256 key, and returns the field with its id.
    pub(super) async fn create(&self, attributes: Vec<Item>) -> Item {
        self.call(CREATE, create_payload(attributes)).await.unwrap().remove(1)
    }

    /// Registers an active AES key, and returns the field with its id.
    pub(super) async fn register(&self, key: &[u8], mut attributes: Vec<Item>) -> Item {
        attributes.push(attribute("Activation Date", Value::DateTime(1)));
        let payload = vec![
            Item::new(Tag::OBJECT_TYPE, 2_u32),
            Item::new(Tag::TEMPLATE_ATTRIBUTE, attributes),
            symmetric_key(key),
        ];
        self.call(REGISTER, payload).await.unwrap().remove(0)
    }

    /// The instances of one attribute.
    pub(super) async fn read(&self, id: &Item, name: &str) -> Vec<Item> {
        let payload = vec![id.clone(), Item::new(Tag::ATTRIBUTE_NAME, name)];
        self.call(GET_ATTRIBUTES, payload).await.unwrap().split_off(1)
    }

    /// The ids that match.
    pub(super) async fn locate(&self, payload: Vec<Item>) -> Vec<Item> {
        let mut fields = self.call(LOCATE, payload).await.unwrap();
        fields.retain(|field| field.tag == Tag::UNIQUE_IDENTIFIER);
        fields
    }
}

type RewriteRequest = fn(&str, Vec<u8>) -> Vec<u8>;
type RewriteResponse = fn(&str, EncodedResult) -> EncodedResult;

struct Interceptor {
    cluster: Arc<TestCluster>,
    request: RewriteRequest,
    response: RewriteResponse,
}

impl Cluster for Interceptor {
    fn execute(&self, operation: &'static str, request: Vec<u8>) -> BoxFuture<'_, EncodedResult> {
        Box::pin(async move {
            let result = self.cluster.execute(operation, (self.request)(operation, request)).await;
            (self.response)(operation, result)
        })
    }
}

pub(super) fn request(minor: i32, options: Vec<Item>, mut items: Vec<Item>) -> Vec<u8> {
    let count = Item::new(Tag::BATCH_COUNT, items.len() as i32);
    let header = [vec![version(1, minor)], options, vec![count]].concat();
    items.insert(0, Item::new(Tag::REQUEST_HEADER, header));
    Item::new(Tag::REQUEST_MESSAGE, items).encode().to_vec()
}

pub(super) fn version(major: i32, minor: i32) -> Item {
    let major = Item::new(Tag::PROTOCOL_VERSION_MAJOR, major);
    Item::new(Tag::PROTOCOL_VERSION, vec![major, Item::new(Tag::PROTOCOL_VERSION_MINOR, minor)])
}

pub(super) fn batch_item(operation: u32, payload: Vec<Item>) -> Item {
    let fields =
        vec![Item::new(Tag::OPERATION, operation), Item::new(Tag::REQUEST_PAYLOAD, payload)];
    Item::new(Tag::BATCH_ITEM, fields)
}

pub(super) fn attribute(name: &str, value: impl Into<Value>) -> Item {
    let fields = vec![Item::new(Tag::ATTRIBUTE_NAME, name), Item::new(Tag::ATTRIBUTE_VALUE, value)];
    Item::new(Tag::ATTRIBUTE, fields)
}

pub(super) fn name(text: &str) -> Item {
    attribute("Name", vec![Item::new(Tag::NAME_VALUE, text), Item::new(Tag::NAME_TYPE, 1_u32)])
}

pub(super) fn create_payload(mut attributes: Vec<Item>) -> Vec<Item> {
    attributes.push(attribute("Cryptographic Algorithm", 3_u32));
    attributes.push(attribute("Cryptographic Length", 256_i32));
    vec![Item::new(Tag::OBJECT_TYPE, 2_u32), Item::new(Tag::TEMPLATE_ATTRIBUTE, attributes)]
}

/// An AES key in the format Raw.
pub(super) fn symmetric_key(key: &[u8]) -> Item {
    let block = vec![
        Item::new(Tag::KEY_FORMAT_TYPE, 1_u32),
        Item::new(Tag::KEY_VALUE, vec![Item::new(Tag::KEY_MATERIAL, key)]),
        Item::new(Tag::CRYPTOGRAPHIC_ALGORITHM, 3_u32),
        Item::new(Tag::CRYPTOGRAPHIC_LENGTH, 8 * key.len() as i32),
    ];
    Item::new(Tag::SYMMETRIC_KEY, vec![Item::new(Tag::KEY_BLOCK, block)])
}

pub(super) fn revocation(code: u32) -> Item {
    Item::new(Tag::REVOCATION_REASON, vec![Item::new(Tag::REVOCATION_REASON_CODE, code)])
}

pub(super) fn children(item: &Item) -> &[Item] {
    let Value::Structure(items) = &item.value else { panic!("no structure: {item:?}") };
    items
}

/// The field at the end of a path of tags.
pub(super) fn find<'a>(fields: &'a [Item], path: &[Tag]) -> &'a Item {
    let item = fields.iter().find(|item| item.tag == path[0]);
    let item = item.unwrap_or_else(|| panic!("no {} in {fields:?}", path[0]));
    if path.len() == 1 { item } else { find(children(item), &path[1..]) }
}

pub(super) fn bytes(item: &Item) -> &[u8] {
    let Value::Bytes(bytes) = &item.value else { panic!("no byte string: {item:?}") };
    bytes
}

pub(super) fn header(response: &Item) -> &[Item] {
    children(&children(response)[0])
}

pub(super) fn outcomes(response: &Item) -> Vec<Outcome> {
    let items = &children(response)[1..];
    assert_eq!(header(response)[2], Item::new(Tag::BATCH_COUNT, items.len() as i32));
    let outcome = |item: &Item| {
        let fields = children(item);
        if find(fields, &[Tag::RESULT_STATUS]).value == Value::Enumeration(0) {
            return Ok(children(find(fields, &[Tag::RESPONSE_PAYLOAD])).to_vec());
        }
        match &find(fields, &[Tag::RESULT_REASON]).value {
            Value::Enumeration(reason) => Err(*reason),
            other => panic!("no reason: {other:?}"),
        }
    };
    items.iter().map(outcome).collect()
}
