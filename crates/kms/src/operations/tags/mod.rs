//! Tags for organizing keys. Policies, residency rules and the deletion protection can test them.

mod list_resource_tags;
mod tag_resource;
mod untag_resource;

pub(crate) use list_resource_tags::ListResourceTags;
pub(crate) use tag_resource::TagResource;
pub(crate) use untag_resource::UntagResource;
