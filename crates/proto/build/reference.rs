//! Generates docs/api.md from the protos and their comments.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write as _;

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto,
};

use crate::names::{KMS, is_date, json_name, map_entry};
use crate::operations::Marks;

const CLUSTER: &str = "conclave/v1/cluster.proto";
const BACKUP: &str = "conclave/v1/backup.proto";
const DRILL: &str = "conclave/v1/drill.proto";
const STANDBY: &str = "conclave/v1/standby.proto";
const AWS: &str = "conclave/v1/aws.proto";

const HEAD: &str = "\
# API reference

The operations of Conclave, with the fields of each request and response.

*Generated from [proto/conclave/v1](../proto/conclave/v1) by `cargo run -p conclave-proto --example reference`. To change
this page, edit the comments of the protos.*

The first column has a field's name in the gRPC API, and the column *JSON* has the name in the
[AWS API](aws-compatibility.md). In JSON, bytes are in base64 with padding, dates are in seconds, and null means absent.
In gRPC, an absent field is empty, zero or false, unless the field is *optional*.

";

/// The whole page.
pub(crate) fn page(set: &FileDescriptorSet) -> String {
    let types = Types::of(set);
    let files = [KMS, CLUSTER, BACKUP, DRILL, STANDBY, AWS]
        .map(|name| set.file.iter().find(|file| file.name() == name).expect("all are compiled"));
    let mut page = HEAD.to_owned();
    let mut used = NestedTypes::default();
    for file in files {
        let comments = Comments::of(file);
        for (number, service) in file.service.iter().enumerate() {
            let path = [6, number as i32];
            let service = Service { file, service, comments: &comments, types: &types };
            service.write(&path, &mut page, &mut used);
        }
    }
    write_messages(&types, used, &mut page);
    page
}

/// The comments of a file, by the location path of the descriptor.
struct Comments(HashMap<Vec<i32>, String>);

impl Comments {
    fn of(file: &FileDescriptorProto) -> Self {
        let locations = file.source_code_info.iter().flat_map(|info| &info.location);
        let comments = locations.filter_map(|location| {
            // In the key service, the comment after a method holds marks for the build.
            let has_marks = file.name() == KMS && matches!(location.path[..], [6, _, 2, _]);
            let trailing = if has_marks { "" } else { location.trailing_comments() };
            let text = format!("{}{trailing}", location.leading_comments());
            (!text.trim().is_empty()).then(|| (location.path.clone(), text))
        });
        Self(comments.collect())
    }

    /// Returns the comment at `path` as a single line.
    fn line(&self, path: &[i32]) -> String {
        self.paragraphs(path).join(" ")
    }

    fn paragraphs(&self, path: &[i32]) -> Vec<String> {
        let text = self.0.get(path).map_or("", String::as_str);
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let paragraphs = lines.split(|line| line.is_empty()).filter(|lines| !lines.is_empty());
        let escaped = |text: String| text.replace('<', "&lt;").replace('|', "\\|");
        paragraphs.map(|lines| escaped(lines.join(" "))).collect()
    }
}

/// A message or an enumeration with its comments.
struct CommentedType<'a> {
    kind: Kind<'a>,
    comment: String,
    /// The comments of the fields or values, in order.
    comments: Vec<String>,
}

enum Kind<'a> {
    Message(&'a DescriptorProto),
    Enum(&'a EnumDescriptorProto),
}

/// All messages and enumerations, by full name.
struct Types<'a> {
    order: Vec<String>,
    by_name: BTreeMap<String, CommentedType<'a>>,
}

impl<'a> Types<'a> {
    fn of(set: &'a FileDescriptorSet) -> Self {
        let mut types = Self { order: Vec::new(), by_name: BTreeMap::new() };
        for file in &set.file {
            let comments = Comments::of(file);
            let of = |path: [i32; 2], inner: i32, count: usize| {
                let each =
                    (0..count).map(|at| comments.line(&[path[0], path[1], inner, at as i32]));
                (comments.line(&path), each.collect())
            };
            let mut add = |name: &str, kind: Kind<'a>, (comment, comments)| {
                let name = format!(".{}.{name}", file.package());
                types.order.push(name.clone());
                types.by_name.insert(name, CommentedType { kind, comment, comments });
            };
            for (at, message) in file.message_type.iter().enumerate() {
                let text = of([4, at as i32], 2, message.field.len());
                add(message.name(), Kind::Message(message), text);
            }
            for (at, values) in file.enum_type.iter().enumerate() {
                let text = of([5, at as i32], 2, values.value.len());
                add(values.name(), Kind::Enum(values), text);
            }
        }
        types
    }

    fn get(&self, name: &str) -> &CommentedType<'a> {
        &self.by_name[name]
    }
}

/// The nested types to describe at the end of the page. The value says whether the type has JSON
/// names.
#[derive(Default)]
struct NestedTypes(BTreeMap<String, bool>);

struct Service<'a> {
    file: &'a FileDescriptorProto,
    service: &'a ServiceDescriptorProto,
    comments: &'a Comments,
    types: &'a Types<'a>,
}

