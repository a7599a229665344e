//! Searches for the persistent objects of a token.

use std::num::NonZeroUsize;

use cryptoki::error::Error;
use cryptoki::object::{Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;

use crate::label::KeyLabel;

/// The objects of `class` that have all `attributes`, but at most `max`.
pub(super) fn find_handles(
    session: &Session,
    class: ObjectClass,
    attributes: &[Attribute],
    max: usize,
) -> Result<Vec<ObjectHandle>, Error> {
    let template = [&[Attribute::Class(class), Attribute::Token(true)], attributes].concat();
    // `cryptoki` ends a search at the first short page, but PKCS#11 at an empty page. With a page of
    // one object, both rules agree.
    session.iter_objects_with_cache_size(&template, NonZeroUsize::MIN)?.take(max).collect()
}

pub(super) fn label_attribute(label: &KeyLabel) -> Attribute {
    Attribute::Label(label.as_str().as_bytes().to_vec())
}

/// `None` for an object of another application, whose label is no [`KeyLabel`].
pub(super) fn read_label(
    session: &Session,
    handle: ObjectHandle,
) -> Result<Option<KeyLabel>, Error> {
    Ok(match session.get_attributes(handle, &[AttributeType::Label])?.pop() {
        Some(Attribute::Label(bytes)) => String::from_utf8_lossy(&bytes).parse().ok(),
        _ => None,
    })
}
