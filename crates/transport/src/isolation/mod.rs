//! A network partition for drills. While the process is *isolated*, no byte passes an
//! [`IsolatableStream`], and no handshake begins.
//!
//! The other end sees only silence, as in a real partition. Delayed bytes arrive after the
//! healing, like TCP retransmissions.

mod stream;
mod switch;

pub use stream::IsolatableStream;
pub use switch::{Isolation, wait_while_isolated};
