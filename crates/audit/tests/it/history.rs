//! Exports that begin after entry 0, and series of exports.

use crate::common::{audit_key, head, header, lines, origin};
use conclave_audit::export::{Header, Line, LineError, MAX_LINE};
use conclave_audit::{Checkpoint, Expectation, Finding, Head, Report, Verifier, VerifierKey};
use conclave_crypto::{Key, SigningKey};

/// The export of the entries `first..end`.
fn export(first: u64, end: u64) -> Vec<u8> {
    let header = Line::Header(Header { start: head(first), ..header() }).encode();
    [header, lines(end)[first as usize + 1..].concat()].concat()
}

fn verifier(expected: &[u64]) -> Verifier {
    let expected = expected.iter().map(|&size| Expectation { size, hash: head(size).root() });
    Verifier::new(Some(audit_key()), expected.collect()).history()
}

fn verify(mut verifier: Verifier, exports: &[Vec<u8>]) -> Result<Report, Finding> {
    verifier.push(&exports.concat())?;
    verifier.finish()
}

#[test]
fn adjacent_and_overlapping_exports_form_one_history() {
    let whole = verify(verifier(&[2, 5, 9]), &[export(0, 9)]).unwrap();
    for first in 0..=5 {
        let exports = [export(0, 5), export(first, 9), export(9, 9)];
        assert_eq!(verify(verifier(&[2, 5, 9]), &exports).unwrap(), whole);
    }
}

#[test]
fn a_missing_or_misplaced_export_is_found() {
    let finding = |expected, exports: &[_]| verify(verifier(expected), exports).unwrap_err();
    assert_eq!(finding(&[], &[export(0, 3), export(5, 9)]), Finding::Gap { index: 3, first: 5 });
    let truncated = Finding::Truncated { expected: 9, size: 5 };
    assert_eq!(finding(&[], &[export(0, 9), export(3, 5)]), truncated);
    assert_eq!(finding(&[9], &[export(0, 3), export(3, 5)]), truncated);
}

/// Anybody can turn a whole export into a valid partial export.
#[test]
fn a_history_without_its_beginning_needs_consent_or_an_expectation() {
    let cut = [export(3, 9)];
    assert_eq!(verify(verifier(&[]), &cut), Err(Finding::Gap { index: 0, first: 3 }));
    assert_eq!(verify(verifier(&[5]), &cut), Err(Finding::Gap { index: 0, first: 3 }));
    assert_eq!(verify(verifier(&[3]), &cut).unwrap().first, 3);
    let report = verify(verifier(&[]).partial(), &cut).unwrap();
    assert!(report.to_string().contains("begins at entry 3"), "{report}");
    let unchecked = Finding::BeforeStart { expected: 2, first: 3 };
    assert_eq!(verify(verifier(&[2]).partial(), &cut), Err(unchecked));
}

#[test]
fn a_false_start_is_found() {
    let good = head(3);
    let [left, right] = [0, 1].map(|node| good.frontier()[node].to_vec());
    for (hash, frontier) in [([0; 32], [left.clone(), right]), (good.hash, [left, vec![0; 32]])] {
        let start = Head::from_parts(3, &hash, &frontier).unwrap();
        let forged = [Line::Header(Header { start, ..header() }).encode(), lines(9)[4..].concat()];
        assert!(verify(verifier(&[]).partial(), &forged).is_err());
        assert!(verify(verifier(&[]), &[export(0, 3), forged.concat()]).is_err());
    }
}

/// Both exports are signed, as after a restore from an old backup.
#[test]
fn an_export_of_another_history_does_not_continue() {
    let start = Head::from_parts(4, &[1; 32], &[vec![2; 32]]).unwrap();
    let other = Line::Header(Header { start, ..header() }).encode();
    let found = verify(verifier(&[]), &[export(0, 4), other]);
    assert!(matches!(found, Err(Finding::Expected { .. })), "{found:?}");
}

#[test]
fn a_gap_between_exports_needs_consent_and_hides_no_expectation() {
    let exports = [export(1, 3), export(5, 9)];
    assert_eq!(verify(verifier(&[3, 5, 9]).with_gaps(), &exports).unwrap().checkpoint.size, 9);
    let unchecked = Finding::BeforeStart { expected: 4, first: 5 };
    assert_eq!(verify(verifier(&[4]).with_gaps(), &exports), Err(unchecked));
    assert_eq!(verify(verifier(&[]).partial(), &exports), Err(Finding::Gap { index: 3, first: 5 }));
}

#[test]
fn a_later_header_with_another_domain_id_is_found() {
    let other = Line::Header(Header { start: head(3), domain: [9; 16], ..header() }).encode();
    let exports = [export(0, 3), other, lines(9)[4..].concat()];
    assert_eq!(verify(verifier(&[]), &exports), Err(Finding::Origin));
}