impl Service<'_> {
    fn write(&self, path: &[i32], page: &mut String, used: &mut NestedTypes) {
        let is_kms = self.file.name() == KMS;
        let _ = writeln!(page, "## {}.{}\n", self.file.package(), self.service.name());
        if path[1] == 0 {
            for paragraph in self.comments.paragraphs(&[12]) {
                let _ = writeln!(page, "{paragraph}\n");
            }
        }
        for (at, method) in self.service.method.iter().enumerate() {
            let comment = self.comments.line(&[path, &[2, at as i32]].concat());
            if is_kms && !comment.is_empty() {
                // In the key service, the comment of a method is the heading of a group of methods.
                let _ = writeln!(page, "**{}**\n", comment.trim_end_matches('.'));
            }
            let own = if is_kms { String::new() } else { comment };
            let json = is_kms && !Marks::of(self.file, at).is_grpc_only;
            self.method(method, &own, json, page, used);
        }
    }

    fn method(
        &self,
        method: &MethodDescriptorProto,
        comment: &str,
        json: bool,
        page: &mut String,
        used: &mut NestedTypes,
    ) {
        let request = self.types.get(method.input_type());
        let response = self.types.get(method.output_type());
        let _ = writeln!(page, "### {}\n", method.name());
        let comment = if comment.is_empty() { &request.comment } else { comment };
        if !comment.is_empty() {
            let _ = writeln!(page, "{comment}\n");
        }
        let streamed = if method.server_streaming() { "stream of responses" } else { "response" };
        write_fields("request", request, json, page, used);
        write_fields(streamed, response, json, page, used);
    }
}

fn write_fields(
    what: &str,
    named: &CommentedType<'_>,
    json: bool,
    page: &mut String,
    used: &mut NestedTypes,
) {
    let Kind::Message(message) = named.kind else { return };
    if message.field.is_empty() {
        let _ = writeln!(page, "*The {what} has no fields.*\n");
        return;
    }
    let (head, line) = if json { (" JSON |", "---|") } else { ("", "") };
    let _ = writeln!(page, "| {what} |{head} type | |\n|---|{line}---|---|");
    for (field, comment) in message.field.iter().zip(&named.comments) {
        let name = match json.then(|| json_name(field)) {
            None => String::new(),
            Some(Some(name)) => format!(" `{name}` |"),
            Some(None) => " *gRPC only* |".to_owned(),
        };
        let type_name = type_of(message, field, json, used);
        let comment = if comment.is_empty() { String::new() } else { format!(" {comment}") };
        let _ = writeln!(page, "| `{}` |{name} {type_name} |{comment} |", field.name());
    }
    page.push('\n');
}

fn type_of(
    message: &DescriptorProto,
    field: &FieldDescriptorProto,
    json: bool,
    used: &mut NestedTypes,
) -> String {
    if let Some(entry) = map_entry(message, field) {
        let ends = entry.field.iter().map(|end| type_of(entry, end, json, used));
        return format!("map of {}", ends.collect::<Vec<_>>().join(" to "));
    }
    let one = match field.r#type() {
        Type::Message | Type::Enum => {
            let has_json = json && json_name(field).is_some();
            *used.0.entry(field.type_name().to_owned()).or_default() |= has_json;
            let name = field.type_name().rsplit('.').next().unwrap_or_default();
            format!("[{name}](#{})", name.to_lowercase())
        }
        Type::Uint64 if json && is_date(field) => "uint64, a date".to_owned(),
        other => format!("{other:?}").to_lowercase(),
    };
    match (field.label(), field.proto3_optional(), field.oneof_index) {
        (Label::Repeated, _, _) => format!("list of {one}"),
        (_, true, _) => format!("{one}, optional"),
        (_, false, Some(_)) => format!("{one}, one of several"),
        _ => one,
    }
}

/// Describes the nested types, including the types inside nested types.
fn write_messages(types: &Types<'_>, mut used: NestedTypes, page: &mut String) {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    loop {
        let before = used.0.clone();
        for (name, json) in &before {
            let mut text = String::new();
            write_type(types.get(name), *json, &mut text, &mut used);
            texts.insert(name.clone(), text);
        }
        if used.0 == before {
            break;
        }
    }
    page.push_str("## Types\n\n");
    let mut headings = BTreeSet::new();
    for name in types.order.iter().filter(|name| texts.contains_key(*name)) {
        let short = name.rsplit('.').next().unwrap_or_default();
        assert!(headings.insert(short), "two are called {short}");
        let _ = write!(page, "### {short}\n\n{}", texts[name]);
    }
    page.truncate(page.trim_end().len());
    page.push('\n');
}

fn write_type(named: &CommentedType<'_>, json: bool, text: &mut String, used: &mut NestedTypes) {
    if !named.comment.is_empty() {
        let _ = writeln!(text, "{}\n", named.comment);
    }
    match named.kind {
        Kind::Message(_) => write_fields("field", named, json, text, used),
        Kind::Enum(values) => {
            text.push_str("| value | |\n|---|---|\n");
            for (value, comment) in values.value.iter().zip(&named.comments) {
                let _ = writeln!(text, "| `{}` | {comment} |", value.name());
            }
            text.push('\n');
        }
    }
}
