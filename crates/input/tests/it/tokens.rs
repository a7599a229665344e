//! Tokens survive mail, chat and paper.

use conclave_input::{TokenError, split_tokens};
use proptest::prelude::*;

const PREFIXES: [&str; 2] = ["conclave-share-1:", "conclave-approval-1:"];

fn split(text: &str) -> Result<Vec<String>, TokenError> {
    Ok(split_tokens(text, &PREFIXES)?.iter().map(|token| token.to_string()).collect())
}

proptest! {
    #![proptest_config(crate::seeded())]

    #[test]
    fn tokens_wrapped_at_any_width_come_back(
        tokens in prop::collection::vec("conclave-(share|approval)-1:[A-Za-z0-9_-]{1,90}", 1..4),
        width in 1..80usize,
        gap in "( |\t|\n|\n\n|\n> > |=\n|\u{a0}|\u{200b}|\u{ad}\n)",
    ) {
        let text = tokens.join("\n");
        let pieces: Vec<_> = text.as_bytes().chunks(width).map(String::from_utf8_lossy).collect();
        prop_assert_eq!(split(&pieces.join(gap.as_str())).unwrap(), tokens);
    }
}

#[test]
fn only_the_prefix_may_change_its_case() {
    let typed = "# Alice, 2027\n\u{201c}Conclave\u{2011}SHARE-1: aB\u{2013}c\u{201d}\n";
    assert_eq!(split(typed).unwrap(), ["conclave-share-1:aB-c"]);
}

#[test]
fn other_text_is_refused_with_its_place() {
    let prefix = PREFIXES[0];
    assert_eq!(split(""), Err(TokenError::Absent { prefix }));
    assert_eq!(split("# conclave-share-1:a"), Err(TokenError::Absent { prefix }));
    assert_eq!(split("Hi,\nconclave-share-1:a"), Err(TokenError::TextBefore { prefix }));
    assert_eq!(
        split("conclave-share-1:a\nBye!"),
        Err(TokenError::Character { line: 2, column: 4 })
    );
}
