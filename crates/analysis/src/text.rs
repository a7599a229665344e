//! Times and untrusted texts, formatted for people.

use conclave_input::terminal::is_control;
use serde_json::Value;
use similar::{Algorithm, ChangeTag, capture_diff_slices};
use time::{UtcDateTime, format_description::BorrowedFormatItem, macros::format_description};

/// The number of unchanged lines that a diff shows around a changed line.
const CONTEXT_LINES: usize = 3;

const FORMAT: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");

/// Milliseconds since the Unix epoch as `2026-03-01T12:00:00Z`, or `-` for none.
pub fn utc(ms: u64) -> String {
    if ms == 0 {
        return "-".to_owned();
    }
    utc_secs(i64::try_from(ms / 1000).unwrap_or(i64::MAX))
}

/// Seconds since the Unix epoch as `2026-03-01T12:00:00Z`.
pub fn utc_secs(secs: i64) -> String {
    let nearest_valid = if secs < 0 { UtcDateTime::MIN } else { UtcDateTime::MAX };
    let time = UtcDateTime::from_unix_timestamp(secs).unwrap_or(nearest_valid);
    time.format(FORMAT).expect("a date and time has all components of the format")
}

/// Milliseconds since the Unix epoch as `2026-03-01`.
pub fn date(ms: u64) -> String {
    utc(ms.max(1)).chars().take_while(|c| *c != 'T').collect()
}

/// The id in the ARN of a key. Any other text stays as it is.
pub fn key_id(arn: &str) -> &str {
    arn.split_once(":key/").map_or(arn, |(_, id)| id)
}

/// Escapes the content of an HTML element, but not the value of an attribute.
pub fn escape_html(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Formats seconds as on the command line, in the largest unit that leaves no remainder.
pub fn duration(seconds: u32) -> String {
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (size, unit) =
        units.into_iter().find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

/// Formats each pair as a `name: value` line, with aligned values.
pub fn lines<const N: usize>(pairs: [(&str, String); N]) -> String {
    line_list(&pairs)
}

/// Like [`lines`], for a varying number of pairs.
pub fn line_list(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len() + 1).max().unwrap_or_default();
    let mut text = String::new();
    for (name, value) in pairs {
        text += &format!("{:width$} {}\n", format!("{name}:"), printable(value));
    }
    text
}

/// Replaces control characters, tabs and line ends included, so that a value keeps to its line and
/// its column.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if is_control(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// Escapes control characters and invisible characters, such as a right-to-left override. Unlike
/// [`printable`], the result shows a reviewer which character the text contains.
pub fn escaped(text: &str) -> String {
    let escape =
        |c: char| if c.is_ascii_graphic() { c.into() } else { c.escape_debug().to_string() };
    text.chars().map(escape).collect()
}

/// Escapes and indents each line of `text`.
pub fn indented(text: &str) -> String {
    text.lines().map(|line| format!("    {}\n", escaped(line))).collect()
}

/// Replaces an empty text with a dash.
pub fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

/// A policy in a canonical layout, so that a comparison ignores spaces and the order of fields.
pub fn canonical(policy: &str) -> String {
    let Ok(mut json) = serde_json::from_str::<Value>(policy) else { return policy.to_owned() };
    json.sort_all_objects();
    format!("{json:#}\n")
}

/// The changed lines with `-` and `+`, and a few lines around each change.
///
/// The memory is linear, and the search is bounded as in Git. For very different texts, the result
/// may therefore be longer than necessary.
pub fn diff(old: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let mut marked = Vec::new();
    for operation in capture_diff_slices(Algorithm::Myers, &old, &new) {
        for change in operation.iter_changes(&old, &new) {
            let mark = match change.tag() {
                ChangeTag::Equal => ' ',
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
            };
            marked.push((mark, change.value()));
        }
    }
    let (mut text, mut was_shown) = (String::new(), true);
    for (index, (mark, line)) in marked.iter().enumerate() {
        let near = index.saturating_sub(CONTEXT_LINES)..marked.len().min(index + CONTEXT_LINES + 1);
        let is_shown = marked[near].iter().any(|(mark, _)| *mark != ' ');
        if is_shown {
            text += &format!("{mark} {}\n", escaped(line));
        } else if was_shown {
            text += "  ...\n";
        }
        was_shown = is_shown;
    }
    // A plan keeps a diff for each step.
    text.shrink_to_fit();
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_leaves_out_distant_lines() {
        let text = diff("1\n2\n3\n4\n5\nold\n6", "1\n2\n3\n4\n5\nnew\n6\n7");
        assert_eq!(text, "  ...\n  3\n  4\n  5\n- old\n+ new\n  6\n+ 7\n");
    }

    /// A table of all pairs of lines would take 160 GB.
    #[test]
    fn a_long_text_has_a_short_diff() {
        let lines: String = (0..200_000).map(|line| format!("{}\n", line % 10)).collect();
        let text = diff(&format!("old\n{lines}"), &format!("new\n{lines}"));
        assert_eq!(text, "- old\n+ new\n  0\n  1\n  2\n  ...\n");
    }
}
