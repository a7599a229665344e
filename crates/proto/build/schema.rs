//! Generates the table behind `conclave_proto::schema`.

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet};

/// The source code of a slice with a `Schema` for each message.
pub(crate) fn table(set: &FileDescriptorSet) -> String {
    let mut messages = Vec::new();
    for file in &set.file {
        collect(file.package(), &file.message_type, &mut messages);
    }
    let position = |name: &str| messages.iter().position(|(known, _)| *known == name[1..]);
    let mut table = "&[\n".to_owned();
    for (name, message) in &messages {
        table += &format!("Schema {{ name: {name:?}, fields: &[");
        for field in &message.field {
            let (number, is_list) = (field.number(), field.label() == Label::Repeated);
            let nested = (field.r#type() == Type::Message)
                .then(|| position(field.type_name()).expect("protox has resolved every type"));
            table +=
                &format!("Field {{ number: {number}, is_list: {is_list}, nested: {nested:?} }},");
        }
        let reserved: Vec<_> =
            message.reserved_range.iter().map(|it| it.start()..it.end()).collect();
        table += &format!("], reserved: &{reserved:?} }},\n");
    }
    table + "]"
}

fn collect<'a>(
    scope: &str,
    messages: &'a [DescriptorProto],
    found: &mut Vec<(String, &'a DescriptorProto)>,
) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, found);
        found.push((name, message));
    }
}
