//! Reads the values that Conclave and the `aws` command print, so that one command's output is
//! another command's input.

use std::collections::BTreeMap;
use std::path::Path;

use conclave_input::{Input, InputError, Limit, decode_text};
use conclave_kms::ciphertext::line::decode_base64_or_hex;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

/// Room for the largest policy as a JSON string.
const POLICY_FILE_BYTES_MAX: usize = 128 << 10;
const POLICY_FILE: Limit = Limit::new("a policy file", POLICY_FILE_BYTES_MAX)
    .with_hint("the policy itself may have 32 KiB");

/// The deepest form has a document within a `PolicyVersion`.
const NESTING_MAX: usize = 3;

/// The JSON fields with a ciphertext.
pub(crate) const CIPHERTEXT_FIELDS: [&str; 2] = ["ciphertext", "CiphertextBlob"];

/// The output of `conclave key policy get`, `aws kms get-key-policy`, `aws iam get-role-policy` or
/// `aws iam get-policy-version`.
#[derive(Deserialize)]
struct PrintedPolicy<'a> {
    /// Unparsed, so that the parser of policies still finds a repeated element.
    #[serde(borrow, alias = "Policy", alias = "PolicyDocument")]
    #[serde(alias = "PolicyVersion", alias = "Document")]
    policy: &'a RawValue,
    #[serde(rename = "Statement")]
    statement: Option<IgnoredAny>,
}

/// Reads the text of a policy from a file, or from standard input.
pub(crate) fn read_policy(path: Option<&Path>) -> Result<String, InputError> {
    Ok(unwrap_policy(&Input::open_or_stdin(path)?.text(POLICY_FILE)?))
}

/// A text that is a policy itself, valid or not, stays as it is.
fn unwrap_policy(printed: &str) -> String {
    // `--output text` adds the name of the policy.
    let mut text = printed.trim_end().strip_suffix("\tdefault").unwrap_or(printed).to_owned();
    for _ in 0..NESTING_MAX {
        let inner = match text.trim_start().bytes().next() {
            Some(b'"') => serde_json::from_str::<String>(&text).ok(),
            Some(b'{') => serde_json::from_str::<PrintedPolicy<'_>>(&text)
                .ok()
                .filter(|outer| outer.statement.is_none())
                .map(|outer| outer.policy.get().to_owned()),
            _ => None,
        };
        let Some(inner) = inner else { break };
        text = inner;
    }
    text
}

/// The string in one of `fields`, if `text` is a JSON object with such a field.
pub(crate) fn json_field(text: &str, fields: &[&str]) -> Option<String> {
    let object: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    serde_json::from_str(fields.iter().find_map(|field| object.get(*field))?.get()).ok()
}

/// The bytes of a ciphertext, a signature or a MAC that was printed as base64 or hex: alone, in a
/// JSON field, after "FIELD:", or in a column. Any other content is the value itself.
///
/// The forms cannot be confused. The shortest value has 28 random bytes, and only one such value in
/// 10^15 is base64.
pub(crate) fn binary_value(content: &[u8], fields: &[&str]) -> Vec<u8> {
    let printed = decode_text(content).ok().and_then(|text| {
        if let Some(value) = json_field(&text, fields) {
            return decode_printed(&value);
        }
        let after_label = |field: &&str| text.split_once(&format!("{field}:")).map(|it| it.1);
        let value = fields.iter().find_map(after_label).unwrap_or(&text);
        decode_printed(value).or_else(|| value.split('\t').find_map(decode_printed))
    });
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    if printed.is_none() && !content.is_empty() && content.iter().all(is_text) {
        super::skipped::warn(&format!(
            "the {} is a text in no known form, and is taken byte for byte; give only the base64, the hex, or valid JSON",
            fields[0]
        ));
    }
    printed.unwrap_or_else(|| content.to_vec())
}

fn decode_printed(text: &str) -> Option<Vec<u8>> {
    let text: String = text.trim().trim_matches('"').split_whitespace().collect();
    decode_base64_or_hex(&text).filter(|bytes| !bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_printed_policy_keeps_its_exact_text() {
        let policy = r#"{"Statement": {"Effect": "Deny", "Effect": "Allow"}}"#;
        for printed in [
            policy.to_owned(),
            format!("{policy}\tdefault\n"),
            json!(policy).to_string(),
            json!({ "Policy": policy, "PolicyName": "default" }).to_string(),
            format!(r#"{{"policy": {policy}, "request_id": "r"}}"#),
            format!(r#"{{"RoleName": "r", "PolicyDocument": {policy}}}"#),
            format!(r#"{{"PolicyVersion": {{"Document": {policy}, "VersionId": "v1"}}}}"#),
        ] {
            assert_eq!(unwrap_policy(&printed), policy, "{printed}");
        }
        for ambiguous in [r#"{"Statement": [], "Policy": "a"}"#, r#"{"policy": 1, "Policy": 2}"#] {
            assert_eq!(unwrap_policy(ambiguous), ambiguous);
        }
    }

    #[test]
    fn a_printed_ciphertext_gives_its_bytes() {
        let raw: Vec<u8> = (200..=255).collect();
        let text = STANDARD.encode(&raw);
        for printed in [
            format!("{}\r\n{}\r\n", &text[..40], &text[40..]),
            format!("\u{feff}\"{text}\"\n"),
            format!("arn:aws:kms:eu:1:key/1\t{text}\tSYMMETRIC_DEFAULT\n"),
            format!("{text}\tarn:aws:kms:eu:1:key/1\tAAAA\n"),
            format!("plaintext:  AAAA\nciphertext: {text}\n"),
            json!({ "CiphertextBlob": text, "Plaintext": "AAAA" }).to_string(),
            json!({ "ciphertext": text, "revision": null }).to_string(),
            hex::encode(&raw),
            format!(" \\x{}\n", hex::encode(&raw)),
            format!("0x{}", hex::encode_upper(&raw)),
        ] {
            assert_eq!(binary_value(printed.as_bytes(), &CIPHERTEXT_FIELDS), raw, "{printed}");
        }
        for other in [&raw[..], b"not printed!", b"\n", b""] {
            assert_eq!(binary_value(other, &CIPHERTEXT_FIELDS), other);
        }
        assert!(
            crate::files::skipped::warnings().concat().contains("the ciphertext is a text in no")
        );
    }
}
