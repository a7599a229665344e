//! The names by which a trust refers to the claims of a token.
//!
//! A nested claim is named by a JSON Pointer (RFC 6901). A path with dots would be ambiguous,
//! because Kubernetes and Auth0 have dots in the names of their claims.

use std::collections::BTreeMap;

use serde_json::Value;

use super::text::require;
use crate::model::refusal::identity::IdentityRefusal;

const CHECKED_CLAIMS: [&str; 5] = ["iss", "sub", "aud", "exp", "nbf"];

/// The place of a claim in a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimName<'a> {
    /// The exact name of a top-level claim.
    TopLevel(&'a str),
    /// A JSON Pointer.
    Path(&'a str),
}

impl<'a> ClaimName<'a> {
    /// Reads a name of a trust. Without `has_claim_paths`, a leading `/` is part of the name, so a
    /// trust keeps the meaning that its operators approved.
    pub fn new(name: &'a str, has_claim_paths: bool) -> Self {
        if has_claim_paths && name.starts_with('/') {
            Self::Path(name)
        } else {
            Self::TopLevel(name)
        }
    }

    /// A warning for a top-level name that its author has probably meant as a path. A URL or a URN
    /// is the usual name of a custom claim, and gets none.
    pub fn find_warning(self) -> Option<String> {
        let Self::TopLevel(name) = self else { return None };
        (name.contains(['.', '/']) && !name.contains(':')).then(|| {
            format!(
                "{name:?} matches only a top-level claim of exactly this name. For a nested claim, \
                 write a path such as /realm_access/roles or /kubernetes.io/namespace"
            )
        })
    }

    pub(crate) fn check(self) -> Result<(), IdentityRefusal> {
        let (Self::TopLevel(text) | Self::Path(text)) = self;
        let mut top_level = text;
        if let Self::Path(path) = self {
            let has_valid_escapes = path.split('~').skip(1).all(|it| it.starts_with(['0', '1']));
            let has_empty_name = path.split('/').skip(1).any(str::is_empty);
            let rule = "write /NAME/NAME, with ~1 for a / and ~0 for a ~ inside a name";
            require(has_valid_escapes && !has_empty_name, "path of a claim", path, rule)?;
            top_level = path.split('/').nth(1).unwrap_or_default();
        }
        let rule = "every token is checked for this claim; leave it out";
        require(!CHECKED_CLAIMS.contains(&top_level), "claim", text, rule)
    }

    pub(crate) fn find_in(self, claims: &BTreeMap<String, Value>) -> Option<&Value> {
        match self {
            Self::TopLevel(name) => claims.get(name),
            Self::Path(path) => {
                let path = path.strip_prefix('/')?;
                let (first, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
                claims.get(&first.replace("~1", "/").replace("~0", "~"))?.pointer(rest)
            }
        }
    }
}
