//! The two prefixes under which a bucket can have the backups of one location.

/// Begins the name of each object under [`Root::Encoded`], also in messages.
const ENCODED_MARK: &str = "(encoded prefix) ";

/// The prefix of a backup's objects. A backup uses only objects under its own root, so a copy of
/// one prefix is complete, and an older node that prunes the encoded prefix harms no newer backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Root {
    /// The folder, or the prefix as the operator has written it. All new objects go here.
    Given,
    /// The prefix in percent-encoding, such as `z%C3%BCrich` for `zürich`. Release 822d0acf writes
    /// there.
    Encoded,
}

impl Root {
    /// The name in the repository for a path below this root.
    pub(crate) fn object(self, path: &str) -> String {
        match self {
            Self::Given => path.to_owned(),
            Self::Encoded => format!("{ENCODED_MARK}{path}"),
        }
    }

    /// The inverse of [`Root::object`].
    #[cfg(feature = "s3")]
    pub(crate) fn split(object: &str) -> (Self, &str) {
        object
            .strip_prefix(ENCODED_MARK)
            .map_or((Self::Given, object), |path| (Self::Encoded, path))
    }
}
