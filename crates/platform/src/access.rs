//! Who may open a file.

use std::fmt;

/// Who may open a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// Only its owner, from the moment of its creation.
    Private,
    /// Whoever the umask or the directory's ACL allows to read it.
    Public,
}

/// Who may open an existing file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileAccess {
    /// Whether the owner is this process's user or an administrator.
    pub has_trusted_owner: bool,
    /// Whether anybody but the owner and the administrators may change the file.
    pub is_writable_by_others: bool,
    /// Present if every user has access.
    pub exposure: Option<Exposure>,
    /// Whether this is a device, a directory or a socket, whose permissions serve other purposes.
    pub is_special: bool,
}

/// How a file is open to every user. `Display` gives the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// The permission bits on Unix.
    Mode(u32),
    /// The name of a group in the file's ACL on Windows.
    Group(&'static str),
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mode(mode) => {
                write!(f, "open to every user (mode {mode:03o}); run `chmod 600` on it")
            }
            Self::Group(group) => write!(
                f,
                "open to every user (group {group}); keep it on an NTFS drive, and run \
                 `icacls FILE /reset` and `icacls FILE /inheritance:r /grant:r YOUR-NAME:F`"
            ),
        }
    }
}
