//! Generates macros that pass the operations of the key service to a second macro. `kms.proto`
//! thus stays the only source of the list.

use prost_types::{FileDescriptorProto, FileDescriptorSet};

use crate::names::KMS;

/// The marks in the comment after a method of the key service.
#[derive(Default)]
pub(crate) struct Marks {
    /// The call changes no state and uses no key.
    is_read: bool,
    /// The AWS API lacks the operation.
    pub(crate) is_grpc_only: bool,
    /// The method only carries other operations, and so is in no list of operations.
    is_carrier: bool,
}

impl Marks {
    /// The marks of the method at `position` in the file's first service.
    pub(crate) fn of(file: &FileDescriptorProto, position: usize) -> Self {
        let mut locations = file.source_code_info.iter().flat_map(|info| &info.location);
        let location = locations.find(|location| location.path == [6, 0, 2, position as i32]);
        let mut marks = Self::default();
        for mark in location.map_or("", |location| location.trailing_comments()).split(',') {
            match mark.trim() {
                "" => {}
                "read" => marks.is_read = true,
                "gRPC only" => marks.is_grpc_only = true,
                "carrier" => marks.is_carrier = true,
                other => panic!("{KMS}: `{other}` is none of `read`, `gRPC only` and `carrier`"),
            }
        }
        marks
    }
}

/// The source code of the macros.
pub(crate) fn macros(set: &FileDescriptorSet) -> String {
    let file = set.file.iter().find(|file| file.name() == KMS).expect("the file is compiled");
    let (mut all, mut aws, mut calls) = (String::new(), String::new(), String::new());
    for (position, method) in file.service[0].method.iter().enumerate() {
        let (name, marks) = (method.name(), Marks::of(file, position));
        if marks.is_carrier {
            continue;
        }
        let entry = format!("{name} {} {name}Request {name}Response;\n", snake_case(name));
        all += &entry;
        calls += &format!("{} {entry}", if marks.is_read { "Read" } else { "Write" });
        if !marks.is_grpc_only {
            aws += &entry;
        }
    }
    format!(
        "/// `Name name Request Response;` for each operation on keys and principals.
        #[macro_export]
        macro_rules! operations {{ ($with:ident) => {{ $with! {{ {all} }} }} }}
        /// Like `operations`, but only the operations of AWS KMS.
        #[macro_export]
        macro_rules! aws_operations {{ ($with:ident) => {{ $with! {{ {aws} }} }} }}
        /// Like `operations`, with `Read` or `Write` before each name.
        #[macro_export]
        macro_rules! client_operations {{ ($with:ident) => {{ $with! {{ {calls} }} }} }}"
    )
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
