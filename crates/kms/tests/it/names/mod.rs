//! Aliases, tags, descriptions and unsupported features.

mod aliases;
mod canary;
mod labels;
mod unsupported;

use crate::common::{CallResult, Service, create_alias, created, encrypt, tags, update_alias};
use conclave_kms::{Refusal, Request};
use conclave_proto::{audit, v1};
use conclave_store::{Kind, View};

const NO_KEY: &str = "01234567-89ab-4def-8123-456789abcdef";

fn arn(resource: &str) -> String {
    format!("arn:aws:kms:eu:000000000001:{resource}")
}

fn key_of(service: &mut Service, spec: &str, usage: &str) -> String {
    let request = v1::CreateKeyRequest {
        key_spec: spec.to_owned(),
        key_usage: usage.to_owned(),
        ..Default::default()
    };
    created(service.call("ada", request)).key_id
}

fn delete_alias(alias: &str) -> v1::DeleteAliasRequest {
    v1::DeleteAliasRequest { alias_name: alias.to_owned() }
}

fn to_delete(key: &str) -> v1::ScheduleKeyDeletionRequest {
    v1::ScheduleKeyDeletionRequest { key_id: key.to_owned(), pending_window_in_days: Some(7) }
}

fn tag(key: &str, pairs: &[(&str, &str)]) -> v1::TagResourceRequest {
    v1::TagResourceRequest { key_id: key.to_owned(), tags: tags(pairs) }
}

fn untag(key: &str, tag_keys: &[&str]) -> v1::UntagResourceRequest {
    let tag_keys = tag_keys.iter().map(|key| (*key).to_owned()).collect();
    v1::UntagResourceRequest { key_id: key.to_owned(), tag_keys }
}

fn describe_as(key: &str, description: &str) -> v1::UpdateKeyDescriptionRequest {
    let (key_id, description) = (key.to_owned(), description.to_owned());
    v1::UpdateKeyDescriptionRequest { key_id, description }
}

/// The exception and message of a refusal, from parsing or from the decision.
fn refused(service: &mut Service, request: impl TryInto<Request, Error = Refusal>) -> String {
    refusal_of(service, request.try_into())
}

fn refusal_of(service: &mut Service, request: Result<Request, Refusal>) -> String {
    let refusal = request.map_or_else(
        |refusal| refusal,
        |request| {
            let caller = service.caller("ada");
            let result = service.call_as(&caller, &request);
            let refusal = result.reply.unwrap_err();
            assert_eq!(result.entry.outcome, audit::Outcome::Refused as i32);
            assert!(result.entry.reason.starts_with(refusal.name()));
            refusal
        },
    );
    format!("{}: {}", refusal.name(), refusal.message())
}

fn done(service: &mut Service, request: impl TryInto<Request, Error = Refusal>) -> CallResult {
    let result = service.call("ada", request);
    assert!(result.reply.is_ok(), "{:?}", result.reply);
    result
}

fn described(service: &mut Service, key: &str) -> v1::KeyMetadata {
    let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
    let result = service.call("aud", request).reply.unwrap();
    v1::DescribeKeyResponse::try_from(result).unwrap().key_metadata.unwrap()
}

/// A request without changes causes no write, so concurrent uses commit.
#[test]
fn labels_that_say_the_same_disturb_nobody() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    done(&mut service, tag(&key, &[("a", "b")]));
    done(&mut service, describe_as(&key, "d"));
    let caller = service.caller("uma");
    let request: Request = encrypt("alias/a", b"x").try_into().unwrap();
    let plan = service.decide(&caller, &request);
    done(&mut service, tag(&key, &[("a", "b")]));
    done(&mut service, untag(&key, &["c"]));
    done(&mut service, describe_as(&key, "d"));
    done(&mut service, update_alias("alias/a", &key));
    done(&mut service, create_alias("alias/b", &key));
    done(&mut service, delete_alias("alias/b"));
    assert!(service.commit(&caller, &request, plan).reply.is_ok());
}

/// A retry of every mutation gets the first reply and has no effect.
#[test]
fn a_retry_gets_the_first_reply() {
    let mut service = Service::new();
    let (key, other) = (service.key(""), service.key(""));
    let changes: [Request; 8] = [
        create_alias("alias/a", &key).try_into().unwrap(),
        create_alias("alias/a", &other).try_into().unwrap(),
        update_alias("alias/a", &other).try_into().unwrap(),
        tag(&key, &[("a", "b")]).try_into().unwrap(),
        untag(&key, &["a"]).try_into().unwrap(),
        describe_as(&key, "d").try_into().unwrap(),
        delete_alias("alias/a").try_into().unwrap(),
        delete_alias("alias/a").try_into().unwrap(),
    ];
    let result: Vec<_> = changes
        .iter()
        .map(|request| {
            assert!(request.is_mutation());
            let caller = service.caller("ada");
            let shown = |result: CallResult| match result.reply {
                Ok(response) => format!("{response:?}"),
                Err(refusal) => format!("{}: {}", refusal.name(), refusal.message()),
            };
            let first = shown(service.call_as(&caller, request));
            service.now_ms += 1000;
            let records = service.store.list(Kind::Alias, None, 10);
            assert_eq!(shown(service.call_as(&caller, request)), first);
            assert_eq!(service.store.list(Kind::Alias, None, 10), records);
            first
        })
        .collect();
    assert_eq!(
        result,
        [
            "CreateAlias(CreateAliasResponse)".to_owned(),
            format!(
                "AlreadyExistsException: An alias with the name {} already exists",
                arn("alias/a")
            ),
            "UpdateAlias(UpdateAliasResponse)".to_owned(),
            "TagResource(TagResourceResponse)".to_owned(),
            "UntagResource(UntagResourceResponse)".to_owned(),
            "UpdateKeyDescription(UpdateKeyDescriptionResponse)".to_owned(),
            "DeleteAlias(DeleteAliasResponse)".to_owned(),
            format!("NotFoundException: Alias {} is not found.", arn("alias/a")),
        ]
    );
}
