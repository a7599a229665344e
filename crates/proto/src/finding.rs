//! The names of findings.

use crate::v1::FindingKind;

impl FindingKind {
    /// All kinds that this version knows. Their numbers may have gaps, but fit in a byte.
    pub fn all() -> impl Iterator<Item = Self> {
        (1..=u8::MAX.into()).filter_map(|number: i32| Self::try_from(number).ok())
    }

    /// The name in metrics and in the report of `conclave doctor`, such as `task-failed`.
    pub fn code(self) -> String {
        self.as_str_name().trim_start_matches("FINDING_KIND_").to_lowercase().replace('_', "-")
    }
}
