//! The fields of version 2 of an entry: roles, access checks, the approval and temporary roles.

use crate::common::{self, pair};
use conclave_audit::entry::{MAX_ITEMS, MAX_TEXT, VALUES_OMITTED};
use conclave_audit::export::{DecryptedEntry, Line};
use conclave_audit::{EntryError, decode_entry, encode_entry, new_entry};
use conclave_proto::audit::{
    AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome,
};
use conclave_proto::v1::ExportedEntry;

fn entry() -> Entry {
    let signature =
        ApprovalSignature { approver: "g".into(), certificate: vec![0xbb], signature: vec![0xcc] };
    Entry {
        outcome: Outcome::Success.into(),
        roles: vec!["a".into()],
        checks: vec![AccessCheck {
            action: "b".into(),
            resource: "c".into(),
            values: vec![ConditionValue { key: "d".into(), values: vec!["e".into()] }],
            allowed: true,
            explanation: "f".into(),
        }],
        approval: Some(Approval { statement: vec![0xaa], signatures: vec![signature] }),
        temporary_roles: vec![pair("j", "k"), pair("h", "i")],
        ..Entry::default()
    }
}

/// The bytes are written out by hand from audit.proto.
#[test]
fn golden_bytes_and_line() {
    let entry = new_entry(entry()).unwrap();
    let golden = concat!(
        "6801",
        "8a010161",
        "9201130a01621201631a060a016412016520012a0166",
        "9a010e0a01aa12090a01671201bb1a01cc",
        "a201060a0168120169",
        "a201060a016a12016b",
    );
    assert_eq!(hex::encode(encode_entry(&entry)), golden);

    let sent = ExportedEntry { entry: encode_entry(&entry), ..common::exported(1).remove(0) };
    let line = String::from_utf8(common::entry_line(&sent)).unwrap();
    let golden = concat!(
        r#""decided_by":[],"roles":["a"],"checks":[{"action":"b","resource":"c","#,
        r#""values":[{"key":"d","values":["e"]}],"allowed":true,"explanation":"f"}],"#,
        r#""approval":{"statement":"aa","signatures":[{"approver":"g","certificate":"bb","#,
        r#""signature":"cc"}]},"temporary_roles":[{"name":"h","value":"i"},"#,
        r#"{"name":"j","value":"k"}]},"salt":"#,
    );
    assert!(line.contains(golden), "{line}");
    let Ok(Line::Entry(parsed)) = Line::parse(line.as_bytes()) else { panic!("{line}") };
    assert!(*parsed == DecryptedEntry::try_from(&sent).unwrap());
    for (canonical, other) in [(r#""aa""#, r#""AA""#), (r#"["a"]"#, "[]")] {
        assert!(Line::parse(line.replace(canonical, other).as_bytes()).is_err(), "{other}");
    }
}

#[test]
fn a_writer_truncates_the_long_strings_that_a_reader_refuses() {
    let texts: [fn(&mut Entry) -> &mut String; 8] = [
        |e| &mut e.roles[0],
        |e| &mut e.checks[0].action,
        |e| &mut e.checks[0].resource,
        |e| &mut e.checks[0].explanation,
        |e| &mut e.checks[0].values[0].key,
        |e| &mut e.approval.as_mut().unwrap().signatures[0].approver,
        |e| &mut e.temporary_roles[1].name,
        |e| &mut e.temporary_roles[1].value,
    ];
    for text in texts {
        let mut long = new_entry(entry()).unwrap();
        *text(&mut long) = "x".repeat(MAX_TEXT + 1);
        assert!(matches!(decode_entry(&encode_entry(&long)), Err(EntryError::TooLong { .. })));
        assert!(text(&mut new_entry(long).unwrap()).ends_with("x… (2049 bytes)"));
    }
}

#[test]
fn condition_values_are_exact_or_omitted() {
    let stored = |keys: usize, bytes: usize| {
        let mut entry = entry();
        let value = ConditionValue { key: "k".into(), values: vec!["x".repeat(bytes)] };
        entry.checks[0].values = vec![value; keys];
        new_entry(entry).unwrap().checks.remove(0).values
    };
    assert_eq!(stored(1, 4 * MAX_TEXT)[0].values[0].len(), 4 * MAX_TEXT);
    let omitted = [ConditionValue { key: VALUES_OMITTED.into(), values: vec![] }];
    assert_eq!(stored(1, 64 * 1024), omitted);
    assert_eq!(stored(MAX_ITEMS + 1, 1), omitted);
}
