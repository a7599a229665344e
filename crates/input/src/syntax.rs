//! Describes the place of a syntax error.

/// A parser's message may quote a name or a value of any length.
const MESSAGE_CHARS_MAX: usize = 1000;
const KEY_BYTES_MAX: usize = 40;

/// "line N: MESSAGE", for an error at the byte `offset` of `text`. Does not quote the line, because
/// a wrong path may name a file with secrets.
pub fn syntax_error(text: &str, offset: usize, message: &str) -> String {
    let line_ends = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let message = message.trim_end();
    let mut described = format!("line {}: ", line_ends + 1);
    described.extend(message.chars().take(MESSAGE_CHARS_MAX));
    if message.chars().nth(MESSAGE_CHARS_MAX).is_some() {
        described.push('…');
    }
    let line = text.lines().nth(line_ends).unwrap_or_default();
    if let Some(key) = key_before(text, offset).filter(|key| !message.contains(key)) {
        described += &format!(" (at `{key}`)");
    }
    // A typographic quote or a no-break space from a web page is hard to see.
    if let Some(unusual) = line.chars().find(|character| !character.is_ascii()) {
        described += &format!("; the line has the character U+{:04X}", u32::from(unusual));
    }
    described
}

/// The key of the value at the byte `offset`, if the key looks like a setting and not like base64.
fn key_before(text: &str, offset: usize) -> Option<&str> {
    let (before, after) = text.split_at_checked(offset)?;
    let (names, value_start) = before.rsplit('\n').next()?.rsplit_once('=')?;
    let key = names.trim_end().rsplit([' ', '\t', '{', ',']).next()?;
    let is_name = key.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.'));
    let is_in_string = names.matches(['"', '\'']).count() % 2 == 1;
    let is_padding = value_start.is_empty() && (after.is_empty() || after.starts_with(['=', '\n']));
    let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
    (is_name && fits && !is_in_string && !is_padding).then_some(key)
}
