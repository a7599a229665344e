//! Wildcard patterns: `*` matches any sequence of characters, and `?` matches a single character.

use std::str::Chars;

/// A string that may contain wildcards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern(String);

impl Pattern {
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    /// The pattern as written in the policy.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the pattern matches the whole of `text`.
    pub fn matches(&self, text: &str) -> bool {
        self.matches_by(text, |expected, found| expected == found)
    }

    /// Like [`Pattern::matches`], but ignores ASCII case, as required for actions.
    pub fn matches_ignore_case(&self, text: &str) -> bool {
        self.matches_by(text, |expected, found| expected.eq_ignore_ascii_case(&found))
    }

    /// Backtracks only to the most recent `*`, which can absorb any text that an earlier `*` could.
    /// The running time is therefore at most the product of the two lengths.
    fn matches_by(&self, text: &str, same: impl Fn(char, char) -> bool) -> bool {
        let (mut pattern, mut remaining) = (self.0.chars(), text.chars());
        // The pattern after the most recent `*`, and the text that this `*` has not absorbed yet.
        let mut star: Option<(Chars<'_>, Chars<'_>)> = None;
        loop {
            let fits = match pattern.next() {
                Some('*') => {
                    star = Some((pattern.clone(), remaining.clone()));
                    true
                }
                Some(expected) => {
                    remaining.next().is_some_and(|found| expected == '?' || same(expected, found))
                }
                None if remaining.next().is_none() => return true,
                None => false,
            };
            if fits {
                continue;
            }
            // After a mismatch, the `*` absorbs one more character, and matching resumes.
            let Some((after, tried)) = &mut star else { return false };
            if tried.next().is_none() {
                return false;
            }
            (pattern, remaining) = (after.clone(), tried.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards() {
        for (pattern, text, matches) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "anything", true),
            ("?", "", false),
            ("?", "ä", true),
            ("kms:*", "kms:Encrypt", true),
            ("kms:*", "kmsEncrypt", false),
            ("kms:Re*From", "kms:ReEncryptFrom", true),
            ("kms:Re*From", "kms:ReEncryptFromX", false),
            ("*a*b", "xaxbxab", true),
            ("*a*b", "xaxbxa", false),
            ("a**b?", "abbc", true),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("*", "*", true),
        ] {
            let pattern = Pattern::new(pattern.to_owned());
            assert_eq!(pattern.matches(text), matches, "{pattern:?} {text}");
        }
        assert!(Pattern::new("KMS:enc*".to_owned()).matches_ignore_case("kms:Encrypt"));
        assert!(!Pattern::new("KMS:enc*".to_owned()).matches("kms:Encrypt"));
    }

    /// A pathological pattern must not take exponential time.
    #[test]
    fn many_stars_match_quickly() {
        let pattern = Pattern::new("*a".repeat(1000) + "b");
        assert!(!pattern.matches(&"a".repeat(2000)));
    }
}
