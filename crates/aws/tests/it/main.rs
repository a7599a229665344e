//! SigV4 against the vectors for `POST /` in AWS's signing test suite (Apache-2.0, published with
//! the crate aws-sigv4). `scripts/aws-clients` tests the signers of real SDKs.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

use std::fs;

use conclave_aws::sigv4::{Signature, Signer};
use conclave_aws::{AwsError, Exchange};
use conclave_crypto::Secret;
use conclave_proto::v1::AwsRequest;
use http::request::Parts;

const SECRET: &[u8] = b"wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
/// 30 August 2015, 12:36 UTC.
const DATE_MS: u64 = 1_440_938_160_000;

fn vectors() -> Vec<String> {
    let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors")).unwrap();
    files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
}

fn vanilla() -> String {
    include_str!("../vectors/post-vanilla.txt").to_owned()
}

fn parse(text: &str) -> Option<(Parts, &str)> {
    let (head, body) = text.split_once("\n\n")?;
    let mut lines = head.lines();
    let (method, target) = lines.next()?.strip_suffix(" HTTP/1.1")?.split_once(' ')?;
    let mut request = http::Request::builder().method(method).uri(target);
    for line in lines {
        let (name, value) = line.split_once(':')?;
        request = request.header(name, value);
    }
    Some((request.body(()).ok()?.into_parts().0, body))
}

/// Whether the signature is valid, or else the message of the refusal.
fn verify(text: &str, secret: Option<&[u8]>) -> Result<bool, String> {
    let (head, body) = parse(text).ok_or("not HTTP")?;
    let signature = Signature::parse(&head, body.as_bytes()).map_err(|error| error.message)?;
    let is_known = signature.access_key_id == "AKIDEXAMPLE";
    Ok(signature.is_valid(secret.filter(|_| is_known).map(Secret::copy_from).as_ref()))
}

#[test]
fn the_published_vectors_are_valid_only_with_their_secret() {
    assert_eq!(vectors().len(), 8);
    for vector in vectors() {
        assert_eq!(verify(&vector, Some(SECRET)), Ok(true), "{vector}");
        assert_eq!(verify(&vector, Some(&SECRET[1..])), Ok(false));
        assert_eq!(verify(&vector, None), Ok(false));
    }
}

#[test]
fn no_character_of_a_signed_request_can_change() {
    let mut altered = 0;
    // One vector has an unsigned header.
    for vector in vectors().iter().filter(|vector| !vector.contains("X-Amz-Security-Token")) {
        for (at, old) in vector.char_indices() {
            for new in "019aez/;=,".chars().filter(|new| !new.eq_ignore_ascii_case(&old)) {
                let changed = format!("{}{new}{}", &vector[..at], &vector[at + 1..]);
                assert_ne!(verify(&changed, Some(SECRET)), Ok(true), "{changed}");
                altered += 1;
            }
        }
    }
    assert!(altered > 10_000, "{altered}");
}

#[test]
fn a_signature_must_cover_the_host_the_date_and_the_operation() {
    for (old, new, message) in [
        ("=host;x-amz-date", "=x-amz-date", "SignedHeaders must contain host"),
        ("=host;x-amz-date", "=host", "SignedHeaders must contain x-amz-date"),
        ("Host:", "X-Amz-Target:a\nHost:", "SignedHeaders must contain x-amz-target"),
        ("POST / ", "POST /?a=b ", "A signed request has no query string"),
        ("AWS4-HMAC-", "AWS4-ECDSA-P256-", "Authorization is not a header of AWS4-HMAC-SHA256"),
    ] {
        assert_eq!(verify(&vanilla().replace(old, new), Some(SECRET)), Err(message.to_owned()));
    }
}

#[test]
fn an_unusable_signature_is_refused_with_its_cause() {
    for (request, cause) in [
        ("POST / HTTP/1.1\nHost:h\n\n".to_owned(), "give the client an access key"),
        ("POST /?X-Amz-Signature=ab HTTP/1.1\nHost:h\n\n".to_owned(), "Presigned URLs"),
        (vanilla().replace("Authorization:", "X-Other:"), "a proxy may have removed"),
        (vanilla().replace("Host:", "Authorization:Basic a\nHost:"), "is repeated"),
        (vanilla().replace("Credential=", "Credential=a/"), "not swapped"),
    ] {
        let error = verify(&request, Some(SECRET)).unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn a_signature_counts_for_15_minutes_and_for_its_service() {
    let check = |service: &str, is_sts, now_ms| {
        let text = vanilla().replace("/service/", &format!("/{service}/"));
        let (head, _) = parse(&text).unwrap();
        let request = AwsRequest { is_sts, ..Default::default() };
        Signature::parse(&head, b"").unwrap().check_scope(&request, now_ms).is_ok()
    };
    let skew_ms = 15 * 60_000;
    assert!(check("kms", false, DATE_MS - skew_ms) && check("sts", true, DATE_MS + skew_ms));
    assert!(!check("kms", false, DATE_MS - skew_ms - 1));
    assert!(!check("kms", false, DATE_MS + skew_ms + 1));
    assert!(!check("sts", false, DATE_MS) && !check("kms", true, DATE_MS));
}

#[test]
fn a_tab_in_a_header_is_signed_as_a_space() {
    let secret = Secret::copy_from(SECRET);
    let (mut head, _) = parse("POST / HTTP/1.1\nHost:h\nX-Note:a b\n\n").unwrap();
    let signer = Signer { access_key_id: "ID", secret: &secret, region: "eu", service: "kms" };
    signer.sign(&mut head, b"", std::time::SystemTime::now()).unwrap();
    for (value, is_valid) in [("a\tb", true), ("a \t b", true), ("ab", false)] {
        head.headers.insert("x-note", value.parse().unwrap());
        assert_eq!(Signature::parse(&head, b"").unwrap().is_valid(Some(&secret)), is_valid);
    }
}

#[test]
fn an_empty_message_is_left_out() {
    let (head, _) = parse(&vanilla()).unwrap();
    for (message, has_message) in [("", false), ("why", true)] {
        let error = AwsError::refusal("InvalidCiphertextException", message);
        let body = format!("{:?}", Exchange::new(&head).respond(Err(error), None).body());
        assert!(body.contains("InvalidCiphertextException"), "{body}");
        assert_eq!(body.contains("message"), has_message, "{body}");
    }
}
