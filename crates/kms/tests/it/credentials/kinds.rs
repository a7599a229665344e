//! The rows of the table: everything that authenticates a request, or a part of it, in the core.
//! The table of disasters in the crate `cli` has the same rows.

macro_rules! define_kinds {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum CredentialKind {
            $($(#[$doc])* $name,)*
        }

        impl CredentialKind {
            pub(super) const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

define_kinds! {
    RootCertificate,
    /// From the issuing CA.
    IssuedCertificate,
    /// The share holders have approved it before its name became a principal. It only reads the status.
    CertificateWithoutRights,
    AccessKey,
    XksAccessKey,
    /// The token of a registered issuer, which its holder exchanges for a session.
    WebIdentityToken,
    Session,
    /// Its owner is its creator.
    EnrolmentToken,
    /// An enrolment token for an existing name. Its owner is its creator.
    ReplacementToken,
    /// The signature of an approver of the settings.
    Approval,
    /// The signature of another administrator, under the rule `two-person`.
    SecondPerson,
    /// The signatures of k holders of operator shares.
    ShareSignatures,
    /// The identity key of another domain.
    LinkedDomain,
}
