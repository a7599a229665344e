//! An object of the other server, without its value.

use conclave_proto::record::StoredKeyState;

use super::error::ImportError;
use crate::kmip::objects::Attribute;
use crate::kmip::objects::rules::{self, Access};
use crate::kmip::wire::codes::{object_type, state};
use crate::kmip::wire::{Fields, Tag, Value};

pub(super) struct SourceObject {
    pub(super) id: String,
    /// `None` if the object is destroyed.
    pub(super) state: Option<StoredKeyState>,
    /// Unix seconds.
    pub(super) created: i64,
    pub(super) name: Option<String>,
    /// The other attributes that a client could register.
    pub(super) attributes: Vec<Attribute>,
    /// A sentence for each attribute that stays behind, apart from the server's own.
    pub(super) notes: Vec<String>,
}

impl SourceObject {
    /// `payload` is from the response to GetAttributes, and `now` is in Unix seconds.
    pub(super) fn parse(id: &str, payload: Fields<'_>, now: i64) -> Result<Self, ImportError> {
        // An opaque object has no state in the standard.
        let state = Some(StoredKeyState::PreActive);
        let mut object = Self {
            id: id.to_owned(),
            state,
            created: 0,
            name: None,
            attributes: Vec::new(),
            notes: Vec::new(),
        };
        for fields in payload.repeated::<Fields<'_>>(Tag::ATTRIBUTE)? {
            let attribute = Attribute::parse(fields)?;
            match attribute.check_supported(now) {
                Ok(()) => object.add(attribute)?,
                Err(failure) => object.notes.push(format!("left out {}", failure.message)),
            }
        }
        Ok(object)
    }

    fn add(&mut self, attribute: Attribute) -> Result<(), ImportError> {
        match (attribute.name.as_str(), &attribute.value) {
            (rules::STATE, Value::Enumeration(code)) => self.state = parse_state(*code)?,
            // Refused before Get, so that no private key leaves its server in vain.
            (rules::OBJECT_TYPE, Value::Enumeration(code)) if !object_type::ALL.contains(code) => {
                let reason =
                    "only symmetric keys, secret data and opaque objects can be stored keys";
                return Err(ImportError::Refused(reason.to_owned()));
            }
            (rules::INITIAL_DATE, Value::DateTime(date)) => self.created = *date,
            (rules::NAME, _) if self.name.is_none() => {
                self.name = Some(attribute.name_value()?.to_owned())
            }
            (rules::NAME, _) => {
                self.notes.push(format!("left out the further name {:?}", attribute.name_value()?))
            }
            _ => match attribute.rule().access {
                Access::Fixed | Access::Single | Access::Multiple => {
                    self.attributes.push(attribute)
                }
                Access::Derived | Access::Name | Access::Transition | Access::Revocation => {}
            },
        }
        Ok(())
    }
}

fn parse_state(code: u32) -> Result<Option<StoredKeyState>, ImportError> {
    Ok(Some(match code {
        state::PRE_ACTIVE => StoredKeyState::PreActive,
        state::ACTIVE => StoredKeyState::Active,
        state::DEACTIVATED => StoredKeyState::Deactivated,
        state::COMPROMISED => StoredKeyState::Compromised,
        state::DESTROYED | state::DESTROYED_COMPROMISED => return Ok(None),
        _ => return Err(ImportError::Refused(format!("the state {code:#X} is unknown"))),
    }))
}
