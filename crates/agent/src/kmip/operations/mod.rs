//! The operations. Each takes the fields of a request's payload, and returns those of the response.

mod attributes;
mod cipher;
mod context;
mod create;
mod encryption;
mod get;
mod life_cycle;
mod locate;
mod query;
mod recent_searches;

pub(super) use self::context::Context;
use self::context::Placeholder;
pub(super) use self::create::{build_registration, create_stored_key};
pub(super) use self::recent_searches::RecentSearches;
use super::wire::codes::{Operation, operation_name};
use super::wire::{BatchItem, Item, Reason, Result};

pub(super) async fn run(context: &mut Context<'_>, item: &BatchItem<'_>) -> Result<Vec<Item>> {
    let operation = Operation::from_code(item.operation_code);
    let result = match operation.filter(|operation| operation.since() <= context.version) {
        Some(operation) => dispatch(context, operation, item).await,
        None => Err(Reason::OperationNotSupported.because(format!(
            "the agent has no operation {} in KMIP 1.{}",
            operation_name(item.operation_code),
            context.version as u8
        ))),
    };
    // After a failed Create, the next item must not act on an object that an earlier item has named.
    // An unknown operation, such as ReKey, may have been meant to name one too.
    let names_object = matches!(
        operation,
        None | Some(
            Operation::Create | Operation::Register | Operation::Import | Operation::Locate
        )
    );
    if result.is_err() && names_object {
        context.placeholder = Placeholder::Unset;
    }
    result
}

async fn dispatch(
    context: &mut Context<'_>,
    operation: Operation,
    item: &BatchItem<'_>,
) -> Result<Vec<Item>> {
    if item.has_critical_extension {
        return Err(Reason::FeatureNotSupported.because("the agent knows no message extension"));
    }
    let payload = item.payload;
    let response = match operation {
        Operation::Create => create::create(context, payload).await,
        Operation::Register => create::register(context, payload).await,
        Operation::Import => create::import(context, payload).await,
        Operation::Locate => locate::locate(context, payload).await,
        Operation::Get => get::get(context, payload).await,
        Operation::GetAttributes => get::get_attributes(context, payload).await,
        Operation::GetAttributeList => get::get_attribute_list(context, payload).await,
        Operation::AddAttribute => attributes::add(context, payload).await,
        Operation::ModifyAttribute => attributes::modify(context, payload).await,
        Operation::DeleteAttribute => attributes::delete(context, payload).await,
        Operation::Activate => life_cycle::activate(context, payload).await,
        Operation::Revoke => life_cycle::revoke(context, payload).await,
        Operation::Destroy => life_cycle::destroy(context, payload).await,
        Operation::Query => query::query(context.version, payload),
        Operation::DiscoverVersions => query::discover_versions(payload),
        Operation::Encrypt => encryption::encrypt(context, payload).await,
        Operation::Decrypt => encryption::decrypt(context, payload).await,
    }?;
    context.check_size(&response)?;
    Ok(response)
}
