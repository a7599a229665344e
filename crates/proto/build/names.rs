//! The names of fields in the JSON of the AWS API.

use prost_types::{DescriptorProto, FieldDescriptorProto};

/// The file of the key service.
pub(crate) const KMS: &str = "conclave/v1/kms.proto";
/// Fields from this number on exist only in the gRPC API.
const OWN_FIELDS: i32 = 100;

/// The upper camel case name, or `None` if the AWS API lacks the field.
pub(crate) fn json_name(field: &FieldDescriptorProto) -> Option<String> {
    let mut name = field.json_name().to_owned();
    name[..1].make_ascii_uppercase();
    (field.number() < OWN_FIELDS).then_some(name)
}

/// Whether the field is a timestamp. JSON has timestamps in seconds.
pub(crate) fn is_date(field: &FieldDescriptorProto) -> bool {
    field.name().ends_with("_ms")
}

/// The entry type of `field`, if the field is a map.
pub(crate) fn map_entry<'a>(
    message: &'a DescriptorProto,
    field: &FieldDescriptorProto,
) -> Option<&'a DescriptorProto> {
    let name = field.type_name().rsplit('.').next();
    message.nested_type.iter().find(|entry| {
        entry.options.as_ref().is_some_and(|options| options.map_entry())
            && Some(entry.name()) == name
    })
}
