//! Sets of texts, such as all ARNs of users, to find the patterns that match no member of a set.

use super::environment::Environment;
use crate::syntax::pattern::Pattern;
use crate::syntax::wildcard::Token;

/// A set of characters.
#[derive(Clone, Copy)]
pub(super) enum Class {
    Only(char),
    Digit,
    /// A character of an IPv4 or IPv6 address.
    Address,
    UserName,
    /// A character of the name of a role, a region or a key id.
    Name,
    Any,
}

impl Class {
    fn contains(self, character: char) -> bool {
        match self {
            Self::Only(only) => character == only,
            Self::Digit => character.is_ascii_digit(),
            Self::Address => matches!(character, '0'..='9' | 'a'..='f' | '.' | ':'),
            Self::UserName => matches!(character, '0'..='9' | 'a'..='z' | '.' | '_' | '-'),
            Self::Name => character.is_ascii_alphanumeric() || "+=.@_-".contains(character),
            Self::Any => true,
        }
    }
}

/// A sequence of characters from given classes.
#[derive(Clone, Default)]
pub(super) struct Shape(Vec<Part>);

#[derive(Clone, Copy)]
struct Part {
    class: Class,
    /// Whether the part stands for any number of characters, instead of one.
    repeats: bool,
}

impl Shape {
    pub(super) fn literal(text: &str) -> Self {
        Self::default().text(text)
    }

    pub(super) fn user_arn(environment: &Environment) -> Self {
        Self::literal("arn:aws:iam::").account(environment).text(":user/").run(Class::UserName)
    }

    pub(super) fn role_arn(environment: &Environment) -> Self {
        Self::literal("arn:aws:iam::").account(environment).text(":role/").run(Class::Name)
    }

    /// The ARNs of a `kind` of resource: `key` or `alias`.
    pub(super) fn kms_arn(environment: &Environment, kind: &str) -> Self {
        let start = Self::literal("arn:aws:kms:");
        let region = match &environment.region {
            Some(region) => start.text(region),
            None => start.run(Class::Name),
        };
        let name = if kind == "key" { Class::Name } else { Class::Any };
        region.text(":").account(environment).text(&format!(":{kind}/")).run(name)
    }

    pub(super) fn text(mut self, text: &str) -> Self {
        self.0.extend(text.chars().map(|it| Part { class: Class::Only(it), repeats: false }));
        self
    }

    /// Appends one or more characters.
    pub(super) fn run(mut self, class: Class) -> Self {
        self.0.extend([false, true].map(|repeats| Part { class, repeats }));
        self
    }

    pub(super) fn account(mut self, environment: &Environment) -> Self {
        if let Some(account) = &environment.account {
            return self.text(account);
        }
        self.0.extend([Part { class: Class::Digit, repeats: false }; 12]);
        self
    }

    /// Whether the pattern can match a text of this shape. A variable can have any value.
    pub(super) fn fits(&self, pattern: &Pattern, ignores_case: bool) -> bool {
        // `reached[n]`: the tokens so far can match the first n parts.
        let mut reached = vec![false; self.0.len() + 1];
        reached[0] = true;
        for (index, token) in pattern.tokens.iter().enumerate() {
            let Some(first) = reached.iter().position(|is_reached| *is_reached) else { break };
            let is_variable = pattern.variables.iter().any(|variable| variable.index == index);
            match token {
                Token::Text(text) if !is_variable => {
                    for it in text.chars() {
                        let cases = [it.to_ascii_lowercase(), it.to_ascii_uppercase()];
                        reached = self.advance(&reached, |class| {
                            class.contains(it)
                                || ignores_case && cases.iter().any(|case| class.contains(*case))
                        });
                    }
                }
                Token::Character => reached = self.advance(&reached, |_| true),
                Token::Star | Token::Text(_) => reached[first..].fill(true),
            }
        }
        reached[self.0.len()]
    }

    /// The positions after one more character.
    fn advance(&self, reached: &[bool], accepts: impl Fn(Class) -> bool) -> Vec<bool> {
        let mut next = vec![false; reached.len()];
        for (index, part) in self.0.iter().enumerate() {
            if reached[index] && accepts(part.class) {
                next[index + usize::from(!part.repeats)] = true;
            }
            next[index + 1] |= part.repeats && next[index];
        }
        next
    }
}
