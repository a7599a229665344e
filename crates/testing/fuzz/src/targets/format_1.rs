//! The targets for the disks and the exports of commit b0f2417.

use conclave_audit::export::LineParser;

use crate::Target;

pub(super) const FORMAT_1_DISK: Target = Target {
    name: "format_1_disk",
    run: conclave_migrate::fuzzing::parse,
    valid: conclave_migrate::fuzzing::seeds,
    smoke_cases: 2_000,
};

pub(super) const FORMAT_1_EXPORT: Target = Target {
    name: "format_1_export",
    run: export,
    valid: || vec![GOLDEN.into()],
    smoke_cases: 1_000,
};

const GOLDEN: &[u8] = include_bytes!("../../../../audit/tests/golden/export-format-1.jsonl");

fn export(input: &[u8]) -> bool {
    let mut parser = LineParser::default();
    let mut lines = input.split_inclusive(|byte| *byte == b'\n');
    !input.is_empty()
        && lines.all(|bytes| {
            let Ok(line) = parser.parse(bytes) else { return false };
            let written = line.encode();
            let again = LineParser::default().parse(&written);
            assert!(again.is_ok_and(|it| it.encode() == written), "a line has no form in format 2");
            true
        })
}
