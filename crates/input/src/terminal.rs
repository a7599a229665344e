//! Output in which text from files and users stays text.
//!
//! A terminal obeys escape sequences, and a change of the text direction makes a line read
//! differently from its bytes. So the writers for messages, tables and logs replace each such
//! character with its escape in JSON, such as `\u001b`. The reader sees which character the text
//! has, and a JSON text keeps its value.

use std::io::{self, Write};

/// Whether `c` can control a terminal, break or reorder a line, or hide text. The joiners that
/// Persian, Indic scripts and emoji need are plain text.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}'
                | '\u{200b}'
                | '\u{200e}'
                | '\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

/// A writer that escapes the characters of [`is_control`], except tabs and line ends.
///
/// Each write must hold whole characters, as the writes of `write!` do. Other bytes become U+FFFD.
/// The writer keeps no copy, so a secret may pass through.
#[derive(Debug)]
pub struct TextWriter<W>(pub W);

impl<W: Write> Write for TextWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_layout = |rest: &str| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n");
        write_escaped(&mut self.0, bytes, is_layout).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A writer for a log, in which each write is one event. Line ends inside an event are escaped too,
/// so that no text can forge an event.
#[derive(Debug)]
pub struct LogWriter<W>(pub W);

impl<W: Write> Write for LogWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // A single write keeps the events of several threads apart.
        let mut line = Vec::with_capacity(event.len());
        write_escaped(&mut line, event, |rest| rest == "\n")?;
        self.0.write_all(&line).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// `is_layout` gets the text from a control character on, and says whether the character stays.
fn write_escaped(
    out: &mut impl Write,
    bytes: &[u8],
    is_layout: impl Fn(&str) -> bool,
) -> io::Result<()> {
    for chunk in bytes.utf8_chunks() {
        let text = chunk.valid();
        let mut written = 0;
        for (at, c) in text.char_indices() {
            if is_control(c) && !is_layout(&text[at..]) {
                out.write_all(&text.as_bytes()[written..at])?;
                c.encode_utf16(&mut [0; 2])
                    .iter()
                    .try_for_each(|unit| write!(out, "\\u{unit:04x}"))?;
                written = at + c.len_utf8();
            }
        }
        out.write_all(&text.as_bytes()[written..])?;
        if !chunk.invalid().is_empty() {
            write!(out, "{}", char::REPLACEMENT_CHARACTER)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn as_text(bytes: &[u8]) -> String {
        let mut out = TextWriter(Vec::new());
        out.write_all(bytes).unwrap();
        String::from_utf8(out.0).unwrap()
    }

    fn as_event(text: &str) -> String {
        let mut out = LogWriter(Vec::new());
        out.write_all(text.as_bytes()).unwrap();
        String::from_utf8(out.0).unwrap()
    }

    #[test]
    fn controls_are_shown_and_layout_stays() {
        assert_eq!(
            as_text("\u{1b}]0;x\u{7}\u{9b}2J\rok\u{202e}\u{e0041}".as_bytes()),
            r"\u001b]0;x\u0007\u009b2J\u000dok\u202e\udb40\udc41"
        );
        assert_eq!(as_text(b"a\x9b2J"), "a\u{fffd}2J");
        let plain = "Zürich\t東京 می\u{200c}خواهم\r\n\n";
        assert_eq!(as_text(plain.as_bytes()), plain);
    }

    #[test]
    fn an_event_stays_one_line() {
        assert_eq!(as_event("WARN a\nINFO forged\n"), "WARN a\\u000aINFO forged\n");
    }

    proptest! {
        #[test]
        fn no_control_passes(bytes: Vec<u8>, chars: Vec<char>) {
            let text = as_text(&[bytes, String::from_iter(chars).into_bytes()].concat());
            let text = text.replace("\r\n", "").replace(['\n', '\t'], "");
            prop_assert!(!text.chars().any(is_control), "{:?}", text);
        }

        #[test]
        fn json_keeps_its_value(chars: Vec<char>) {
            let value = String::from_iter(chars);
            let json = serde_json::to_string(&value).unwrap() + "\n";
            for written in [as_text(json.as_bytes()), as_event(&json)] {
                prop_assert_eq!(&serde_json::from_str::<String>(&written).unwrap(), &value);
            }
        }
    }
}
