//! The export format, and the detection of tampering.

use crate::common::{self, TIME, audit_key, entry_line, exported, head, lines, note, origin};
use conclave_audit::export::{Header, Line, LineError, MAX_LINE};
use conclave_audit::{
    ChainFields, Checkpoint, Expectation, Finding, NoteError, Report, Verifier, VerifierKey,
    commitment, decode_entry, encode_entry,
};
use conclave_crypto::{Key, SigningKey};
use conclave_proto::audit::Entry;
use conclave_proto::v1::{ExportHeader, ExportedEntry};

fn verify(bytes: &[u8], expected: &[Expectation]) -> Result<Report, Finding> {
    let mut verifier = Verifier::new(Some(audit_key()), expected.to_vec());
    verifier.push(bytes)?;
    verifier.finish()
}

fn finding(lines: &[Vec<u8>]) -> Finding {
    verify(&lines.concat(), &[]).expect_err("something is wrong with these lines")
}

fn expect(size: u64) -> Expectation {
    Expectation { size, hash: head(size).root() }
}

#[test]
fn golden_lines() {
    let text = String::from_utf8(lines(4).concat()).unwrap();
    assert_eq!(text, include_str!("../golden/export.jsonl"));
}

#[test]
fn a_good_export_is_proven() {
    for count in 0..9 {
        let report = verify(&lines(count).concat(), &[]).unwrap();
        assert_eq!(report.checkpoint, Checkpoint::of(origin(), &head(count), TIME + 60_000));
        assert_eq!(report.first_ms, (count > 0).then_some(TIME));
        assert_eq!(report.signed_by, audit_key());
    }
    let report = verify(&lines(4).concat(), &[]).unwrap();
    assert_eq!(format!("{report}\n"), include_str!("../golden/report.txt"));
}

/// The result does not depend on the chunk size.
#[test]
fn pieces_do_not_matter() {
    let bytes = lines(4).concat();
    let whole = verify(&bytes, &[]).unwrap();
    for size in [1, 7, 1000] {
        let mut verifier = Verifier::new(Some(audit_key()), vec![]);
        bytes.chunks(size).for_each(|piece| verifier.push(piece).unwrap());
        assert_eq!(verifier.finish().unwrap(), whole);
    }
}

#[test]
fn a_stream_is_verified_like_a_file() {
    let sent = ExportHeader {
        origin: origin().to_string(),
        domain_id: common::DOMAIN.to_vec(),
        audit_verifier_key: audit_key().to_string(),
        ..ExportHeader::default()
    };
    let header = Header::try_from(&sent).unwrap();
    assert_eq!(header, common::header());
    let other = ExportHeader { origin: "conclave/prod/other".into(), ..sent.clone() };
    assert_eq!(Header::try_from(&other), Err(LineError::Origin));
    let short = ExportHeader { domain_id: vec![1; 15], ..sent };
    assert_eq!(Header::try_from(&short), Err(LineError::Domain));

    let mut verifier = Verifier::new(Some(audit_key()), vec![expect(2)]);
    verifier.push_header(&header).unwrap();
    exported(4).iter().for_each(|sent| verifier.push_entry(sent).unwrap());
    verifier.push_checkpoint(&note(4)).unwrap();
    assert_eq!(verifier.finish().unwrap().checkpoint.size, 4);

    let mut verifier = Verifier::new(Some(audit_key()), vec![]);
    verifier.push_header(&common::header()).unwrap();
    let mut entries = exported(2);
    entries[1].salt[0] ^= 1;
    verifier.push_entry(&entries[0]).unwrap();
    // A stream carries no commitments, so the altered salt shows up as a wrong chain hash.
    assert_eq!(verifier.push_entry(&entries[1]), Err(Finding::Chain { index: 1 }));
    assert_eq!(verifier.push_checkpoint(&note(2)), Err(Finding::Chain { index: 1 }));
    assert_eq!(verifier.finish(), Err(Finding::Chain { index: 1 }));
}

