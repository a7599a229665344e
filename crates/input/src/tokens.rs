//! Restores *tokens* that went through mail, chat or paper.
//!
//! A token is a prefix such as `conclave-approval-1:`, followed by base64url without padding. Shares,
//! approvals and join tokens have this form.

use zeroize::Zeroizing;

/// Why a text is not a list of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum TokenError {
    #[error("no line begins with \"{prefix}\"")]
    Absent { prefix: &'static str },
    #[error("other text comes before \"{prefix}\"; remove that text")]
    TextBefore { prefix: &'static str },
    #[error(
        "line {line} has a foreign character in column {column}; correct the character, or remove the other text"
    )]
    Character { line: usize, column: usize },
}

/// The tokens of `text`, at least one, as they were printed. Each token begins with one of
/// `prefixes`, in any case.
///
/// Ignores what cannot be part of a token: white space, invisible characters, quotation marks, the
/// `>` and `=` of mail programs, and comment lines with `#`. The caller checks each token.
///
/// # Errors
/// If the text has no token, or other text. The error names the first prefix.
pub fn split_tokens(
    text: &str,
    prefixes: &[&'static str],
) -> Result<Vec<Zeroizing<String>>, TokenError> {
    let (compact, foreign) = compact(text);
    let prefix_at = |start: usize| {
        let begins = |prefix: &&str| {
            let found = compact.get(start..start + prefix.len());
            found.is_some_and(|found| found.eq_ignore_ascii_case(prefix))
        };
        prefixes.iter().copied().find(begins).map(|prefix| (start, prefix))
    };
    let mut starts: Vec<(usize, &str)> = Vec::new();
    for (start, prefix) in (0..compact.len()).filter_map(prefix_at) {
        if starts.last().is_none_or(|(last, prefix)| last + prefix.len() <= start) {
            starts.push((start, prefix));
        }
    }
    let prefix = prefixes.first().copied().unwrap_or_default();
    match (starts.first(), foreign) {
        (None, _) => return Err(TokenError::Absent { prefix }),
        (Some((1.., _)), _) => return Err(TokenError::TextBefore { prefix }),
        (_, Some(error)) => return Err(error),
        _ => {}
    }
    let ends = starts.iter().skip(1).map(|(start, _)| *start).chain([compact.len()]);
    let token = |((start, prefix), end): (&(usize, &str), usize)| {
        Zeroizing::new([prefix, &compact[start + prefix.len()..end]].concat())
    };
    Ok(starts.iter().zip(ends).map(token).collect())
}

/// The characters of `text` that tokens have, and the place of the first foreign character.
fn compact(text: &str) -> (Zeroizing<String>, Option<TokenError>) {
    let mut compact = Zeroizing::new(String::with_capacity(text.len()));
    let mut foreign = None;
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#'));
    for (line, characters) in lines {
        for (column, character) in (1..).zip(characters.chars()) {
            match character {
                'A'..='Z' | 'a'..='z' | '0'..='9' | '-' | '_' | ':' => compact.push(character),
                // Typographic hyphens, the en dash and the minus sign.
                '\u{2010}'..='\u{2013}' | '\u{2212}' => compact.push('-'),
                '>' | '=' | '"' | '\'' | '`' | '\u{2018}'..='\u{201f}' => {}
                // The soft hyphen, and characters without a width.
                '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {}
                _ if character.is_whitespace() => {}
                _ => foreign = foreign.or(Some(TokenError::Character { line, column })),
            }
        }
    }
    (compact, foreign)
}
