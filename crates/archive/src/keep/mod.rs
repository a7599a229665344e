//! The leader's work: it writes the log to the archive, so that the nodes keep only a *window*.
//!
//! - `write` adds a file and its summary, and moves the *cursor*.
//! - `location` tells the archive from an empty mount point.
//! - `reread` compares files with the node's own chain, and repairs them.
//! - `window` says which segments may leave, and `trim` removes them once two voters have reread them.
//! - `scrub` rereads the window's files in between.
//!
//! The records hold all that these procedures trust. Each may end at any step, and start again.

mod cursor;
mod host;
mod location;
mod reread;
mod scrub;
mod trim;
mod window;
mod write;

pub use cursor::Cursor;
pub use host::{Archivist, CursorChange, CursorEdit, Host, KeepError};
pub use reread::LINKS_PER_CALL;
pub use scrub::Scrub;
pub use window::{Removable, find_goal};
pub use write::BuiltFile;
