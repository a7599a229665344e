//! The refusals that concern the administration of accounts, and the names within them.

use super::exception::Exception;

/// The reason why a request about an account is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum AccountRefusal {
    #[error(
        "{given:?} is not the name of an account, which has 1 to {max} of a-z, 0-9 and '-', and \
         begins with a letter"
    )]
    Name { given: String, max: usize },
    #[error("{given:?} is not the id of an account, which has 12 digits")]
    Id { given: String },
    #[error("an account needs {min} to {max} operators with distinct names, one for each person")]
    Operators { min: usize, max: usize },
    #[error("the names in the account {account} begin with '{account}.', and '{name}' does not")]
    LacksPrefix { account: String, name: String },
    #[error(
        "the names that begin with '{account}.' belong to the account {account}; choose another \
         name, or leave the request to that account's operators"
    )]
    PrefixReserved { account: String },
    #[error("the account {name} does not exist; see `conclave account list`")]
    Unknown { name: String },
    #[error("an account has or had the name {name}, which stays taken; choose another name")]
    NameTaken { name: String },
    #[error("an account has or had the id {id}, which stays taken; choose another id")]
    IdTaken { id: String },
    #[error(
        "the first account has or had the name '{principal}', so no account can have the name \
         {name}; choose another name"
    )]
    PrefixInUse { name: String, principal: String },
    #[error(
        "'{name}' is or was a principal, and only a new name becomes an operator in this way; \
         choose a new name, or issue a new certificate to an existing operator"
    )]
    OperatorNotNew { name: String },
    #[error("a domain has at most {max} further accounts, removed accounts included")]
    AccountLimit { max: usize },
    #[error("an account has at most {max} principals; first delete one")]
    PrincipalLimit { max: u32 },
    #[error("an account has at most {max} roles of its own; first delete one")]
    RoleLimit { max: u32 },
    #[error(
        "the domain's quota leaves at most {left} keys for this account; choose a lower quota, \
         lower that of another account, or raise limits.keys"
    )]
    QuotaTooLarge { left: u64 },
    #[error("the account {name} has {keys} keys, so its quota cannot be lower")]
    QuotaTooSmall { name: String, keys: u32 },
    #[error(
        "the account {name} still has keys ({keys}) or principals ({principals}). Its own people \
         delete them; once the keys are destroyed, the last operator can delete itself. After seven \
         days of `conclave account suspend`, the principals are no obstacle"
    )]
    NotEmpty { name: String, keys: u32, principals: u32 },
    #[error(
        "the account {name} is suspended, so its people can only renew and revoke credentials. An \
         operator of the first account can run `conclave account resume {name}`"
    )]
    Suspended { name: String },
    #[error("the account {name} was removed, so its credentials never work again")]
    Removed { name: String },
    #[error("{resource} is unusable while its account is suspended; ask the cluster's operators")]
    KeySuspended { resource: String },
}

impl AccountRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::Name { .. }
            | Self::Id { .. }
            | Self::Operators { .. }
            | Self::LacksPrefix { .. }
            | Self::PrefixReserved { .. } => Exception::Validation,
            Self::Unknown { .. } => Exception::NotFound,
            Self::NameTaken { .. }
            | Self::IdTaken { .. }
            | Self::PrefixInUse { .. }
            | Self::OperatorNotNew { .. } => Exception::AlreadyExists,
            Self::AccountLimit { .. }
            | Self::PrincipalLimit { .. }
            | Self::RoleLimit { .. }
            | Self::QuotaTooLarge { .. } => Exception::LimitExceeded,
            Self::QuotaTooSmall { .. } | Self::NotEmpty { .. } | Self::KeySuspended { .. } => {
                Exception::InvalidState
            }
            Self::Suspended { .. } | Self::Removed { .. } => Exception::AccessDenied,
        }
    }
}
