//! The names of the built-in roles.

/// A role with a fixed policy. `operations/table.rs` has the actions of each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`description` explains the variants")]
pub enum BuiltInRole {
    Operator,
    KeyAdministrator,
    KeyImporter,
    KeyUser,
    Auditor,
}

impl BuiltInRole {
    /// Whether `roles` has this role.
    pub fn is_in(self, roles: &[String]) -> bool {
        roles.iter().any(|role| role == self.name())
    }

    /// Every built-in role.
    pub const ALL: [Self; 5] =
        [Self::Operator, Self::KeyAdministrator, Self::KeyImporter, Self::KeyUser, Self::Auditor];

    /// Whether one of `roles` makes its holder a second person for the two-person rule.
    pub fn has_administrator(roles: &[String]) -> bool {
        let administrators = [Self::Operator, Self::KeyAdministrator].map(Self::name);
        roles.iter().any(|role| administrators.contains(&role.as_str()))
    }

    /// The name in requests, listings and ARNs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::KeyAdministrator => "key-administrator",
            Self::KeyImporter => "key-importer",
            Self::KeyUser => "key-user",
            Self::Auditor => "auditor",
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Operator => "Manages nodes, principals and roles.",
            Self::KeyAdministrator => "Manages keys, but cannot use keys.",
            Self::KeyImporter => "Imports key material.",
            Self::KeyUser => "Uses keys to encrypt, decrypt and sign.",
            Self::Auditor => "Reads the audit log and all metadata.",
        }
    }
}
