//! The reasons why a request cannot name a principal, as in a grant.

/// What is wrong with the name or the ARN of a principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PrincipalProblem {
    /// None of the known forms.
    #[error("give a principal's name, role/NAME, or the ARN of a user or a role")]
    Form,
    /// Another partition or service, or a malformed account.
    #[error("an ARN must begin with arn:aws:iam::ACCOUNT:, where ACCOUNT has 12 digits")]
    ArnPrefix,
    /// IAM allows more names than a client certificate does.
    #[error(
        "the name of a user has 1 to 63 of a-z, 0-9, '.', '_' and '-', without capitals, and \
         begins with a letter or digit"
    )]
    UserName,
    /// `user/PATH/NAME`.
    #[error("users have no paths here; omit the path")]
    UserPath,
    /// IAM also allows a comma.
    #[error("the name of a role has 1 to 64 of A-Z, a-z, 0-9 and +=.@_-")]
    RoleName,
    /// The part between `role/` and the name.
    #[error("the path of the role is malformed or too long; omit the path")]
    RolePath,
    /// An ARN of STS.
    #[error("a single session or federated user cannot be named; give the ARN of a role")]
    Session,
    /// `root`, outside a grant.
    #[error("this request cannot name a whole account; name a user or a role")]
    WholeAccount,
    /// `root` of the account that owns the key.
    #[error(
        "a grant cannot name the key's own account, because it would cover every principal, \
         whatever its roles; name a user or a role"
    )]
    OwnAccount,
    /// The account has never existed.
    #[error("this cluster has no such account; check the account's id")]
    UnknownAccount,
    /// Whether that account exists is not checked.
    #[error("this request can name only a principal of the caller's account")]
    OtherAccount,
}
