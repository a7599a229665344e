//! Create and Register.

use conclave_proto::record::{StoredKeyState, StoredKeyType};
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Exception, v1};

use super::context::{Context, Placeholder, id_item};
use crate::cluster::CallError;
use crate::kmip::objects::rules::{self, Access};
use crate::kmip::objects::{Attribute, Material, aes_type};
use crate::kmip::parent::Parent;
use crate::kmip::wire::codes::object_type;
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag};

/// As long as the id of a stored key.
const SAMPLE_ID: &str = "00000000000000000000000000000000";

pub(super) async fn create(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::OBJECT_TYPE, Tag::TEMPLATE_ATTRIBUTE])?;
    if payload.required::<u32>(Tag::OBJECT_TYPE)? != object_type::SYMMETRIC_KEY {
        return Err(Reason::InvalidField.because("Create makes only symmetric keys"));
    }
    let mut attributes = parse_template(payload)?;
    let key_type = aes_type(&mut attributes)?;
    let request = build_request(key_type, attributes, context.now)?;
    store(context, request, vec![Item::new(Tag::OBJECT_TYPE, object_type::SYMMETRIC_KEY)]).await
}

pub(super) async fn register(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    let material = Material::parse(payload, parse_template(payload)?)?;
    let mut request = build_request(material.key_type, material.attributes, context.now)?;
    request.value = material.value.to_vec();
    store(context, request, Vec::new()).await
}

fn parse_template(payload: Fields<'_>) -> Result<Vec<Attribute>> {
    let template: Option<Fields<'_>> = payload.optional(Tag::TEMPLATE_ATTRIBUTE)?;
    let template = template.unwrap_or_default();
    if template.has(Tag::NAME) {
        return Err(Reason::FeatureNotSupported
            .because("the agent has no templates; send the attributes themselves"));
    }
    Attribute::parse_all(template)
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
    context.check_size(&[response.clone(), vec![id_item(SAMPLE_ID)]].concat())?;
    let is_active = request.activate;
    let created = context.parent.create(request).await.map_err(explain_refusal)?;
    let id = created.stored_key_id;
    if created.unsaved {
        let outcome = match discard(context.parent, &id, is_active).await {
            Ok(()) => "was destroyed again",
            Err(_) => "may still hold its name",
        };
        return Err(Reason::GeneralFailure.because(format!(
            "the key journal has not saved the new object {id} in time, so it {outcome}; try again, or see `conclave backup journal status`"
        )));
    }
    response.push(id_item(&id));
    context.placeholder = Placeholder::Id(id);
    Ok(response)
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
