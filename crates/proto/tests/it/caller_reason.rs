//! What a caller may give as the reason for a request.

use conclave_proto::CallerReason;

#[test]
fn a_reason_is_one_short_line_in_any_language() {
    let parse = |bytes: &[u8]| CallerReason::parse(bytes).map(|it| it.as_str().to_owned()).ok();
    assert_eq!(parse(" Rückfrage #17 ".as_bytes()).as_deref(), Some("Rückfrage #17"));
    assert!(parse(&[b'a'; 128]).is_some());
    for refused in
        [&[b'a'; 129][..], b"", b" ", b"a\tb", b"a\nb", b"\x1b[2J", b"\xfc", "a\u{2028}".as_bytes()]
    {
        assert_eq!(parse(refused), None, "{refused:?}");
    }
}
