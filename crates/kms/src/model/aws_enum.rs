//! Parsing and naming of the enumerated values in the AWS KMS API.

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::truncated;
use crate::model::refusal::invalid::Invalid;

/// An enum whose values are strings in the AWS KMS API.
pub trait AwsEnum: Copy + 'static {
    /// All values. A value missing from the list does not parse.
    const ALL: &[Self];

    /// The name in the AWS KMS API.
    fn name(self) -> &'static str;

    /// Parses the value of a request's field.
    ///
    /// # Errors
    /// [`Invalid::UnknownEnumValue`], with a list of the valid names.
    fn parse(field: &'static str, text: &str) -> Result<Self, Refusal> {
        if let Some(value) = Self::ALL.iter().find(|value| value.name() == text) {
            return Ok(*value);
        }
        let names: Vec<_> = Self::ALL.iter().map(|value| value.name()).collect();
        Err(Invalid::UnknownEnumValue { field, value: truncated(text), all: names.join(", ") }
            .into())
    }
}
