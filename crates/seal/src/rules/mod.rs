//! The decisions of rekeying and unsealing, without keys.
//!
//! The rules see only the numbers of dealings and the ids of their holders. So the server and an
//! exhaustive model call the same functions. `docs/design/shares.md` has the invariants.

mod commit;
mod custody;
mod operators;
mod restart;
mod roots;
mod shares;

pub use self::commit::*;
pub use self::custody::{Custody, ShareFacts};
pub use self::operators::*;
pub use self::restart::*;
pub use self::roots::*;
pub use self::shares::*;
