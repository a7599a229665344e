//! The names of findings.

use crate::v1::FindingKind;

impl FindingKind {
    /// All kinds that this version knows. The numbers have no gaps.
    pub fn all() -> impl Iterator<Item = Self> {
        (1..).map_while(|number| Self::try_from(number).ok())
    }

    /// The name in metrics and in the report of `conclave doctor`, such as `task-failed`.
    pub fn code(self) -> String {
        self.as_str_name().trim_start_matches("FINDING_KIND_").to_lowercase().replace('_', "-")
    }
}
