//! Create, Register and Import.

use conclave_proto::record::{StoredKeyState, StoredKeyType};
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Exception, v1};

use super::context::{Context, Placeholder, id_item};
use crate::cluster::CallError;
use crate::kmip::objects::rules::{self, Access};
use crate::kmip::objects::{Attribute, Material, aes_type};
use crate::kmip::parent::Parent;
use crate::kmip::wire::codes::object_type;
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag, Value};

/// As long as the id of a stored key.
const SAMPLE_ID: &str = "00000000000000000000000000000000";

pub(super) async fn create(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::OBJECT_TYPE, Tag::TEMPLATE_ATTRIBUTE])?;
    if payload.required::<u32>(Tag::OBJECT_TYPE)? != object_type::SYMMETRIC_KEY {
        return Err(Reason::InvalidField.because("Create makes only symmetric keys"));
    }
    let mut attributes = Attribute::parse_template(payload)?;
    let key_type = aes_type(&mut attributes)?;
    let request = build_request(key_type, attributes, context.now)?;
    store(context, request, vec![Item::new(Tag::OBJECT_TYPE, object_type::SYMMETRIC_KEY)]).await
}

pub(super) async fn register(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    let request = build_registration(payload, Attribute::parse_template(payload)?, context.now)?;
    store(context, request, Vec::new()).await
}

/// Registers an object under a given identifier.
pub(super) async fn import(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    if payload.optional(Tag::REPLACE_EXISTING)? == Some(true) {
        return Err(Reason::FeatureNotSupported.because("no object is ever replaced"));
    }
    let id =
        Attribute::new(rules::UNIQUE_IDENTIFIER, payload.required::<&str>(Tag::UNIQUE_IDENTIFIER)?);
    let mut attributes = Attribute::parse_all(payload)?;
    let mut object = payload.0.to_vec();
    // The type is an attribute here, although some clients send a field.
    for stated in attributes.extract_if(.., |it| it.name == rules::OBJECT_TYPE) {
        object.extend(
            (!payload.has(Tag::OBJECT_TYPE)).then(|| Item::new(Tag::OBJECT_TYPE, stated.value)),
        );
    }
    if !attributes.contains(&id) {
        attributes.push(id);
    }
    let request = build_registration(Fields(&object), attributes, context.now)?;
    store(context, request, Vec::new()).await
}

/// `object` has the type and the value. A Unique Identifier among `attributes` becomes the external id.
pub(in crate::kmip) fn build_registration(
    object: Fields<'_>,
    attributes: Vec<Attribute>,
    now: i64,
) -> Result<v1::CreateStoredKeyRequest> {
    let Material { key_type, value, mut attributes } = Material::parse(object, attributes)?;
    let ids = Vec::from_iter(attributes.extract_if(.., |it| it.name == rules::UNIQUE_IDENTIFIER));
    let mut request = build_request(key_type, attributes, now)?;
    request.external_id = match ids.as_slice() {
        [] => String::new(),
        [Attribute { value: Value::Text(id), .. }] if !id.is_empty() => id.clone(),
        _ => {
            return Err(
                Reason::InvalidField.because("an object has one identifier, which is not empty")
            );
        }
    };
    request.value = value.to_vec();
    Ok(request)
}

fn build_request(
    key_type: StoredKeyType,
    attributes: Vec<Attribute>,
    now: i64,
) -> Result<v1::CreateStoredKeyRequest> {
    let mut request = v1::CreateStoredKeyRequest { r#type: Some(key_type), ..Default::default() };
    for mut attribute in attributes {
        attribute.check_supported(now)?;
        // Clients disagree about the indexes in a template, so the order alone decides.
        let previous = request.attributes.iter().rfind(|stored| stored.name == attribute.name);
        attribute.index = previous.map_or(0, |stored| stored.index + 1);
        let name = attribute.name.as_str();
        match attribute.rule().access {
            Access::Name if request.name.is_empty() => {
                request.name = attribute.name_value()?.to_owned()
            }
            Access::Name => {
                return Err(Reason::FeatureNotSupported.because("an object has one name"));
            }
            Access::Transition if name == rules::ACTIVATION_DATE => request.activate = true,
            Access::Transition | Access::Derived | Access::Revocation => {
                let message = format!("a new object cannot be given the attribute '{name}'");
                return Err(Reason::InvalidField.because(message));
            }
            Access::Fixed | Access::Single if attribute.index > 0 => {
                let message = format!("the attribute '{name}' has only one instance");
                return Err(Reason::InvalidField.because(message));
            }
            Access::Fixed | Access::Single | Access::Multiple => {
                request.attributes.push(attribute.to_stored());
            }
        }
    }
    Ok(request)
}

/// Creates the stored key, and returns `response` with its id at the end.
async fn store(
    context: &mut Context<'_>,
    request: v1::CreateStoredKeyRequest,
    mut response: Vec<Item>,
) -> Result<Vec<Item>> {
    let sample = if request.external_id.is_empty() { SAMPLE_ID } else { &request.external_id };
    context.check_size(&[response.clone(), vec![id_item(sample)]].concat())?;
    let id = create_stored_key(context.parent, request).await?;
    response.push(id_item(&id));
    context.placeholder = Placeholder::Id(id);
    Ok(response)
}

/// Returns the unique identifier of the new object, once a client may rely on it.
pub(in crate::kmip) async fn create_stored_key(
    parent: &Parent,
    request: v1::CreateStoredKeyRequest,
) -> Result<String> {
    let is_active = request.activate;
    let external_id = request.external_id.clone();
    let created = parent.create(request).await.map_err(explain_refusal)?;
    let id = created.stored_key_id;
    let is_ignored = created.external_id != external_id;
    if !is_ignored && !created.unsaved {
        return Ok(if external_id.is_empty() { id } else { external_id });
    }
    // A destroyed object would block its external id for a month.
    let outcome = if !created.external_id.is_empty() {
        "is not readable yet"
    } else if discard(parent, &id, is_active).await.is_ok() {
        "was destroyed again"
    } else {
        "may still hold its name"
    };
    Err(Reason::GeneralFailure.because(match is_ignored {
        true => format!("an older node has ignored the identifier of the new object {id}, so it {outcome}; finish the upgrade of the cluster"),
        false => format!("the key journal has not saved the new object {id} in time, so it {outcome}; try again, or see `conclave backup journal status`"),
    }))
}

/// Frees the name for the client's next attempt.
async fn discard(parent: &Parent, id: &str, is_active: bool) -> std::result::Result<(), CallError> {
    if is_active {
        parent.update(id, Change::State(StoredKeyState::Deactivated.into())).await?;
    }
    parent.destroy(id).await
}

/// The standard's reason for a name that is taken is Invalid Field.
fn explain_refusal(error: CallError) -> Failure {
    if error.is(Exception::AlreadyExists) {
        Reason::InvalidField.because(error)
    } else {
        error.into()
    }
}
