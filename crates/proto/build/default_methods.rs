//! Gives the unary methods of tonic's server traits a body that answers UNIMPLEMENTED.
//!
//! Without it, each new method would break a user's implementation of the trait, such as a mock.
//! tonic's own `generate_default_stubs` would break them too, because it removes the associated
//! types of streams. Our implementations deny `clippy::missing_trait_methods`.

const METHOD: &str = "async fn ";
const BODY: &str = r#" {
            drop(request);
            Err(tonic::Status::unimplemented("this server does not implement the method"))
        }"#;

/// Rewrites the generated code of a package.
pub(crate) fn add(code: &str) -> String {
    let mut parts: Vec<String> = code.split(METHOD).map(str::to_owned).collect();
    for method in parts.iter_mut().skip(1) {
        let end = method.find([';', '{']).expect("a signature ends with one of these");
        let is_stream = method[..end].contains("Self::");
        if method[end..].starts_with(';') && !is_stream {
            method.replace_range(end..=end, BODY);
        }
    }
    parts.join(METHOD)
}
