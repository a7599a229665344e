//! Activate, Revoke and Destroy. The cluster checks each change of state.

use conclave_proto::record::StoredKeyState;
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Exception, RefusalCause};

use super::context::{Context, id_item};
use crate::cluster::CallError;
use crate::kmip::objects::{Attribute, rules};
use crate::kmip::parent::Parent;
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag, Value};

// The Revocation Reason Codes that make an object compromised. All others deactivate it.
const KEY_COMPROMISE: u32 = 2;
const CA_COMPROMISE: u32 = 3;

pub(super) async fn activate(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER])?;
    let id = checked_target(context, payload)?;
    context.parent.update(&id, Change::State(StoredKeyState::Active.into())).await?;
    Ok(vec![id_item(&id)])
}

pub(super) async fn revoke(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[
        Tag::UNIQUE_IDENTIFIER,
        Tag::REVOCATION_REASON,
        Tag::COMPROMISE_OCCURRENCE_DATE,
    ])?;
    let reason: Fields<'_> = payload.required(Tag::REVOCATION_REASON)?;
    let code: u32 = reason.required(Tag::REVOCATION_REASON_CODE)?;
    let occurrence: Option<&Value> = payload.optional(Tag::COMPROMISE_OCCURRENCE_DATE)?;
    let mut notes = vec![Attribute::new(rules::REVOCATION_REASON, reason.0.to_vec())];
    let mut state = StoredKeyState::Deactivated;
    if matches!(code, KEY_COMPROMISE | CA_COMPROMISE) {
        state = StoredKeyState::Compromised;
        notes.extend(
            occurrence.map(|date| Attribute::new(rules::COMPROMISE_OCCURRENCE_DATE, date.clone())),
        );
    }
    let id = checked_target(context, payload)?;
    context.parent.update(&id, Change::State(state.into())).await.map_err(explain_refusal)?;
    // The object is revoked, and the client must hear so even if a note cannot be stored.
    for note in notes {
        if let Err(error) = put(context.parent, &id, &note).await {
            let failure = Failure::from(error);
            context.failures.push(format!("Revoke could not store '{}': {failure}", note.name));
            break;
        }
    }
    Ok(vec![id_item(&id)])
}

pub(super) async fn destroy(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER])?;
    let id = checked_target(context, payload)?;
    context.parent.destroy(&id).await?;
    Ok(vec![id_item(&id)])
}

/// The id of the object, if the response has space for it.
fn checked_target(context: &Context<'_>, payload: Fields<'_>) -> Result<String> {
    let id = context.target(payload)?;
    context.check_size(&[id_item(&id)])?;
    Ok(id)
}

/// A deactivated object has a reason already when it is revoked as compromised.
async fn put(parent: &Parent, id: &str, note: &Attribute) -> std::result::Result<u32, CallError> {
    match parent.update(id, Change::AddSingleAttribute(note.to_stored())).await {
        Err(error) if error.is(Exception::AlreadyExists) => {
            parent.update(id, Change::ModifyAttribute(note.to_stored())).await
        }
        result => result,
    }
}

/// The standard has another reason for Revoke in a wrong state than for Activate and Destroy.
fn explain_refusal(error: CallError) -> Failure {
    if error.has_cause(RefusalCause::StoredKeyState) {
        Reason::IllegalOperation.because(error)
    } else {
        error.into()
    }
}
