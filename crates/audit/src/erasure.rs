//! The scope of an entry `EraseKey`, which says that a destroyed key has left the cluster's files.

/// The parameter with the names of the members, separated by commas.
pub const MEMBERS: &str = "Members";
/// The parameter with the time of the key's destruction, in milliseconds.
pub const DESTROYED_MS: &str = "DestroyedMs";
/// The parameter with the names of [`Outside`], separated by commas, or [`NOTHING_OUTSIDE`].
pub const OUTSIDE: &str = "Outside";
/// The value of [`OUTSIDE`] if the cluster knows of no copy.
pub const NOTHING_OUTSIDE: &str = "none";
/// For a key of a key store: the labels of the objects that it has needed, separated by commas.
pub const STORE_OBJECTS: &str = "KeyStoreObjects";
/// In the entry that brings an erased key back: the request id of its `EraseKey`.
pub const ERASURE_UNDONE: &str = "ErasureUndone";

/// What the entry claims, at its own time.
pub const SCOPE: &str = "No file in these members' data directories, caches and backup repositories holds this key. This excludes copies that people made, freed disk blocks, and noncurrent versions in a bucket.";

/// What the entry means for a key with [`STORE_OBJECTS`].
pub const STORE_SCOPE: &str = "The key also needed these objects of a key store, which Conclave never destroys. A secret decrypts nothing without the erased material, and a remaining copy of that material decrypts nothing without the secret. A key pair can sign until the HSM's administrators destroy it.";

/// A kind of copy that the cluster has seen since the key's creation, or cannot rule out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`describe` explains the variants")]
pub enum Outside {
    ManualBackup,
    FormerNode,
    FormerRepository,
    BucketVersions,
    Replica,
    Imported,
    KeyStore,
}

impl Outside {
    /// All kinds, in the order of the parameter.
    pub const ALL: [Self; 7] = [
        Self::ManualBackup,
        Self::FormerNode,
        Self::FormerRepository,
        Self::BucketVersions,
        Self::Replica,
        Self::Imported,
        Self::KeyStore,
    ];

    /// The name in the parameter.
    pub fn name(self) -> &'static str {
        match self {
            Self::ManualBackup => "manual-backup",
            Self::FormerNode => "former-node",
            Self::FormerRepository => "former-repository",
            Self::BucketVersions => "bucket-versions",
            Self::Replica => "replica",
            Self::Imported => "imported",
            Self::KeyStore => "key-store",
        }
    }

    /// The inverse of [`Self::name`]. `None` for a kind of a newer version.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Where the key may still be.
    pub fn describe(self) -> &'static str {
        match self {
            Self::ManualBackup => "a backup that was made by hand, or the files of a restore drill",
            Self::FormerNode => "the disks of a node that is no longer a member",
            Self::FormerRepository => "a backup repository that the cluster no longer uses",
            Self::BucketVersions => {
                "noncurrent versions in a bucket, until a lifecycle rule expires them"
            }
            Self::Replica => "a linked domain, which erases its own copy",
            Self::Imported => "the place from which the key's material was imported",
            Self::KeyStore => "the HSM that has the private key, and its backups",
        }
    }
}
