//! Strings with wildcards and policy variables, such as `arn:aws:kms:*:*:alias/${aws:username}-*`.

use super::wildcard::{self, Budget, Token};
use crate::condition_key::{ConditionKey, advice_for_unknown_key};
use crate::error::{ElementError, truncated};

/// A version of the policy language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// 2008-10-17, the default. Has no policy variables.
    V2008,
    /// 2012-10-17.
    V2012,
}

/// An action, a resource, or the value of a string or ARN condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    written: String,
    /// Contains an empty text in the place of each variable.
    pub(crate) tokens: Vec<Token>,
    pub(crate) variables: Vec<Variable>,
}

/// A policy variable: `${KEY}` or `${KEY, 'DEFAULT'}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Variable {
    /// The index of the token that the value replaces.
    pub(crate) index: usize,
    pub(crate) key: ConditionKey,
    pub(crate) default: Option<String>,
}

impl Pattern {
    /// The pattern as written in the policy.
    pub fn as_str(&self) -> &str {
        &self.written
    }

    pub(crate) fn action(text: &str) -> Self {
        let mut pattern = Self::empty(text);
        pattern.push_text(&text.to_ascii_lowercase(), true);
        pattern
    }

    pub(crate) fn parse(
        text: &str,
        has_wildcards: bool,
        version: Version,
    ) -> Result<Self, ElementError> {
        let mut pattern = Self::empty(text);
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            if version == Version::V2008 {
                let advice = "Policy variables need \"Version\": \"2012-10-17\". Set the version";
                return Err(ElementError::not_allowed(text, advice));
            }
            let unclosed = || ElementError::value(text, "complete: a policy variable lacks the }");
            let (variable, after) = after.split_once('}').ok_or_else(unclosed)?;
            pattern.push_text(before, has_wildcards);
            pattern.push_variable(variable)?;
            rest = after;
        }
        pattern.push_text(rest, has_wildcards);
        Ok(pattern)
    }

    pub(crate) fn variables(&self) -> impl Iterator<Item = &ConditionKey> {
        self.variables.iter().map(|variable| &variable.key)
    }

    /// The account part of an ARN as written, which may be a wildcard. `None` if the pattern has a
    /// variable anywhere.
    pub(crate) fn written_account(&self) -> Option<&str> {
        self.written.split(':').nth(4).filter(|_| self.variables.is_empty())
    }

    /// Whether an action pattern matches the action, regardless of case.
    pub(crate) fn matches_action(&self, action: &str) -> bool {
        self.matches_lowercase_action(&action.to_ascii_lowercase())
    }

    /// Needs no budget, because the names of actions are short.
    pub(crate) fn matches_lowercase_action(&self, action: &str) -> bool {
        match &self.tokens[..] {
            // A request meets about a hundred such patterns in the built-in roles.
            [Token::Text(name)] => name == action,
            tokens => wildcard::matches(tokens, action, 0, &Budget::new(usize::MAX)) == Some(true),
        }
    }

    fn empty(written: &str) -> Self {
        Self { written: written.to_owned(), tokens: Vec::new(), variables: Vec::new() }
    }

    fn push_text(&mut self, mut text: &str, has_wildcards: bool) {
        while !text.is_empty() {
            let (token, bytes) = match text.find(['*', '?']).filter(|_| has_wildcards) {
                Some(0) if text.starts_with('*') => (Token::Star, 1),
                Some(0) => (Token::Character, 1),
                Some(end) => (Token::Text(text[..end].to_owned()), end),
                None => (Token::Text(text.to_owned()), text.len()),
            };
            if token != Token::Star || self.tokens.last() != Some(&Token::Star) {
                self.tokens.push(token);
            }
            text = &text[bytes..];
        }
    }

    fn push_variable(&mut self, text: &str) -> Result<(), ElementError> {
        if matches!(text, "*" | "?" | "$") {
            self.tokens.push(Token::Text(text.to_owned()));
            return Ok(());
        }
        let (name, default) = match text.split_once(',') {
            None => (text, None),
            Some((name, quoted)) => {
                let default = quoted.trim().strip_prefix('\'').and_then(|q| q.strip_suffix('\''));
                let invalid = || ElementError::value(quoted, "a default value in single quotes");
                (name, Some(default.ok_or_else(invalid)?.to_owned()))
            }
        };
        let key = parse_key(name.trim())?;
        if key.definition().multivalued {
            let advice = "The key has a list of values, and a policy variable needs a single value";
            return Err(ElementError::not_allowed(name, advice));
        }
        self.variables.push(Variable { index: self.tokens.len(), key, default });
        self.tokens.push(Token::Text(String::new()));
        Ok(())
    }
}

/// Parses the key of a condition or of a variable.
pub(crate) fn parse_key(name: &str) -> Result<ConditionKey, ElementError> {
    if name.contains("${") {
        let advice = "Policy variables work only in values. Write the name of the key in full";
        return Err(ElementError::not_allowed(name, advice));
    }
    ConditionKey::parse(name).ok_or_else(|| ElementError::ConditionKey {
        key: truncated(name),
        advice: advice_for_unknown_key(name),
    })
}
