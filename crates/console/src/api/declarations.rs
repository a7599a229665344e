//! Builds the text of `page/calls.d.ts`. Only tests compile this module.

use std::collections::BTreeMap;

use ts_rs::{Config, TS, TypeVisitor};

const HEADER: &str = "\
// The results of the server's calls; see src/api/mod.rs. Times are milliseconds since the Unix epoch.
// Generated from the Rust types by `CONCLAVE_UPDATE_DOCS=1 cargo test -p conclave-console --lib`.
";

#[derive(Default)]
pub(super) struct Declarations {
    /// The type of the result, by the name of the call.
    results: BTreeMap<String, String>,
    /// The declaration, by the name of the type.
    types: BTreeMap<String, String>,
}

impl Declarations {
    pub(super) fn add_call<T: TS + 'static>(&mut self, name: &str) {
        let earlier = self.results.insert(name.to_owned(), T::name(&config()));
        assert!(earlier.is_none(), "two calls are named {name}");
        self.add_type::<T>();
    }

    /// Declares `T`, and all the types that it mentions.
    pub(super) fn add_type<T: TS + 'static + ?Sized>(&mut self) {
        T::visit_generics(self);
        // Built-in types, such as strings and arrays, have no path and need no declaration.
        if T::output_path().is_none() {
            return;
        }
        let docs = T::docs().unwrap_or_default();
        let text = format!("{docs}export {}", break_lines(&T::decl(&config())));
        match self.types.insert(T::ident(&config()), text.clone()) {
            Some(earlier) => assert_eq!(earlier, text, "two types have the same name"),
            None => T::visit_dependencies(self),
        }
    }

    pub(super) fn to_text(&self) -> String {
        let mut text = format!("{HEADER}\nexport interface Results {{\n");
        for (name, result) in &self.results {
            text += &format!("  {name:?}: {result};\n");
        }
        text += "}\n";
        for declaration in self.types.values() {
            text += &format!("\n{declaration}\n");
        }
        text
    }
}

impl TypeVisitor for Declarations {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        self.add_type::<T>();
    }
}

/// `JSON.parse` returns a 64-bit integer as a number, and not as a `bigint`.
fn config() -> Config {
    Config::new().with_large_int("number")
}

/// Puts each field of an object on a line of its own, so that a diff shows which field has changed.
fn break_lines(declaration: &str) -> String {
    let object = declaration.strip_suffix("};").and_then(|it| it.split_once('{'));
    let Some((head, fields)) = object else { return declaration.to_owned() };
    let mut text = format!("{head}{{");
    for line in fields.lines() {
        if line.starts_with("/**") || line.starts_with(" *") {
            text += &format!("\n  {line}");
            continue;
        }
        for part in line.trim().split_inclusive(", ") {
            // A part without a name continues a tuple.
            text += if part.contains(':') { "\n  " } else { " " };
            text += part.trim();
        }
    }
    text + "\n};"
}
