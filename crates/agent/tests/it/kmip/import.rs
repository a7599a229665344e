//! Objects that keep the identifiers of another server. The long tier has PyKMIP's server.

use conclave_agent::kmip::import::{
    Channel, ExchangeResult, ImportError, ImportReport, SourceServer, import,
};
use conclave_agent::kmip::{Engine, Item, Tag};
use conclave_proto::v1;
use futures::future::BoxFuture;
use prost::Message;

use super::client::*;

/// Another agent plays the other server.
struct OtherAgent(Engine);

impl Channel for OtherAgent {
    fn exchange<'a>(&'a mut self, request: &'a [u8]) -> BoxFuture<'a, ExchangeResult> {
        Box::pin(async move { Ok(self.0.execute(request).await.bytes) })
    }
}

async fn copy(old: &Kmip, new: &Kmip) -> Result<ImportReport, ImportError> {
    let source = SourceServer::new(Box::new(OtherAgent(Engine::new(
        old.cluster.clone(),
        old.parent.clone(),
    ))));
    import(new.cluster.clone(), new.parent.clone(), source, Vec::new()).await
}

fn import_payload(id: &str, key: &[u8]) -> Vec<Item> {
    vec![Item::new(Tag::UNIQUE_IDENTIFIER, id), attribute("Object Type", 2_u32), symmetric_key(key)]
}

#[tokio::test]
async fn a_client_sees_only_the_identifier_that_it_has_given() {
    let kmip = Kmip::new();
    let id = Item::new(Tag::UNIQUE_IDENTIFIER, "17");
    assert_eq!(kmip.call(IMPORT, import_payload("17", &[1; 32])).await, Ok(vec![id.clone()]));
    assert_eq!(kmip.locate(Vec::new()).await, std::slice::from_ref(&id));
    assert_eq!(kmip.read(&id, "Unique Identifier").await, [attribute("Unique Identifier", "17")]);
    assert_eq!(
        kmip.register(&[2; 32], vec![attribute("Unique Identifier", "18")]).await.value,
        "18".into()
    );
    let replacing =
        [import_payload("17", &[2; 32]), vec![Item::new(Tag([0x42, 1, 0x24]), true)]].concat();
    for (operation, payload, reason) in [
        (IMPORT, import_payload("17", &[2; 32]), INVALID_FIELD),
        (IMPORT, import_payload("", &[2; 32]), INVALID_FIELD),
        (IMPORT, replacing, FEATURE_NOT_SUPPORTED),
        (
            MODIFY_ATTRIBUTE,
            vec![id.clone(), attribute("Unique Identifier", "19")],
            PERMISSION_DENIED,
        ),
    ] {
        assert_eq!(kmip.call(operation, payload).await, Err(reason));
    }
    assert_eq!(
        kmip.call(GET, vec![id.clone()]).await.unwrap()[1..],
        [id.clone(), symmetric_key(&[1; 32])]
    );
    kmip.cluster.budget.set(0);
    assert_eq!(kmip.call(GET, vec![id]).await, Err(GENERAL_FAILURE));
}

#[tokio::test]
async fn an_older_node_that_ignores_the_identifier_leaves_no_object() {
    let mut kmip = Kmip::new();
    let forget = |operation: &str, request: Vec<u8>| match operation {
        "CreateStoredKey" => v1::CreateStoredKeyRequest {
            external_id: String::new(),
            ..Message::decode(request.as_slice()).unwrap()
        }
        .encode_to_vec(),
        _ => request,
    };
    kmip.intercept(forget, |_, response| response);
    assert_eq!(kmip.call(IMPORT, import_payload("17", &[1; 32])).await, Err(GENERAL_FAILURE));
    assert!(kmip.locate(Vec::new()).await.is_empty());
}

#[tokio::test]
async fn an_import_resumes_after_an_outage_at_any_call() {
    let old = Kmip::new();
    let ids = [
        old.create(vec![name("disk"), attribute("x-host", 7_i32)]).await,
        old.register(&[1; 16], Vec::new()).await,
    ];
    old.call(REVOKE, vec![ids[1].clone(), revocation(6)]).await.unwrap();
    let cluster = Kmip::new().cluster;
    for calls in 0.. {
        let new = Kmip::under_new_parent(cluster.clone());
        cluster.budget.set(calls);
        let first = copy(&old, &new).await;
        cluster.budget.set(usize::MAX);
        let report = copy(&old, &new).await.unwrap();
        assert!(report.imported + report.present == 2 && report.notes.is_empty(), "{report:?}");
        for id in &ids {
            assert_eq!(
                new.call(GET, vec![id.clone()]).await,
                old.call(GET, vec![id.clone()]).await
            );
            for name in ["Name", "State", "x-host"] {
                assert_eq!(
                    new.read(id, name).await,
                    old.read(id, name).await,
                    "{name} after {calls} calls"
                );
            }
        }
        if let Ok(first) = first {
            assert_eq!([first.imported, report.present], [2, 2]);
            break;
        }
    }
}

#[tokio::test]
async fn an_import_overwrites_nothing_and_names_what_differs() {
    let old = Kmip::new();
    let new = Kmip::under_new_parent(old.cluster.clone());
    old.call(IMPORT, import_payload("1", &[1; 32])).await.unwrap();
    let id = new.call(IMPORT, import_payload("1", &[2; 32])).await.unwrap();
    old.create(vec![name("disk")]).await;
    let holder = new.create(vec![name("disk")]).await;
    let report = copy(&old, &new).await.unwrap();
    assert_eq!([report.imported, report.failed.len()], [0, 2]);
    for cause in ["another value", "another stored key has its name"] {
        assert!(report.failed.iter().any(|it| it.text.contains(cause)), "{report:?}");
    }
    assert_eq!(new.call(GET, id).await.unwrap()[2], symmetric_key(&[2; 32]));
    assert_eq!(new.locate(vec![name("disk")]).await, [holder]);
}

#[tokio::test]
async fn a_repetition_names_what_either_side_has_destroyed() {
    let old = Kmip::new();
    let new = Kmip::under_new_parent(old.cluster.clone());
    let there = old.call(IMPORT, import_payload("there", &[1; 32])).await.unwrap();
    let here = old.call(IMPORT, import_payload("here", &[2; 32])).await.unwrap();
    copy(&old, &new).await.unwrap();
    old.call(DESTROY, there.clone()).await.unwrap();
    new.call(DESTROY, here).await.unwrap();
    let report = copy(&old, &new).await.unwrap();
    assert_eq!([&report.notes[0].id, &report.failed[0].id], ["there", "here"]);
    assert!(report.failed[0].text.contains("undelete") && new.call(GET, there).await.is_ok());
}
