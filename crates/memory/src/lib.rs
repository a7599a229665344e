//! Protected memory for secrets: never swapped, never dumped, and wiped on free.
//!
//! - [`SecretBytes`] holds a secret in an arena of protected pages. The pages are locked, and
//!   a node asks for `memfd_secret` with [`prepare`], which also removes them from the kernel's
//!   direct map. The last fallback is the heap; [`Usage`] reports the outcome.
//! - [`SecretBox`] holds any value in that arena.
//! - [`HEAP`] wipes all ordinary memory on free, including copies made by libraries.
//! - [`with_wiped_stack`] wipes the copies that a piece of work has left on the stack.
//! - [`ProcessHardening`] protects the whole process from core dumps, tracing and swapping.
//!
//! The existing libraries for locked memory (memsec, secrets, region, memsafe) map at least a page
//! per secret. Ten thousand cached keys would need 160 MiB, but a process may usually lock only 8
//! MiB.
//!
//! The crate cannot hide a secret from code in the same process, or from a root user who loads
//! kernel modules. Other copies on the stack, and aws-lc's heap, are not covered either.
//!
//! **Architecture invariant:** `unsafe` appears only in this crate, in `conclave-platform`, in the
//! aws-lc bindings of `conclave-crypto` and in the PKCS#11 library.

mod arena;
mod boxed;
mod bytes;
mod heap;
mod pages;
mod process;
mod stack;

pub use arena::{Usage, prepare, usage};
pub use boxed::SecretBox;
pub use bytes::SecretBytes;
pub use heap::{HEAP, Heap};
pub use pages::PageKind;
pub use process::ProcessHardening;
pub use stack::with_wiped_stack;
