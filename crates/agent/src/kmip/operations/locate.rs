//! Locate.
//!
//! The cluster narrows the search by the id, the name and texts. The agent then compares all
//! attributes by KMIP's rules, which the nodes do not know.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use conclave_proto::v1;

use super::context::{Context, Placeholder, id_item};
use super::recent_searches::SearchResult;
use crate::cluster::CallError;
use crate::kmip::objects::rules::{self, Access};
use crate::kmip::objects::{Attribute, attributes_of, unique_identifier};
use crate::kmip::parent::Parent;
use crate::kmip::wire::{Fields, Item, Reason, Result, Tag, Value, Version};

/// The largest page of the cluster.
const PAGE_LEN: i32 = 1_000;
/// Enough to narrow any search, and below the limit of the cluster.
const TEXT_FILTERS_MAX: usize = 16;
/// The bit of the Storage Status Mask for all objects, because none is archived.
const ONLINE: i32 = 1;

/// An attribute that an object must have.
enum Criterion {
    Equal(Attribute),
    /// Two instances of a date ask for the time between them.
    Between {
        name: String,
        range: RangeInclusive<i64>,
    },
}

/// No match is a success. A list is complete unless the client has asked for a part, because a
/// client may load all its keys in this way.
pub(super) async fn locate(context: &mut Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    payload.allow_only(&[
        Tag::MAXIMUM_ITEMS,
        Tag::OFFSET_ITEMS,
        Tag::STORAGE_STATUS_MASK,
        Tag::ATTRIBUTE,
        Tag::TEMPLATE_ATTRIBUTE,
    ])?;
    let items_max = parse_count(payload, Tag::MAXIMUM_ITEMS)?.unwrap_or(usize::MAX);
    let offset = parse_count(payload, Tag::OFFSET_ITEMS)?.unwrap_or(0);
    let storage = payload.optional::<i32>(Tag::STORAGE_STATUS_MASK)?.unwrap_or(0);
    // FortiOS wraps its filter like the attributes of a new object.
    let filter = [Attribute::parse_all(payload)?, Attribute::parse_template(payload)?].concat();
    let result = match storage == 0 || storage & ONLINE != 0 {
        true => Some(search(context, filter).await?),
        false => None,
    };
    let ids = result.as_ref().map_or(&[][..], |result| &result.ids);

    let mut response = Vec::new();
    if context.version >= Version::V1_3 {
        response.push(Item::new(Tag::LOCATED_ITEMS, i32::try_from(ids.len()).unwrap_or(i32::MAX)));
    }
    let rest = ids.get(offset..).unwrap_or_default();
    let part = &rest[..rest.len().min(items_max)];
    response.extend(part.iter().map(String::as_str).map(id_item));
    context.placeholder = match part {
        [id] => Placeholder::Id(id.clone()),
        _ if ids.is_empty() => Placeholder::NoMatch,
        _ => Placeholder::Unset,
    };
    Ok(response)
}

fn parse_count(payload: Fields<'_>, tag: Tag) -> Result<Option<usize>> {
    let count = payload.optional::<i32>(tag)?.map(usize::try_from).transpose();
    count.map_err(|_| Reason::InvalidField.because(format!("the field '{tag}' is negative")))
}

/// A listing that leaves out no match. With a name or an id, it reads one record.
fn narrow(attributes: &[Attribute]) -> Result<v1::ListStoredKeysRequest> {
    let mut request = v1::ListStoredKeysRequest { limit: Some(PAGE_LEN), ..Default::default() };
    for attribute in attributes {
        match (attribute.rule().access, &attribute.value) {
            (Access::Name, _) => request.name = attribute.name_value()?.to_owned(),
            (Access::Derived, Value::Text(id)) if attribute.name == rules::UNIQUE_IDENTIFIER => {
                request.stored_key_id = id.clone();
            }
            (Access::Derived | Access::Transition, _) => {}
            (_, value) => {
                request.include_attributes = true;
                if matches!(value, Value::Text(_)) && request.attributes.len() < TEXT_FILTERS_MAX {
                    request.attributes.push(attribute.to_stored());
                }
            }
        }
    }
    Ok(request)
}

fn pair_dates(attributes: Vec<Attribute>) -> Vec<Criterion> {
    let mut criteria = Vec::new();
    let mut ranges: BTreeMap<String, RangeInclusive<i64>> = BTreeMap::new();
    for attribute in attributes {
        if let Value::DateTime(date) = attribute.value {
            let range = ranges.entry(attribute.name).or_insert(date..=date);
            *range = date.min(*range.start())..=date.max(*range.end());
        } else {
            criteria.push(Criterion::Equal(attribute));
        }
    }
    criteria.extend(ranges.into_iter().map(|(name, range)| Criterion::Between { name, range }));
    criteria
}

async fn search(context: &Context<'_>, filter: Vec<Attribute>) -> Result<Arc<SearchResult>> {
    if let Some(recent) = context.searches.find(&filter) {
        let request = v1::ListStoredKeysRequest { limit: Some(1), ..Default::default() };
        if context.parent.list(request).await?.version == recent.version {
            return Ok(recent);
        }
    }
    let request = narrow(&filter)?;
    let reads_all = request.name.is_empty() && request.stored_key_id.is_empty();
    let result = Arc::new(scan(context.parent, request, filter).await?);
    if reads_all {
        context.searches.remember(&result);
    }
    Ok(result)
}

/// Reads all pages.
async fn scan(
    parent: &Parent,
    mut request: v1::ListStoredKeysRequest,
    filter: Vec<Attribute>,
) -> Result<SearchResult> {
    let mut compared = filter.clone();
    if !request.stored_key_id.is_empty() {
        // Only the cluster knows all spellings of an id.
        let id = Attribute::new(rules::UNIQUE_IDENTIFIER, request.stored_key_id.as_str());
        compared.retain(|attribute| *attribute != id);
    }
    let criteria = pair_dates(compared);
    let mut matches = Vec::new();
    let mut version = Vec::new();
    loop {
        let page = parent.list(request.clone()).await?;
        if request.marker.is_empty() {
            version = page.version;
        } else if page.version != version {
            version.clear();
        }
        for key in page.stored_keys {
            let attributes = attributes_of(&key);
            if criteria.iter().all(|criterion| attributes.iter().any(|it| criterion.is_met_by(it)))
            {
                let created_ms = key.dates.unwrap_or_default().created_ms;
                matches.push((Reverse(created_ms), unique_identifier(&key).to_owned()));
            }
        }
        if !page.truncated {
            break;
        }
        request.marker = page.next_marker.ok_or_else(CallError::malformed)?;
    }
    matches.sort();
    Ok(SearchResult { filter, version, ids: matches.into_iter().map(|(_, id)| id).collect() })
}

impl Criterion {
    fn is_met_by(&self, attribute: &Attribute) -> bool {
        match self {
            Self::Between { name, range } => {
                attribute.name == *name
                    && matches!(&attribute.value, Value::DateTime(date) if range.contains(date))
            }
            Self::Equal(wanted) if wanted.name != attribute.name => false,
            Self::Equal(wanted) => match (&wanted.value, &attribute.value) {
                // The object may allow further uses, and a structure may have further fields.
                (Value::Integer(bits), Value::Integer(mask))
                    if wanted.name == rules::USAGE_MASK =>
                {
                    mask & bits == *bits
                }
                (Value::Structure(fields), Value::Structure(present)) => {
                    fields.iter().all(|field| present.contains(field))
                }
                (value, present) => value == present,
            },
        }
    }
}
