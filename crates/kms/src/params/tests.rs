//! Bounds, defaults and error messages of parameters.

use super::*;
use crate::model::key_ref::{DomainInfo, KeyId};
use crate::model::refusal::Refusal;

fn reason<T>(result: Result<T, Refusal>) -> String {
    match result {
        Ok(_) => "ok".to_owned(),
        Err(refusal) => refusal.reason(),
    }
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

/// The README promises AWS's limit, and a refusal with advice.
#[test]
fn a_plaintext_has_at_most_4096_bytes() {
    assert_eq!(reason(Plaintext::parse(vec![0; 4096])), "ok");
    assert_eq!(
        reason(Plaintext::parse(vec![0; 4097])),
        "ValidationException: 1 validation error detected: Value at 'plaintext' failed to \
         satisfy constraint: Member must have length less than or equal to 4096; encrypt \
         larger data under a data key (GenerateDataKey, envelope encryption)"
    );
    assert_eq!(reason(Plaintext::parse(Vec::new())), "ok");
}

#[test]
fn numbers_have_bounds_and_defaults() {
    assert_eq!(Days::parse(None).unwrap().get(), 30);
    assert!(reason(Days::parse(Some(6))).contains("Value '6' at 'pendingWindowInDays'"));
    assert!(Days::parse(Some(7)).is_ok() && Days::parse(Some(31)).is_err());
    assert_eq!(DataKeyBytes::parse(None, "AES_256").unwrap().get(), 32);
    assert_eq!(DataKeyBytes::parse(None, "AES_128").unwrap().get(), 16);
    assert!(DataKeyBytes::parse(None, "").is_err());
    assert!(DataKeyBytes::parse(Some(32), "AES_256").is_err());
    assert!(DataKeyBytes::parse(Some(1024), "").is_ok());
    assert!(DataKeyBytes::parse(Some(1025), "").is_err());
    assert_eq!(reason(RandomBytes::parse(None)), "ValidationException: NumberOfBytes is required.");
    assert!(reason(RandomBytes::parse(Some(-1))).contains("Value '-1' at 'numberOfBytes'"));
    assert!(reason(RandomBytes::parse(Some(0))).ends_with("greater than or equal to 1"));
    assert!(reason(RandomBytes::parse(Some(1025))).ends_with("less than or equal to 1024"));
    assert_eq!(PageLimit::parse(None, 100, 1000).unwrap().get(), 100);
    assert!(PageLimit::parse(Some(1000), 100, 1000).is_ok());
    assert!(PageLimit::parse(Some(1001), 100, 1000).is_err());
}

#[test]
fn a_context_is_sorted_distinct_and_bounded() {
    let context = EncryptionContext::parse(pairs(&[("b", "1"), ("a", "2")])).unwrap();
    assert_eq!(context.pairs(), pairs(&[("a", "2"), ("b", "1")]));
    assert!(reason(EncryptionContext::parse(pairs(&[("a", "1"), ("a", "2")]))).contains("twice"));
    assert!(EncryptionContext::parse(pairs(&[("", "1")])).is_err());
    let long = "v".repeat(CONTEXT_BYTES_MAX);
    assert!(EncryptionContext::parse(pairs(&[("n", &long)])).is_err());
    assert!(EncryptionContext::parse(pairs(&[("n", &long[1..])])).is_ok());
}

#[test]
fn tags_follow_the_rules_of_aws() {
    let many = |n: usize| (0..n).map(|i| (i.to_string(), String::new()));
    assert_eq!(reason(Tags::parse(many(50))), "ok");
    assert_eq!(reason(Tags::parse(many(51))), "TagException: Too many tags");
    let twice = pairs(&[("a", "1"), ("a", "2")]);
    assert_eq!(reason(Tags::parse(twice)), "TagException: Duplicate tag keys");
    let reserved = "TagException: Tags beginning with aws: are reserved";
    assert_eq!(reason(Tags::parse(pairs(&[("aWs:x", "")]))), reserved);
    assert_eq!(reason(Tags::parse(pairs(&[("äöü", "")]))), "ok");
    assert!(reason(Tags::parse(pairs(&[("", "")]))).starts_with("ValidationException"));
    assert!(Tags::parse(pairs(&[(&"k".repeat(129), "")])).is_err());
    assert!(Tags::parse(pairs(&[("k", &"v".repeat(257))])).is_err());
}

#[test]
fn role_names_are_checked() {
    let parse = |names: &[&str]| {
        Roles::parse(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
    };
    assert_eq!(parse(&["key-user", "operator", "key-user"]).unwrap().names().len(), 2);
    assert!(parse(&[]).is_ok());
    assert!(reason(parse(&["a,b"])).contains("'a,b' is not a valid role name"));
}

/// Callers hold grant tokens, so the format is fixed. An independent implementation computed the
/// text.
#[test]
fn golden_grant_token() {
    let token = GrantToken { key: KeyId::new([0x11; 16]), grant: GrantId::new([0x22; 16]) };
    let text = "AREREREREREREREREREREREiIiIiIiIiIiIiIiIiIiIi";
    assert_eq!(token.to_string(), text);
    assert_eq!(GrantToken::parse(text).unwrap(), token);
    for bad in ["", "AQ==", &text[1..], &text.replacen("AR", "Ah", 1), &format!("{text}AAAA")] {
        assert_eq!(
            reason(GrantToken::parse(bad)).split(':').next(),
            Some("InvalidGrantTokenException")
        );
    }
}

/// A name and the matching ARN are equivalent. ARNs of foreign accounts are refused.
#[test]
fn principals_have_one_form() {
    let domain = DomainInfo { name: "eu".into(), account: "000000000001".into() };
    let arn = "arn:aws:iam::000000000001:user/uma";
    for given in ["uma", arn] {
        assert_eq!(PrincipalRef::parse("p", given).unwrap().arn(&domain).unwrap(), arn);
    }
    let other = PrincipalRef::parse("p", "arn:aws:iam::000000000002:user/uma").unwrap();
    assert!(other.arn(&domain).unwrap_err().reason().starts_with("InvalidArnException: "));
    for bad in
        ["*", "Uma", "000000000001:x", "arn:aws:iam::000000000001:root", "arn:aws:iam::1:user/a"]
    {
        assert!(
            reason(PrincipalRef::parse("p", bad)).starts_with("InvalidArnException: "),
            "{bad}"
        );
    }
    assert!(reason(PrincipalRef::parse("p", "")).starts_with("ValidationException: "));
    // Twelve digits are a valid name in a certificate, so the text counts as a name and not as an
    // account.
    assert!(PrincipalRef::parse("p", "000000000001").is_ok());
}