/// The main guarantee of the crate: changing, removing or inserting any byte is detected.
#[test]
fn every_changed_byte_is_found() {
    let good = lines(4).concat();
    let caught = |bytes: &[u8], at: usize, what: &str| {
        assert!(
            verify(bytes, &[]).is_err(),
            "byte {at} ({:?}) {what}",
            good.get(at).map(|b| *b as char)
        );
    };
    for at in 0..good.len() {
        for bits in [1, 2, 0x20, 0x80] {
            let mut bytes = good.clone();
            bytes[at] ^= bits;
            caught(&bytes, at, "flipped");
        }
        let mut bytes = good.clone();
        bytes.remove(at);
        caught(&bytes, at, "removed");
    }
    for at in 0..=good.len() {
        for byte in [good[at.min(good.len() - 1)], b'0', b' ', b'\n', b'\r', 0x80] {
            let mut bytes = good.clone();
            bytes.insert(at, byte);
            caught(&bytes, at, "inserted before");
        }
    }
}

/// Truncation at any byte is detected, and the finding names the first missing entry.
#[test]
fn every_cut_is_found() {
    let lines = lines(4);
    let good = lines.concat();
    (0..good.len()).for_each(|end| assert!(verify(&good[..end], &[]).is_err(), "cut at {end}"));
    assert_eq!(finding(&lines[..3]), Finding::NoCheckpoint { size: 2 });
    assert_eq!(finding(&[]), Finding::NoHeader);
}

#[test]
fn dropped_and_swapped_entries_are_named() {
    for index in 0..4_u64 {
        let line = 1 + index as usize;
        let mut dropped = lines(4);
        dropped.remove(line);
        let found = finding(&dropped);
        assert_eq!(found.index(), Some(index), "{found}");
        let mut twice = lines(4);
        twice.insert(line, twice[line].clone());
        assert_eq!(finding(&twice), Finding::Sequence { index: index + 1, found: index });
    }
    for index in 0..3 {
        let mut swapped = lines(4);
        swapped.swap(1 + index, 2 + index);
        let index = index as u64;
        assert_eq!(finding(&swapped), Finding::Sequence { index, found: index + 1 });
    }
}

/// A careful forger keeps the line canonical. The finding still names the altered entry.
#[test]
fn altered_entries_are_named() {
    let changes: [fn(&mut Line); 13] = [
        |line| entry_of(line).data.time_ms += 1,
        |line| entry_of(line).data.session += 1,
        |line| entry_of(line).data.sequence += 1,
        |line| entry_of(line).data.log_index += 50,
        |line| entry_of(line).data.position += 2,
        |line| entry_of(line).data.key += 1,
        |line| entry_of(line).data.commitment[0] ^= 1,
        |line| entry_of(line).data.ciphertext_sha256[0] ^= 1,
        |line| entry_of(line).hash[0] ^= 1,
        |line| entry_of(line).salt[0] ^= 1,
        |line| entry_of(line).entry.principal.push('x'),
        |line| entry_of(line).entry.time_ms += 1,
        |line| entry_of(line).entry.decided_by.push("more".into()),
    ];
    for index in 0..4 {
        for (number, change) in changes.iter().enumerate() {
            let mut altered = lines(4);
            let mut line = Line::parse(&altered[1 + index]).unwrap();
            change(&mut line);
            altered[1 + index] = line.encode();
            let found = finding(&altered);
            assert_eq!(found.index(), Some(index as u64), "change {number}: {found}");
        }
    }
}

fn entry_of(line: &mut Line) -> &mut conclave_audit::export::DecryptedEntry {
    match line {
        Line::Entry(sent) => sent,
        _ => panic!("not an entry"),
    }
}