/// The export of `first..end` under a replaced key. With `is_forged`, its holder has rewritten it.
fn old_export(first: u64, end: u64, is_forged: bool) -> Vec<u8> {
    let key = SigningKey::from_seed(&Key::from_slice(&[8; 32]).unwrap());
    let audit_key = VerifierKey::new(origin().as_str(), key.verifying_key()).unwrap();
    let mut chain = head(first);
    let mut file = Line::Header(Header { audit_key, start: head(first), ..header() }).encode();
    for line in &lines(end)[first as usize + 1..=end as usize] {
        let Ok(Line::Entry(mut entry)) = Line::parse(line) else { panic!("no entry") };
        entry.data.session += u64::from(is_forged);
        entry.hash = chain.append(&entry.data);
        file.extend(Line::Entry(entry).encode());
    }
    [file, Line::Checkpoint(Checkpoint::of(origin(), &chain, 0).sign(&key)).encode()].concat()
}

#[test]
fn a_replaced_key_counts_only_where_the_given_key_covers_its_entries() {
    let whole = verify(verifier(&[]), &[export(0, 9)]);
    for first in [2, 4] {
        assert_eq!(verify(verifier(&[]), &[old_export(0, 4, false), export(first, 9)]), whole);
        let altered = verify(verifier(&[]), &[old_export(0, 4, true), export(first, 9)]);
        assert!(matches!(altered, Err(Finding::Expected { .. })), "{altered:?}");
    }
    let alone = vec![old_export(0, 4, false)];
    let appended = vec![export(0, 4), old_export(4, 9, true)];
    let before_a_gap = vec![old_export(0, 4, true), export(5, 9)];
    for exports in [alone, appended, before_a_gap] {
        let found = verify(verifier(&[]).with_gaps(), &exports);
        assert!(matches!(found, Err(Finding::OtherKey { .. })), "{found:?}");
    }
}

/// Anybody can sign an export without entries, and choose each hash of its start.
#[test]
fn an_empty_export_meets_no_false_expectation() {
    let key = SigningKey::from_seed(&Key::from_slice(&[8; 32]).unwrap());
    let named = VerifierKey::new(origin().as_str(), key.verifying_key()).unwrap();
    let real = head(4);
    let hashes = [real.hash, real.root(), [1; 32]];
    for (hash, root) in hashes.into_iter().flat_map(|hash| hashes.map(|root| (hash, root))) {
        let start = Head::from_parts(4, &hash, &[root.to_vec()]).unwrap();
        let checkpoint = Line::Checkpoint(Checkpoint::of(origin(), &start, 0).sign(&key));
        let header = Line::Header(Header { audit_key: named.clone(), start, ..header() });
        let exports = [header.encode(), checkpoint.encode(), export(4, 9)];
        let expected = vec![Expectation { size: 4, hash: [1; 32] }];
        let found = verify(Verifier::new(Some(audit_key()), expected).history(), &exports);
        assert!(matches!(found, Err(Finding::Expected { .. })), "{found:?}");
    }
}

/// A replaced key has the name of the log. Only a history can have such a key.
#[test]
fn a_key_that_cannot_count_is_refused_at_the_header() {
    let key = SigningKey::from_seed(&Key::from_slice(&[8; 32]).unwrap());
    let single = || Verifier::new(Some(audit_key()), vec![]);
    for (mut verifier, name) in
        [(single(), origin().as_str()), (single().history(), "conclave/prod/other")]
    {
        let named = VerifierKey::new(name, key.verifying_key()).unwrap();
        let found = verifier.push_header(&Header { audit_key: named.clone(), ..header() });
        assert_eq!(found, Err(Finding::OtherKey { given: audit_key(), named }));
    }
}

#[test]
fn damage_after_a_checkpoint_is_a_bad_header_only_in_a_history() {
    let exports = [export(0, 3), vec![b'x'; MAX_LINE + 1]];
    let bad_header = Finding::Header { reason: LineError::TooLong };
    assert_eq!(verify(verifier(&[]), &exports), Err(bad_header));
    assert_eq!(verify(Verifier::new(Some(audit_key()), vec![]), &exports), Err(Finding::Trailing));
}

#[test]
fn a_history_that_begins_again_reports_only_the_later_exports() {
    let mut restarted = verifier(&[]).partial();
    restarted.push(&export(0, 3)).unwrap();
    restarted.begin_again();
    assert_eq!(restarted.finish_with_any_key(), Err(Finding::NoHeader));
    assert_eq!(verify(restarted, &[export(5, 9)]).unwrap().first, 5);
}

#[test]
fn the_report_on_a_partial_history_claims_no_earlier_entry() {
    let report = verify(verifier(&[]).partial(), &[export(3, 9)]).unwrap().to_string();
    assert!(report.starts_with("conclave/prod/eu-1: 6 entries"), "{report}");
    assert!(!report.contains("The first 9 entries are verified"), "{report}");
}
