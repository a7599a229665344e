//! The names and properties of all operations, made from the rows of `operations/table.rs`.

use conclave_audit::action::AuditAction;
use conclave_proto::Feature;

use super::built_in_role::BuiltInRole;

/// The action in policies for the destination key of ReEncrypt.
pub(crate) const RE_ENCRYPT_TO: &str = "kms:ReEncryptTo";

/// The reach of an action among accounts. No policy can widen it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only the first account performs the action.
    Domain,
    /// Every account performs the action, on its own resources.
    Account,
    /// Like `Account`, and also on a key of another account if both sides name each other.
    Shared,
}

impl Scope {
    /// The reason why a further account is denied an action of the scope `Domain`.
    pub const DOMAIN_ONLY: &str = "only the first account administers the domain";
    /// The same in `decided_by` of an audit entry.
    pub const DOMAIN_REASON: &str = "scope:domain";

    /// The scope of an action as policies name it.
    pub fn of_policy_action(name: &str) -> Option<Self> {
        let is_named = |action: &&Action| {
            action.policy_name() == name || **action == Action::ReEncrypt && name == RE_ENCRYPT_TO
        };
        Action::ALL.iter().find(is_named).map(|action| action.scope())
    }
}

macro_rules! define_actions {
    (
        procedures { $($(#[$step_doc:meta])* $step:ident: scope $step_scope:ident, roles [$($step_role:ident),*] $(, since $since:ident)?;)* }
        operations { $(
            $(#[$doc:meta])* $prefix:ident $name:ident: $kind:ident $(($parser:path))?,
            scope $scope:ident, roles [$($role:ident),*] $(, $flag:ident $($value:literal)? $($feature:ident)?)*;
        )* }
    ) => {
        /// An operation, named as in AWS KMS where AWS KMS has an equivalent.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the names are self-explanatory")]
        pub enum Action {
            $($(#[$step_doc])* $step,)*
            $($(#[$doc])* $name,)*
        }

        impl Action {
            /// Every action, in the order of the variants.
            pub const ALL: &[Self] = &[$(Self::$step,)* $(Self::$name,)*];
        }

        /// The row of each action, in the order of the variants.
        static ROWS: &[Row] = &[
            $(Row::new("conclave", AuditAction::$step, Scope::$step_scope, &[$(BuiltInRole::$step_role),*])$(.since(Feature::$since))?,)*
            $(
                Row::new(stringify!($prefix), AuditAction::$name, Scope::$scope, &[$(BuiltInRole::$role),*])
                    $(.$flag($($value)? $(Feature::$feature)?))*,
            )*
        ];

        /// The administrative procedures open to operators.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the names are self-explanatory")]
        pub enum AdminAction {
            $($(#[$step_doc])* $step,)*
        }

        impl From<AdminAction> for Action {
            fn from(action: AdminAction) -> Self {
                match action {
                    $(AdminAction::$step => Self::$step,)*
                }
            }
        }
    };
}

crate::operation_table!(define_actions);

/// A bit beside [`Action::use_number`] in a key's last use: the request came from the seal of a node.
pub(crate) const USE_BY_SEAL: u32 = 1 << 8;

impl Action {
    /// The name in audit entries.
    pub fn name(self) -> &'static str {
        self.row().audited.name()
    }

    /// The name in policies. ReEncrypt also needs [`RE_ENCRYPT_TO`] for its destination key.
    pub fn policy_name(self) -> String {
        let name = match self {
            Self::ReEncrypt => "ReEncryptFrom",
            Self::ImportTransitKey => "ImportKeyMaterial",
            Self::SearchKeys => "ListKeys",
            _ => self.name(),
        };
        [self.row().prefix, ":", name].concat()
    }

    /// Whether the action concerns keys, and not people, rights or the domain.
    pub(crate) fn is_about_keys(self) -> bool {
        self.row().prefix == "kms"
    }

    /// The accounts that may perform the action.
    pub fn scope(self) -> Scope {
        self.row().scope
    }

    /// The built-in roles that allow the action.
    pub fn roles(self) -> &'static [BuiltInRole] {
        self.row().roles
    }

    /// The feature level from which all nodes can parse a policy that names the action.
    pub(crate) fn feature_level(self) -> u32 {
        self.row().feature_level
    }

    /// Whether the operation can compute with a key pair.
    pub(crate) fn is_costly(self) -> bool {
        self.row().is_costly
    }

    /// The number that stands for the action in a key's stored last use (see GetKeyLastUsage), or
    /// `None` if the action does not use a key.
    pub(crate) fn use_number(self) -> Option<u32> {
        self.row().use_number
    }

    /// The inverse of [`Self::use_number`].
    pub(crate) fn from_use_number(number: u32) -> Option<Self> {
        Self::ALL.iter().copied().find(|action| action.use_number() == Some(number & !USE_BY_SEAL))
    }

    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }
}

/// The properties of an action. Each flag of the table is a method.
struct Row {
    prefix: &'static str,
    /// The row with the class. An operation without such a row does not compile.
    audited: AuditAction,
    scope: Scope,
    roles: &'static [BuiltInRole],
    is_costly: bool,
    use_number: Option<u32>,
    feature_level: u32,
}

impl Row {
    const fn new(
        prefix: &'static str,
        audited: AuditAction,
        scope: Scope,
        roles: &'static [BuiltInRole],
    ) -> Self {
        Self { prefix, audited, scope, roles, is_costly: false, use_number: None, feature_level: 1 }
    }

    const fn costly(self) -> Self {
        Self { is_costly: true, ..self }
    }

    const fn since(self, feature: Feature) -> Self {
        Self { feature_level: feature.level(), ..self }
    }

    const fn key_use(self, number: u32) -> Self {
        Self { use_number: Some(number), ..self }
    }
}