/// A forger alters entry 1 and recomputes all later hashes. The signed checkpoint reveals the
/// forgery.
#[test]
fn a_rehashed_log_is_found() {
    let (entries, head) = rehashed(|sent| sent.salt[0] ^= 1);
    let mut forged = lines(4);
    (0..4).for_each(|i| forged[1 + i] = entry_line(&entries[i]));
    assert_eq!(finding(&forged), Finding::CheckpointRoot { size: 4 });
    // The forger also signs a new checkpoint.
    let key = SigningKey::from_seed(&Key::from_slice(&[8; 32]).unwrap());
    let checkpoint = Checkpoint::of(origin(), &head, TIME);
    forged[5] = Line::Checkpoint(checkpoint.sign(&key)).encode();
    assert_eq!(finding(&forged), Finding::CheckpointSignature { reason: NoteError::OtherKey });
    // The forger also replaces the key in the header, which the verifier does not trust.
    let named = VerifierKey::new(origin().as_str(), key.verifying_key()).unwrap();
    let header = Header::whole(named.clone(), common::DOMAIN);
    forged[0] = Line::Header(header).encode();
    assert_eq!(finding(&forged), Finding::OtherKey { given: audit_key(), named });
    let mut verifier = Verifier::new(None, vec![]);
    assert_eq!(verifier.push(&forged.concat()), Err(Finding::NoKey));
    // Even with the real signing key, the forgery contradicts an expectation.
    forged[0] = lines(4)[0].clone();
    forged[5] = Line::Checkpoint(checkpoint.sign(&common::signing_key())).encode();
    assert!(verify(&forged.concat(), &[expect(1)]).is_ok());
    let found = verify(&forged.concat(), &[expect(2)]).unwrap_err();
    assert!(matches!(found, Finding::Expected { expected, .. } if expected.size == 2));
}

fn rehashed(change: fn(&mut ExportedEntry)) -> (Vec<ExportedEntry>, conclave_audit::Head) {
    let mut entries = exported(4);
    change(&mut entries[1]);
    let mut head = conclave_audit::Head::genesis(&common::DOMAIN);
    for sent in &mut entries {
        let salt = sent.salt.as_slice().try_into().expect("32 bytes");
        sent.hash = head
            .append(&ChainFields {
                time_ms: sent.time_ms,
                session: sent.session,
                sequence: sent.sequence,
                log_index: sent.log_index,
                position: sent.position,
                key: sent.key,
                commitment: commitment(&salt, &sent.entry),
                ciphertext_sha256: sent.ciphertext_sha256.as_slice().try_into().expect("32 bytes"),
            })
            .to_vec();
    }
    (entries, head)
}

/// Times and revisions must be in order even if all hashes are correct.
#[test]
fn times_and_revisions_do_not_go_back() {
    let refuse = |change: fn(&mut ExportedEntry)| {
        let (entries, _) = rehashed(change);
        let mut forged = lines(4);
        (0..4).for_each(|i| forged[1 + i] = entry_line(&entries[i]));
        finding(&forged)
    };
    assert_eq!(refuse(|sent| sent.time_ms -= 1), Finding::Time { index: 1 });
    assert_eq!(refuse(|sent| sent.position = 0), Finding::Revision { index: 1 });
    assert_eq!(refuse(|sent| sent.log_index -= 1), Finding::Revision { index: 1 });
}

#[test]
fn an_older_export_is_only_found_by_what_is_expected() {
    let older = lines(3).concat();
    let report = verify(&older, &[]).unwrap();
    assert!(report.to_string().contains("The first 3 entries are verified"));
    assert_eq!(verify(&older, &[expect(4)]), Err(Finding::Truncated { expected: 4, size: 3 }));
    // The last entry is removed, but the newest checkpoint stays.
    let mut cut = lines(4);
    cut.remove(4);
    let found = Finding::CheckpointSize { signed: 4, size: 3 };
    assert_eq!(finding(&cut), found);
    let truncated = verify(&cut.concat(), &[expect(4)]).unwrap_err();
    assert_eq!(truncated, Finding::Truncated { expected: 4, size: 3 });
    assert_eq!(verify(&cut[..4].concat(), &[expect(4)]).unwrap_err(), truncated);
}

#[test]
fn expectations_are_roots_or_heads_at_any_size() {
    let good = lines(4).concat();
    let chain = |size| Expectation { size, hash: head(size).hash };
    let all: Vec<_> = (0..=4).flat_map(|size| [expect(size), chain(size)]).collect();
    assert_eq!(verify(&good, &all).unwrap().expectations_met, 10);
    for size in 0..=4 {
        let wrong = Expectation { size, hash: head(size + 1).root() };
        let found = verify(&good, &[wrong]).unwrap_err();
        assert_eq!(found, Finding::Expected { expected: wrong, root: head(size).root() });
    }
    let text = expect(4).to_string();
    assert_eq!(text.parse(), Ok(expect(4)));
    for bad in [
        "",
        "4",
        "4:",
        "4:00",
        &text.to_uppercase(),
        &text.replace("4:", "04:"),
        &text.replace("4:", "+4:"),
    ] {
        assert!(bad.parse::<Expectation>().is_err(), "{bad}");
    }
}

