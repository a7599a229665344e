//! The kinds of seal.

/// The mechanism that protects a node's share at rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SealKind {
    /// Operators enter their shares at every start.
    Operator,
    /// A hardware security module, accessed through PKCS#11.
    Pkcs11,
}

impl SealKind {
    /// The name of the seal in files, records and the status output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Pkcs11 => "pkcs11",
        }
    }

    /// The inverse of [`SealKind::as_str`].
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Operator, Self::Pkcs11].into_iter().find(|kind| kind.as_str() == name)
    }
}
