use super::*;

/// Files of this form are in the hands of users.
const GOLDEN: &str = "conclave-enrolment-token 1
endpoints https://a:1,https://[::1]:2
domain 07070707070707070707070707070707
[ca]
CA
[token]
-----END PRIVATE KEY-----
";

#[test]
fn a_token_reads_the_same_however_it_was_saved() {
    let utf16 = GOLDEN.encode_utf16().flat_map(u16::to_le_bytes);
    for file in [
        GOLDEN.into(),
        GOLDEN.trim_end().into(),
        format!("\u{feff}{}", GOLDEN.replace('\n', "\r\n")).into_bytes(),
        format!("Here is your token:\n\n  {}", GOLDEN.replace('\n', " \n\n\t")).into_bytes(),
        [0xff, 0xfe].into_iter().chain(utf16).collect(),
    ] {
        let text = EnrolmentToken::clean_text(&file);
        let token = EnrolmentToken::parse(&text).unwrap();
        assert_eq!((token.domain, token.ca_pem), (DomainId([7; 16]), "CA\n"));
        assert_eq!(token.to_text(), GOLDEN);
    }
}

#[test]
fn a_damaged_token_is_refused_with_the_cause() {
    for (text, cause) in [
        (GOLDEN.replace("token 1", "token 2"), "conclave-enrolment-token 1"),
        (GOLDEN[..GOLDEN.len() - 9].to_owned(), "the end of the token's key"),
        (GOLDEN.replace("https://a:1", "a"), "endpoints URL"),
        (GOLDEN.replace("[ca]", "endpoints b:1\n[ca]"), "once each"),
        (GOLDEN.repeat(2), "more than one"),
    ] {
        let error = EnrolmentToken::parse(&text).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
