//! The listing of a folder in an archive or a backup repository, and the class of each object.

use std::time::SystemTime;

/// The extension of a file that is being written.
pub const PARTIAL: &str = ".partial";
/// macOS keeps the attributes of a file under this prefix and the file's name, where a disk has no
/// place for them.
pub const APPLE_DOUBLE: &str = "._";

/// What file managers, file servers and copying tools leave in any folder.
const CLUTTER: [&str; 5] = [".DS_Store", "Thumbs.db", "desktop.ini", ".directory", "_SUCCESS"];
const COMPRESSED: [&str; 4] = [".gz", ".zst", ".xz", ".bz2"];

/// The objects and the subfolders of one folder.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// Sorted by path.
    pub objects: Vec<StoredObject>,
    /// The sorted paths.
    pub folders: Vec<String>,
}

/// An object as its store describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// Begins with the listed folder.
    pub path: String,
    /// The last change, by the store's clock.
    pub changed: SystemTime,
    /// How the store keeps it.
    pub form: Form,
}

/// How a store keeps an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// A regular file, or the current version of an object.
    File,
    /// A symbolic link, a pipe or a device. No reader opens it.
    Link,
    /// In a storage class that must be restored before a read.
    Cold,
    /// Has only old versions, behind a delete marker.
    Hidden,
}

/// What an object is to Conclave. Only a read shows that a file is expired or unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A readable file with one of our names.
    Ours,
    /// An unfinished write, or the clutter of a tool.
    Harmless,
    /// Any other name.
    Foreign,
    /// One of our files whose compression a tool has removed or added.
    Unpacked,
    /// A link with one of our names.
    Linked,
    /// One of our files in a cold storage class.
    Cold,
    /// One of our files behind a delete marker.
    Hidden,
}

impl StoredObject {
    /// The last part of the path.
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// `is_own` says whether Conclave writes objects with a given path.
    pub fn classify(&self, is_own: impl Fn(&str) -> bool) -> Class {
        let name = self.name();
        let is_clutter = CLUTTER.contains(&name)
            || name.starts_with(APPLE_DOUBLE)
            || name.starts_with(".nfs")
            || name.ends_with(PARTIAL)
            || name.ends_with("_$folder$");
        let is_repacked = || {
            is_own(&format!("{}.gz", self.path))
                || COMPRESSED.iter().any(|end| self.path.strip_suffix(end).is_some_and(&is_own))
        };
        match (&self.form, !is_clutter && is_own(&self.path)) {
            (Form::File, true) => Class::Ours,
            (Form::Link, true) => Class::Linked,
            (Form::Cold, true) => Class::Cold,
            (Form::Hidden, true) => Class::Hidden,
            // Somebody has removed it, and no other program sees it either.
            (Form::Hidden, false) => Class::Harmless,
            _ if is_clutter => Class::Harmless,
            _ if is_repacked() => Class::Unpacked,
            _ => Class::Foreign,
        }
    }
}

impl Listing {
    /// Puts the objects and the folders in order, and drops repeated ones.
    #[must_use]
    pub fn sorted(mut self) -> Self {
        self.objects.sort_by(|a, b| a.path.cmp(&b.path));
        self.objects.dedup_by(|later, first| later.path == first.path);
        self.folders.sort_unstable();
        self.folders.dedup();
        self
    }
}
