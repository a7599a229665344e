//! AddAttribute, ModifyAttribute and DeleteAttribute.
//!
//! Each change is one transaction, in which the cluster checks its condition and chooses the index.
//! So two agents cannot overwrite each other's changes.

use conclave_proto::record::StoredKeyState;
use conclave_proto::v1::StoredKeyRenaming;
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Exception, RefusalCause};

use super::context::{Context, id_item};
use crate::cluster::CallError;
use crate::kmip::objects::rules::{self, Access, Rule};
use crate::kmip::objects::{Attribute, attributes_of};
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag};

pub(super) async fn add(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    let mut attribute = Attribute { index: 0, ..parse_attribute(payload, context.now)? };
    let id = context.target(payload)?;
    // The response is larger if it has an index.
    context.check_size(&respond(&id, &Attribute { index: 1, ..attribute.clone() }))?;
    let change = match attribute.rule().access {
        Access::Name => rename("", attribute.name_value()?),
        Access::Transition => transition(&attribute),
        Access::Single => Change::AddSingleAttribute(attribute.to_stored()),
        Access::Multiple => Change::AddAttribute(attribute.to_stored()),
        Access::Derived | Access::Revocation | Access::Fixed => {
            return Err(read_only(&attribute.name));
        }
    };
    attribute.index = match context.parent.update(&id, change).await {
        Err(error) if error.is(Exception::Conflict) && attribute.name == rules::NAME => {
            return Err(Reason::FeatureNotSupported.because("an object has one name; modify it"));
        }
        result => result.map_err(|error| explain_refusal(error, Reason::InvalidField))?,
    };
    Ok(respond(&id, &attribute))
}

pub(super) async fn modify(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    let attribute = parse_attribute(payload, context.now)?;
    let id = context.target(payload)?;
    let response = respond(&id, &attribute);
    context.check_size(&response)?;
    let access = attribute.rule().access;
    let change = match access {
        Access::Name => {
            let present = find_instance(context, &id, rules::NAME, attribute.index).await?;
            rename(present.name_value()?, attribute.name_value()?)
        }
        Access::Transition => transition(&attribute),
        Access::Single | Access::Multiple => Change::ModifyAttribute(attribute.to_stored()),
        Access::Derived | Access::Revocation | Access::Fixed => {
            return Err(read_only(&attribute.name));
        }
    };
    let if_absent =
        if access == Access::Multiple { Reason::ItemNotFound } else { Reason::InvalidField };
    context.parent.update(&id, change).await.map_err(|error| explain_refusal(error, if_absent))?;
    Ok(response)
}

pub(super) async fn delete(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER, Tag::ATTRIBUTE_NAME, Tag::ATTRIBUTE_INDEX])?;
    let name: &str = payload.required(Tag::ATTRIBUTE_NAME)?;
    let index = Attribute::parse_index(payload)?;
    let id = context.target(payload)?;
    let access = Rule::of(name).access;
    if !matches!(access, Access::Name | Access::Single | Access::Multiple) {
        return Err(read_only(name));
    }
    // The response has the old value, which the cluster's response lacks.
    let attribute = find_instance(context, &id, name, index).await?;
    let response = respond(&id, &attribute);
    context.check_size(&response)?;
    let change = match access {
        Access::Name => rename(attribute.name_value()?, ""),
        _ => Change::DeleteAttribute(attribute.to_stored()),
    };
    let deleted = context.parent.update(&id, change).await;
    deleted.map_err(|error| explain_refusal(error, Reason::ItemNotFound))?;
    Ok(response)
}

fn parse_attribute(payload: Fields<'_>, now: i64) -> Result<Attribute> {
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER, Tag::ATTRIBUTE])?;
    let attribute = Attribute::parse(payload.required(Tag::ATTRIBUTE)?)?;
    attribute.check_supported(now)?;
    Ok(attribute)
}

async fn find_instance(
    context: &Context<'_>,
    id: &str,
    name: &str,
    index: u32,
) -> Result<Attribute> {
    let attributes = attributes_of(&context.parent.describe(id).await?);
    let found = attributes.into_iter().find(|it| it.name == name && it.index == index);
    found.ok_or_else(|| {
        Reason::ItemNotFound.because(format!("the object has no '{name}' with the index {index}"))
    })
}

fn rename(from: &str, to: &str) -> Change {
    Change::Rename(StoredKeyRenaming { from: from.to_owned(), to: to.to_owned() })
}

/// A date that has come changes the state at once. The object then has the cluster's time as the date.
fn transition(date: &Attribute) -> Change {
    let is_activation = date.name == rules::ACTIVATION_DATE;
    let state = if is_activation { StoredKeyState::Active } else { StoredKeyState::Deactivated };
    Change::State(state.into())
}

fn respond(id: &str, attribute: &Attribute) -> Vec<Item> {
    vec![id_item(id), attribute.to_item()]
}

fn read_only(name: &str) -> Failure {
    Reason::PermissionDenied.because(format!("a client cannot change the attribute '{name}'"))
}

/// `if_absent` is the reason if the object lacks the attribute.
fn explain_refusal(error: CallError, if_absent: Reason) -> Failure {
    if error.has_cause(RefusalCause::UnknownAttribute) {
        if_absent.because(error)
    } else if error.is(Exception::AlreadyExists) {
        Reason::IllegalOperation.because(error)
    } else {
        error.into()
    }
}
