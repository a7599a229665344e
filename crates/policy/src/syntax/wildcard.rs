//! Wildcard matching with a limit on the work. Policy and request may both be hostile, and matching
//! takes quadratic time in the worst case.

use std::cell::Cell;

/// A piece of a wildcard pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Token {
    Text(String),
    /// `*`: any sequence of characters.
    Star,
    /// `?`: a single character.
    Character,
}

/// The steps that comparisons may still take.
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    pub(crate) fn new(steps: usize) -> Self {
        Self(Cell::new(steps))
    }

    /// Returns `None` if the budget is exhausted.
    pub(crate) fn spend(&self, steps: usize) -> Option<()> {
        self.0.set(self.0.get().saturating_sub(steps));
        (!self.is_exhausted()).then_some(())
    }

    pub(crate) fn remaining(&self) -> usize {
        self.0.get()
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.0.get() == 0
    }
}

/// Comparing this many bytes counts as a step.
pub(crate) const BYTES_PER_STEP: usize = 32;

/// Whether the tokens match the whole of `text`, or `None` if the budget is exhausted. Wildcards match
/// no colon in the first `header_bytes` bytes, which keeps the parts of an ARN apart.
///
/// Backtracks only to the most recent `*`, which can absorb any text that an earlier `*` could.
pub(crate) fn matches(
    tokens: &[Token],
    text: &str,
    header_bytes: usize,
    budget: &Budget,
) -> Option<bool> {
    // The offset after the character at `offset`, if a wildcard may match the character.
    let skip = |offset: usize| {
        let next = text[offset..].chars().next()?;
        (next != ':' || offset >= header_bytes).then(|| offset + next.len_utf8())
    };
    let (mut index, mut offset) = (0, 0);
    // The index after the most recent `*`, and the end of the text that this `*` has absorbed.
    let mut star = None;
    loop {
        budget.spend(1)?;
        let matched_until = match tokens.get(index) {
            None if offset == text.len() => return Some(true),
            None => None,
            Some(Token::Star) if index + 1 == tokens.len() && offset >= header_bytes => {
                return Some(true);
            }
            Some(Token::Star) => {
                star = Some((index + 1, offset));
                Some(offset)
            }
            Some(Token::Character) => skip(offset),
            Some(Token::Text(expected)) => {
                budget.spend(expected.len() / BYTES_PER_STEP)?;
                text[offset..].starts_with(expected).then(|| offset + expected.len())
            }
        };
        if let Some(end) = matched_until {
            (index, offset) = (index + 1, end);
            continue;
        }
        // After a mismatch, the `*` absorbs one more character, and matching resumes.
        star = star.and_then(|(after, absorbed)| Some((after, skip(absorbed)?)));
        let Some(resumed) = star else { return Some(false) };
        (index, offset) = resumed;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tokens(pattern: &str) -> Vec<Token> {
        let token = |character| match character {
            '*' => Token::Star,
            '?' => Token::Character,
            other => Token::Text(other.to_string()),
        };
        pattern.chars().map(token).collect()
    }

    /// The definition of wildcards, with exponential running time.
    fn reference(pattern: &str, text: &str) -> bool {
        let (mut pattern_rest, mut text_rest) = (pattern.chars(), text.chars());
        match (pattern_rest.next(), text_rest.next()) {
            (None, found) => found.is_none(),
            (Some('*'), found) => {
                reference(pattern_rest.as_str(), text)
                    || found.is_some() && reference(pattern, text_rest.as_str())
            }
            (Some(expected), found) => {
                found.is_some_and(|found| expected == '?' || expected == found)
                    && reference(pattern_rest.as_str(), text_rest.as_str())
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn matching_follows_the_definition(pattern in "[aä:*?]{0,6}", text in "[aä:]{0,6}") {
            let result = matches(&tokens(&pattern), &text, 0, &Budget::new(usize::MAX));
            prop_assert_eq!(result, Some(reference(&pattern, &text)));
        }

        #[test]
        fn the_parts_of_a_header_match_separately(
            pattern in "[a*?]{0,3}:[a:*?]{0,3}",
            text in "[ab]{0,2}:[a:]{0,3}",
        ) {
            let (patterns, texts) = (pattern.split_once(':').unwrap(), text.split_once(':').unwrap());
            let result = matches(&tokens(&pattern), &text, texts.0.len() + 1, &Budget::new(usize::MAX));
            prop_assert_eq!(result, Some(reference(patterns.0, texts.0) && reference(patterns.1, texts.1)));
        }
    }
}
