//! The shapes of an event.

use std::str::FromStr;

/// The spelling of an event. Both shapes have the same `eventID` and the same place in the chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Shape {
    /// CloudTrail's outer members, with the entry's parameters as strings.
    #[default]
    Conclave,
    /// The members, names and types that CloudTrail has for AWS KMS.
    CloudTrail,
}

impl Shape {
    /// The name in the configuration and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Conclave => "conclave",
            Self::CloudTrail => "cloudtrail",
        }
    }
}

impl FromStr for Shape {
    /// The valid names, as the end of a message.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut shapes = [Self::Conclave, Self::CloudTrail].into_iter();
        let found = shapes.find(|shape| shape.name().eq_ignore_ascii_case(text));
        found.ok_or("takes conclave or cloudtrail")
    }
}
