//! Reads and edits the simple lines `NAME=VALUE` of a systemd `EnvironmentFile`.

use std::collections::BTreeMap;

/// The last line of a name counts, as for systemd.
pub(super) fn parse(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().filter_map(split);
    lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// `text` with a single line for `name`. The value must have no quote, backslash or line break.
pub(super) fn set(text: &str, name: &str, value: &str) -> String {
    let others = text.lines().filter(|line| split(line).is_none_or(|(found, _)| found != name));
    let others: Vec<_> = others.collect();
    let line = format!("{name}=\"{value}\"\n");
    if others.is_empty() { line } else { format!("{}\n{line}", others.join("\n")) }
}

fn split(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.trim().split_once('=')?;
    (!name.starts_with(['#', ';'])).then(|| (name.trim(), value.trim().trim_matches(['"', '\''])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_the_comments_and_the_other_settings() {
        let text = "#A=example\nA='old'\nB=--listen :1 --x=y\nA=newer";
        assert_eq!(parse(text)["A"], "newer");
        let edited = set(text, "A", "a b=#c");
        assert_eq!(edited, "#A=example\nB=--listen :1 --x=y\nA=\"a b=#c\"\n");
        assert_eq!(Vec::from_iter(parse(&edited).values()), ["a b=#c", "--listen :1 --x=y"]);
    }
}
