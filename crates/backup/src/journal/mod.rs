//! The *key journal*: the changes that are newer than a backup.
//!
//! The leader saves them in small signed *objects* under `keys/`. Below the feature level of
//! continuous backup, an object has only the records of keys with new versions.
//! An object is named after the Raft log index of its records. The log indexes of two histories do
//! not overlap, so the name alone tells whether a backup *covers* the object, which means that the
//! backup has its keys already. Each object names the last confirmed object, so a gap shows.
//!
//! - `object`: the name and the format of an object.
//! - `coverage`: the objects that a backup or a disk covers.
//! - `write` and `read`: add an object, and read the objects that a restore needs.
//! - `hidden`: which objects behind delete markers a restore uses.
//! - `chain`: joins objects into the changes that a restore replays.
//! - `scrub`: rereads the newest backup and its objects.
//! - `problem`: what can be wrong with an object.

mod chain;
mod coverage;
mod hidden;
mod object;
mod problem;
mod read;
mod scrub;
#[cfg(test)]
mod tests;
mod write;

pub use chain::Chain;
pub use coverage::{JournalCoverage, read_restores, write_restores};
pub use hidden::JournalStart;
pub(crate) use object::FOLDER as JOURNAL_FOLDER;
pub use object::{
    CHANGES_FORMAT, ChangeSpan, EncodedObject, JOURNAL_FORMAT, JournalObject, OBJECT_BYTES_MAX,
    ObjectName,
};
pub use problem::{JournalFault, JournalProblem};
pub use read::{HiddenUse, Journal};
pub use scrub::{Damage, Scrubbed};