#[test]
fn a_met_expectation_hides_no_later_one() {
    for size in [1, 3] {
        let wrong = Expectation { size, hash: [0xff; 32] };
        let found = verify(&lines(4).concat(), &[expect(1), wrong]);
        assert_eq!(found, Err(Finding::Expected { expected: wrong, root: head(size).root() }));
    }
}

#[test]
fn a_malformed_entry_is_named_with_its_line() {
    let mut damaged = lines(4);
    damaged[3] = b"damaged\n".to_vec();
    let found = finding(&damaged);
    assert!(matches!(found, Finding::Line { line: 4, index: 2, .. }), "{found:?}");
}

#[test]
fn a_key_must_be_given() {
    let mut verifier = Verifier::new(None, vec![]);
    let found = verifier.push(&lines(1).concat()).unwrap_err();
    assert_eq!(found, Finding::NoKey);
    assert!(found.to_string().contains("CONCLAVE_AUDIT_KEY"));
}

#[test]
fn nothing_may_follow_or_be_joined() {
    let good = lines(2);
    for more in [&b"\n"[..], b" ", &good[3], &good[0], &good.concat()] {
        assert_eq!(verify(&[&good.concat(), more].concat(), &[]), Err(Finding::Trailing));
    }
    let joined = [&good[..3], &good[..]].concat();
    assert_eq!(finding(&joined), Finding::SecondHeader { index: 2 });
}

#[test]
fn an_endless_line_is_refused_before_it_fills_memory() {
    let mut verifier = Verifier::new(Some(audit_key()), vec![]);
    let refused = (0..1000).find_map(|_| verifier.push(&[b'x'; 4096]).err());
    assert_eq!(refused, Some(Finding::Header { reason: LineError::TooLong }));
}

#[test]
fn a_line_may_reach_the_limit_but_not_exceed_it() {
    let mut verifier = Verifier::new(Some(audit_key()), vec![]);
    assert_eq!(verifier.push(&vec![b'x'; MAX_LINE]), Ok(()));
    assert_eq!(verifier.push(b"x"), Err(Finding::Header { reason: LineError::TooLong }));
}

/// The longest possible line is the largest entry with every byte escaped.
#[test]
fn the_largest_entry_fits_a_line() {
    let mut entry = common::entry(0);
    entry.parameters =
        vec![common::pair("a", &"\u{1}".repeat(conclave_audit::entry::MAX_ENTRY - 100))];
    let sent = ExportedEntry { entry: encode_entry(&entry), ..exported(1).remove(0) };
    assert!(decode_entry(&sent.entry).is_ok());
    assert!(entry_line(&sent).len() < MAX_LINE);
}

proptest::proptest! {
    /// Any string in an entry survives a round trip through JSON, with a canonical encoding.
    #[test]
    fn any_text_is_spelled_one_way(texts in proptest::array::uniform4(".*"), outcome in 1..4) {
        let [principal, reason, name, value] = texts;
        let parameters = vec![common::pair(&name, &value)];
        let entry = Entry { principal, reason, parameters, outcome, ..common::entry(1) };
        let sent = ExportedEntry { entry: encode_entry(&entry), ..exported(1).remove(0) };
        let line = entry_line(&sent);
        proptest::prop_assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
        let mut parsed = Line::parse(&line).unwrap();
        proptest::prop_assert_eq!(&parsed.encode(), &line);
        proptest::prop_assert!(self::entry_of(&mut parsed).entry == entry);
    }

    /// Arbitrary bytes cause a finding, never a panic.
    #[test]
    fn arbitrary_bytes_cause_a_finding(bytes: Vec<u8>, line in 0..6_usize, at: usize) {
        let mut lines = lines(4);
        let at = at % lines[line].len();
        lines[line].splice(at..at, bytes.iter().copied());
        proptest::prop_assert_eq!(verify(&lines.concat(), &[]).is_ok(), bytes.is_empty());
        proptest::prop_assert!(verify(&bytes, &[]).is_err());
    }
}
