//! Constraints and delegation of grants.

use conclave_policy::Grant;
use proptest::prelude::*;
use proptest::sample::subsequence;

const OPERATIONS: &[&str] = &["CreateGrant", "Decrypt", "DescribeKey"];

/// Parses `a=1 b=2`.
fn pairs(text: &str) -> Vec<(String, String)> {
    let split = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    split.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[derive(Debug)]
struct OwnedGrant(Vec<String>, Vec<(String, String)>, Vec<(String, String)>);

impl OwnedGrant {
    fn new(operations: &[&str], equals: &str, subset: &str) -> Self {
        Self(operations.iter().map(|name| name.to_string()).collect(), pairs(equals), pairs(subset))
    }

    fn grant(&self) -> Grant<'_> {
        Grant { operations: &self.0, context_equals: &self.1, context_subset: &self.2 }
    }
}

#[test]
fn constraints_apply_to_operations_with_an_encryption_context() {
    for (equals, subset, operation, context, expected) in [
        ("", "", "Decrypt", "a=x", true),
        ("", "", "Encrypt", "", false),
        ("a=x", "", "Decrypt", "a=x", true),
        ("a=x", "", "Decrypt", "A=x", true),
        ("a=x", "", "Decrypt", "a=X", false),
        ("a=x", "", "Decrypt", "a=x b=y", false),
        ("a=x", "", "Decrypt", "", false),
        ("a=x", "", "DescribeKey", "", true),
        ("", "a=x", "Decrypt", "a=x b=y", true),
        ("", "a=x", "Decrypt", "A=x a=y", false),
        ("", "a=x b=y", "Decrypt", "a=x", false),
    ] {
        let owned = OwnedGrant::new(OPERATIONS, equals, subset);
        assert_eq!(
            owned.grant().allows(operation, &pairs(context)),
            expected,
            "{owned:?} {context}"
        );
    }
}

#[test]
fn a_delegated_grant_needs_constraints_that_are_at_least_as_strict() {
    for (parent, child, expected) in [
        (("", ""), ("", ""), true),
        (("", "a=x"), ("", "a=x b=y"), true),
        (("", "a=x"), ("a=x b=y", ""), true),
        (("", "a=x"), ("", ""), false),
        (("a=x", ""), ("a=x", ""), true),
        (("a=x", ""), ("a=x b=y", ""), false),
        (("a=x", ""), ("", "a=x"), false),
    ] {
        let parent = OwnedGrant::new(OPERATIONS, parent.0, parent.1);
        let child = OwnedGrant::new(&["Decrypt"], child.0, child.1);
        assert_eq!(
            parent.grant().allows_delegation(&child.grant()),
            expected,
            "{parent:?} {child:?}"
        );
        assert!(!child.grant().allows_delegation(&child.grant()));
    }
}

const PAIRS: &[&str] = &["A=x", "A=y", "a=x", "a=y", "b=x"];

fn grants() -> impl Strategy<Value = OwnedGrant> {
    (subsequence(OPERATIONS, 2..=3), subsequence(PAIRS, 0..=2), subsequence(PAIRS, 0..=2)).prop_map(
        |(operations, equals, subset)| {
            OwnedGrant::new(&operations, &equals.join(" "), &subset.join(" "))
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn a_delegated_grant_never_allows_more_than_its_parent(parent in grants(), child in grants()) {
        let (parent, child) = (parent.grant(), child.grant());
        for selection in (0..1 << PAIRS.len()).filter(|_| parent.allows_delegation(&child)) {
            let selected = (0..PAIRS.len()).filter(|bit| selection >> bit & 1 == 1);
            let context: Vec<_> = selected.flat_map(|bit| pairs(PAIRS[bit])).collect();
            for operation in OPERATIONS {
                prop_assert!(parent.allows(operation, &context) || !child.allows(operation, &context));
            }
        }
    }
}
