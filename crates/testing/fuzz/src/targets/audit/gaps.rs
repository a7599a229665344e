//! The positions in the files of gaps and of boundaries.

use crate::Target;

pub(crate) const AUDIT_GAPS: Target = Target {
    name: "audit_gaps",
    run: conclave_replica::fuzzing::audit_gaps,
    valid: valid_inputs,
    smoke_cases: 4_000,
};

fn valid_inputs() -> Vec<Vec<u8>> {
    // A size that is a power of two has a single hash in its frontier.
    let position = |segment, size| {
        [&[0x0a, 72, 0x08, segment, 0x10, size, 0x1a, 32][..], &[1; 32], &[0x22, 32], &[2; 32]]
            .concat()
    };
    vec![[position(2, 4), position(3, 8), position(5, 16), position(7, 64)].concat()]
}
