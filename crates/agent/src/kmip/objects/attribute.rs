//! One instance of an attribute, on the wire and in a stored key.

use conclave_proto::record::StoredKeyAttribute;

use super::rules::{self, Rule};
use crate::kmip::wire::{Fields, Item, Reason, Result, Tag, Value};

/// The Name Type of a stored key's name.
const UNINTERPRETED_TEXT: u32 = 1;
/// How far a client's clock may be ahead, when it sends its present time as a date.
const CLOCK_SKEW_SECS_MAX: i64 = 300;

/// An attribute whose value has the type that the standard gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kmip) struct Attribute {
    pub(in crate::kmip) name: String,
    /// Tells apart the instances of one name.
    pub(in crate::kmip) index: u32,
    pub(in crate::kmip) value: Value,
}

impl Attribute {
    pub(in crate::kmip) fn new(name: &str, value: impl Into<Value>) -> Self {
        Self { name: name.to_owned(), index: 0, value: value.into() }
    }

    pub(in crate::kmip) fn for_name(name: &str) -> Self {
        let text = Item::new(Tag::NAME_VALUE, name);
        Self::new(rules::NAME, vec![text, Item::new(Tag::NAME_TYPE, UNINTERPRETED_TEXT)])
    }

    pub(in crate::kmip) fn parse(fields: Fields<'_>) -> Result<Self> {
        let attribute = Self {
            name: fields.required::<&str>(Tag::ATTRIBUTE_NAME)?.to_owned(),
            index: Self::parse_index(fields)?,
            value: fields.required::<&Value>(Tag::ATTRIBUTE_VALUE)?.clone(),
        };
        if !attribute.has_standard_type() {
            let message = format!("the attribute '{}' has a wrong type", attribute.name);
            return Err(Reason::InvalidField.because(message));
        }
        Ok(attribute)
    }

    /// The attributes among `fields`.
    pub(in crate::kmip) fn parse_all(fields: Fields<'_>) -> Result<Vec<Self>> {
        fields.repeated::<Fields<'_>>(Tag::ATTRIBUTE)?.into_iter().map(Self::parse).collect()
    }

    /// The attributes in the Template-Attribute of `payload`, if it has one.
    pub(in crate::kmip) fn parse_template(payload: Fields<'_>) -> Result<Vec<Self>> {
        let template: Option<Fields<'_>> = payload.optional(Tag::TEMPLATE_ATTRIBUTE)?;
        let template = template.unwrap_or_default();
        if template.has(Tag::NAME) {
            return Err(Reason::FeatureNotSupported
                .because("the agent has no templates; send the attributes themselves"));
        }
        Self::parse_all(template)
    }

    /// An absent index is 0.
    pub(in crate::kmip) fn parse_index(fields: Fields<'_>) -> Result<u32> {
        let index = fields.optional::<i32>(Tag::ATTRIBUTE_INDEX)?.unwrap_or(0);
        u32::try_from(index).map_err(|_| Reason::InvalidField.because("an index is negative"))
    }

    /// Other programs may store any bytes, which then appear as a byte string. `None` if a client
    /// would fail on the type.
    pub(super) fn from_stored(stored: &StoredKeyAttribute) -> Option<Self> {
        let decoded = Item::decode(&stored.value).map(|item| item.value);
        let value = decoded.unwrap_or_else(|_| stored.value.as_slice().into());
        Some(Self { name: stored.name.clone(), index: stored.index, value })
            .filter(Self::has_standard_type)
    }

    /// The value is stored in canonical TTLV, so the nodes can compare it without a parser.
    pub(in crate::kmip) fn to_stored(&self) -> StoredKeyAttribute {
        let value = Item::new(Tag::ATTRIBUTE_VALUE, self.value.clone()).encode().to_vec();
        StoredKeyAttribute { name: self.name.clone(), index: self.index, value }
    }

    pub(in crate::kmip) fn to_item(&self) -> Item {
        let mut fields = vec![Item::new(Tag::ATTRIBUTE_NAME, self.name.as_str())];
        if self.index != 0 {
            fields.push(Item::new(Tag::ATTRIBUTE_INDEX, self.index.cast_signed()));
        }
        fields.push(Item::new(Tag::ATTRIBUTE_VALUE, self.value.clone()));
        Item::new(Tag::ATTRIBUTE, fields)
    }

    pub(in crate::kmip) fn rule(&self) -> Rule {
        Rule::of(&self.name)
    }

    /// The text in the attribute Name.
    pub(in crate::kmip) fn name_value(&self) -> Result<&str> {
        self.fields().required(Tag::NAME_VALUE)
    }

    /// The content of a structure. Other values have no fields.
    pub(in crate::kmip) fn fields(&self) -> Fields<'_> {
        match &self.value {
            Value::Structure(items) => Fields(items),
            _ => Fields::default(),
        }
    }

    /// Refuses an attribute that would promise what nobody enforces. `now` is in Unix seconds.
    pub(in crate::kmip) fn check_supported(&self, now: i64) -> Result<()> {
        let problem = match (self.name.as_str(), &self.value) {
            (rules::NAME, _) if self.name_value()?.is_empty() => {
                return Err(Reason::InvalidField.because("a name must not be empty"));
            }
            (rules::NAME, _)
                if self.fields().required::<u32>(Tag::NAME_TYPE)? != UNINTERPRETED_TEXT =>
            {
                "a name must be an uninterpreted text string"
            }
            (rules::ACTIVATION_DATE | rules::DEACTIVATION_DATE, Value::DateTime(date))
                if *date > now + CLOCK_SKEW_SECS_MAX =>
            {
                "no state changes on a future date; call Activate or Revoke at that time"
            }
            (rules::USAGE_LIMITS, _) => "the agent does not count the uses of a key",
            (rules::SENSITIVE, Value::Boolean(true))
            | (rules::EXTRACTABLE, Value::Boolean(false)) => {
                "every stored key can be read; use a KMS key for material that must not leave"
            }
            _ => return Ok(()),
        };
        Err(Reason::FeatureNotSupported.because(format!("'{}': {problem}", self.name)))
    }

    fn has_standard_type(&self) -> bool {
        self.rule().type_code.is_none_or(|code| code == self.value.type_code())
    }
}
