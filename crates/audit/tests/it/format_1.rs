//! Exports of commit b0f2417. The golden file is a copy of that commit's golden export.

use conclave_audit::{Finding, Report, Verifier};

use crate::common::header;

const OLD: &str = include_str!("../golden/export-format-1.jsonl");
const NEW: &str = include_str!("../golden/export.jsonl");

fn verify(text: &str) -> Result<Report, Finding> {
    let mut verifier = Verifier::new(Some(header().audit_key), Vec::new()).history();
    verifier.push(text.as_bytes())?;
    verifier.finish()
}

#[test]
fn an_export_of_format_1_verifies_like_the_same_log_in_format_2() {
    assert_eq!(verify(OLD).unwrap().checkpoint, verify(NEW).unwrap().checkpoint);
    verify(&[OLD, NEW, OLD].concat()).unwrap();
}

#[test]
fn a_line_of_format_1_has_a_single_spelling_and_its_hashes_count() {
    verify(OLD).unwrap();
    for (from, to) in [
        (r#""conclave_export":1"#, r#""conclave_export":2"#),
        (r#""writer""#, r#""session""#),
        (r#""sealed_sha256""#, r#""ciphertext_sha256""#),
        (r#""writer":"#, r#""writer": "#),
        (r#""writer":5"#, r#""writer":6"#),
        (r#""action":"Init""#, r#""action":"Open""#),
    ] {
        assert!(OLD.contains(from) && verify(&OLD.replacen(from, to, 1)).is_err(), "{to}");
    }
    assert!(verify(&NEW.replacen(r#""conclave_export":2"#, r#""conclave_export":1"#, 1)).is_err());
}
