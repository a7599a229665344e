//! Every saved form of a text reads like the clean text, and any other file gets its true cause.

use std::io::{self, Read};
use std::path::Path;

use conclave_input::{Input, Limit, decode_text, decode_verbatim, pem_text, syntax_error};
use proptest::prelude::*;

/// All combinations of an encoding, a byte order mark and a line end.
fn saved_forms(clean: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for line_end in ["\n", "\r\n", "\r"] {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}{}", clean.replace('\n', line_end));
            forms.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
            forms.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
            forms.push(text.into_bytes());
        }
    }
    forms
}

/// A pipe that delivers few bytes at a time, and so splits characters and line ends.
struct SlowPipe<'a>(&'a [u8], usize);

impl Read for SlowPipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = buffer.len().min(self.1);
        self.0.read(&mut buffer[..len])
    }
}

fn input(bytes: &[u8], read_len: usize) -> Input<'_> {
    Input::from_reader(Path::new("saved"), SlowPipe(bytes, read_len))
}

proptest! {
    #![proptest_config(crate::seeded())]

    #[test]
    fn every_saved_form_reads_like_the_clean_text(
        clean in "[a-z]{2}[a-z \t\n\né€🔑]{0,120}",
        read_len in 1..9usize,
    ) {
        let exact = Limit::new("a test", clean.len());
        let expected: Vec<_> =
            clean.split_inclusive('\n').filter(|line| !line.trim().is_empty()).collect();
        for saved in saved_forms(&clean) {
            let text = input(&saved, read_len).text(exact).unwrap();
            prop_assert_eq!(&*text, &clean);
            let below = input(&saved, read_len).text(Limit::new("a test", clean.len() - 1));
            prop_assert!(below.unwrap_err().to_string().contains("the limit for a test"));

            let mut lines = input(&saved, read_len).lines(Limit::new("a line", 1000)).unwrap();
            for line in &expected {
                prop_assert_eq!(lines.next_line().unwrap(), Some(line.as_bytes()));
            }
            prop_assert_eq!(lines.next_line().unwrap(), None);
        }
    }

    #[test]
    fn exact_reads_change_nothing(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let limit = Limit::new("a test", bytes.len());
        prop_assert_eq!(&*input(&bytes, 7).bytes(limit).unwrap(), &bytes);
        let (mut lines, mut joined) = (input(&bytes, 7).exact_lines(limit), Vec::new());
        while let Some(line) = lines.next_line().unwrap() {
            joined.extend_from_slice(line);
        }
        prop_assert_eq!(&joined, &bytes);
        let (mut start, mut rest) = input(&bytes, 7).start(20).unwrap();
        rest.read_to_end(&mut start).unwrap();
        prop_assert_eq!(&*start, &bytes);
    }
}

#[test]
fn concatenated_files_lose_their_marks() {
    assert_eq!(*decode_text("\u{feff}a\r\n\u{feff}b".as_bytes()).unwrap(), "a\nb");
    assert_eq!(*pem_text(b"# M\xfcller\n\xef\xbb\xbfA\n\xff\xfeB\0"), b"# Mller\nA\nB");
}

#[test]
fn a_verbatim_text_loses_only_its_first_mark() {
    for text in [" a\r\n\n", "1\x002\0", "a\u{feff}", "{\\rtf"] {
        assert_eq!(*decode_verbatim(text.as_bytes()).unwrap(), text);
    }
    assert_eq!(*decode_verbatim("\u{feff}\u{feff}1".as_bytes()).unwrap(), "\u{feff}1");
    assert_eq!(*decode_verbatim(b"\xff\xfe1\x002\0").unwrap(), "12");
}

#[test]
fn a_refusal_names_the_file_and_the_cause() {
    for (bytes, cause) in [
        (&b"secret\nM\xfcller"[..], "line 2 is not UTF-8 text, but perhaps Windows-1252"),
        (b"secret\0", "binary"),
        (b"\xff\xfes\0e", "begins as UTF-16, but is cut off"),
        (b"\xff\xfe\0\xd8s\0", "begins as UTF-16"),
        (b"\xff\xfe\0\0s\0\0\0", "UTF-32"),
        (b"\x1f\x8b\x08secret", "gzip"),
        (b"age-encryption.org/v1\nsecret", "age --decrypt"),
        (b"{\\rtf1 secret}", "RTF"),
    ] {
        let error = input(bytes, 99).text(Limit::new("a test", 99)).unwrap_err().to_string();
        assert!(error.starts_with("saved: ") && error.contains(cause), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
    assert!(input(b"\x30\x82\x01\x00", 9).pem().unwrap_err().to_string().contains("DER"));
}

#[test]
fn a_syntax_error_is_short_and_quotes_no_value() {
    let text = "a = 1\npin = \u{201c}secret\u{201d}\nc2vjcmv0==\n";
    let expected = "line 2: bad (at `pin`); the line has the character U+201C";
    assert_eq!(syntax_error(text, 12, "bad\n"), expected);
    assert_eq!(syntax_error(text, text.len() - 2, "bad"), "line 3: bad");
    assert_eq!(syntax_error(text, 0, "missing field"), "line 1: missing field");
    assert_eq!(syntax_error("a = { x = 1 }", 10, "bad"), "line 1: bad (at `x`)");
    assert_eq!(syntax_error("a = 'my secret=1' x", 18, "bad"), "line 1: bad");
    assert!(syntax_error(text, usize::MAX, &"x".repeat(1 << 20)).len() < 2000);
}
