//! The reader for everything that people save, paste or type.
//!
//! - Every read has a [`Limit`], so a wrong path such as `/dev/zero` ends in a short refusal.
//! - A text reads like its *clean* form: UTF-8, without a byte order mark, with `\n` as line end.
//! - An error names the input and the cause, and never quotes the content, which may be secret.
//! - Buffers are wiped on drop.
//! - [`mod@time`] has the grammar of times and durations, and [`terminal`] the writers that show
//!   untrusted text.
//!
//! `scripts/check-structure` refuses other readers. A node's own data files have their own readers,
//! which accept only the exact format.

mod directory;
mod encoding;
mod error;
mod input;
mod lines;
mod pin;
mod syntax;
pub mod terminal;
pub mod time;
mod tokens;

pub use directory::{FoundFiles, find_files};
pub use encoding::{TextError, decode_text, decode_verbatim, pem_text};
pub use error::{InputError, Limit};
pub use input::{Input, PEM_FILE, read_bytes, read_pem, read_text, read_typed_line};
pub use lines::Lines;
pub use pin::{PIN_FILE, SavedPin, decode_pin};
pub use syntax::syntax_error;
pub use tokens::{TokenError, split_tokens};
