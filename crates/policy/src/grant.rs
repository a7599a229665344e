//! The operations and constraints of a grant.

use crate::action::CONTEXT_ACTIONS;

type Pair = (String, String);

/// The permissions of a grant. As in AWS KMS, constraints ignore the case of names, but not of values.
#[derive(Debug, Clone, Copy)]
pub struct Grant<'a> {
    /// Operations without a prefix, such as `Decrypt` or `ReEncryptFrom`.
    pub operations: &'a [String],
    /// The encryption context must consist of exactly these pairs. Empty for no constraint.
    pub context_equals: &'a [Pair],
    /// The encryption context must include these pairs. Empty for no constraint.
    pub context_subset: &'a [Pair],
}

impl Grant<'_> {
    /// Whether the grant covers a request. The constraints apply only to operations that take an
    /// encryption context. `CreateGrant` also needs [`Self::allows_delegation`].
    pub fn allows(&self, operation: &str, encryption_context: &[Pair]) -> bool {
        let takes_context =
            CONTEXT_ACTIONS.iter().any(|action| action.strip_prefix("kms:") == Some(operation));
        let meets_constraints = || {
            includes(encryption_context, self.context_subset)
                && (self.context_equals.is_empty()
                    || equals(encryption_context, self.context_equals))
        };
        self.lists(operation) && (!takes_context || meets_constraints())
    }

    /// Whether the grantee may create the grant `child`: this grant lists `CreateGrant` and all
    /// operations of the child, and the child's constraints are at least as strict.
    pub fn allows_delegation(&self, child: &Grant<'_>) -> bool {
        self.lists("CreateGrant")
            && child.operations.iter().all(|operation| self.lists(operation))
            && (self.context_equals.is_empty() || equals(child.context_equals, self.context_equals))
            && (includes(child.context_equals, self.context_subset)
                || includes(child.context_subset, self.context_subset))
    }

    fn lists(&self, operation: &str) -> bool {
        self.operations.iter().any(|listed| listed == operation)
    }
}

/// Whether `context` has all required pairs, and no other value under a required name. Otherwise a
/// grant for `tenant=a` would cover the context `tenant=b, Tenant=a`.
fn includes(context: &[Pair], required: &[Pair]) -> bool {
    let is_constrained = |pair: &&Pair| required.iter().any(|other| same_name(pair, other));
    required.iter().all(|pair| contains(context, pair))
        && context.iter().filter(is_constrained).all(|pair| contains(required, pair))
}

fn equals(context: &[Pair], required: &[Pair]) -> bool {
    required.iter().all(|pair| contains(context, pair))
        && context.iter().all(|pair| contains(required, pair))
}

fn contains(pairs: &[Pair], pair: &Pair) -> bool {
    pairs.iter().any(|other| other.1 == pair.1 && same_name(pair, other))
}

fn same_name((a, _): &Pair, (b, _): &Pair) -> bool {
    a.chars().flat_map(char::to_lowercase).eq(b.chars().flat_map(char::to_lowercase))
}
