//! Parses a frame, without its length, into its id and a checked message.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use conclave_crypto::Secret;
use conclave_crypto::rsa::Scheme;
use conclave_hsm::TokenSelector;
use conclave_input::terminal::is_control;
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, ObjectFacts, ObjectLabel, SignMechanism, StoreName,
    StoreObject,
};

use super::{LABELS_MAX, Malformed, Opening, Reply, Request, WEAKNESSES, kind, selector};

/// Keeps errors and the status small, whatever a module reports.
const TEXT_CHARS_MAX: usize = 500;
/// The public key of RSA-4096 has 550 bytes.
const PUBLIC_KEY_BYTES_MAX: usize = 1024;

pub(crate) fn decode_request(frame: &[u8]) -> Result<(u64, Request), Malformed> {
    let (id, kind, mut fields) = split_head(frame)?;
    let request = match kind {
        kind::OPEN => Request::Open(Box::new(Opening {
            store: StoreName::parse(fields.utf8()?).map_err(|_| Malformed)?,
            module: OsStr::from_bytes(fields.bytes()?).into(),
            token: decode_selector(fields.bytes()?)?,
            workers: Some(fields.byte()?).filter(|count| *count > 0).ok_or(Malformed)?,
            pin: Secret::copy_from(fields.bytes()?),
        })),
        kind::EXAMINE => Request::Examine(fields.label()?),
        kind::LIST => Request::List,
        _ => {
            let object = StoreObject { label: fields.label()?, fingerprint: fields.array()? };
            Request::Use(DeviceCall { object, input: decode_input(kind, &mut fields)? })
        }
    };
    fields.end((id, request))
}

pub(crate) fn decode_reply(frame: &[u8]) -> Result<(u64, Reply), Malformed> {
    let (id, kind, mut fields) = split_head(frame)?;
    let reply = match kind {
        kind::OPENED => Reply::Opened { device: fields.text()?, serial: fields.text()? },
        kind::PIN_REFUSED => Reply::PinRefused,
        kind::ANSWER => Reply::Answer(Secret::copy_from(fields.bytes()?)),
        kind::FACTS => Reply::Facts(decode_facts(&mut fields)?),
        kind::LABELS => {
            let mut labels = Vec::new();
            while !fields.0.is_empty() && labels.len() < LABELS_MAX {
                labels.push(fields.label()?);
            }
            Reply::Labels(labels)
        }
        kind::MISSING => Reply::Error(DeviceError::Missing),
        kind::DIFFERS => Reply::Error(DeviceError::Differs),
        kind::UNUSABLE => Reply::Error(DeviceError::Unusable(fields.text()?)),
        kind::PIN => Reply::Error(DeviceError::Pin(fields.text()?)),
        kind::FAILED => Reply::Error(DeviceError::Failed(fields.text()?)),
        _ => return Err(Malformed),
    };
    fields.end((id, reply))
}

fn split_head(frame: &[u8]) -> Result<(u64, u8, Fields<'_>), Malformed> {
    let (id, rest) = frame.split_first_chunk().ok_or(Malformed)?;
    let (kind, rest) = rest.split_first().ok_or(Malformed)?;
    Ok((u64::from_be_bytes(*id), *kind, Fields(rest)))
}

fn decode_selector(field: &[u8]) -> Result<TokenSelector, Malformed> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| Malformed);
    match field.split_first().ok_or(Malformed)? {
        (&selector::LABEL, label) => text(label).map(TokenSelector::Label),
        (&selector::SERIAL, serial) => text(serial).map(TokenSelector::Serial),
        (&selector::SLOT, slot) => {
            Ok(TokenSelector::Slot(u64::from_be_bytes(slot.try_into().map_err(|_| Malformed)?)))
        }
        _ => Err(Malformed),
    }
}

fn decode_input(kind: u8, fields: &mut Fields<'_>) -> Result<DeviceInput, Malformed> {
    if kind == kind::MAC {
        return fields.array().map(DeviceInput::Mac);
    }
    let input = fields.bytes()?.to_vec();
    let mechanism = match kind {
        kind::RSA => {
            SignMechanism::Rsa(*Scheme::ALL.get(usize::from(fields.byte()?)).ok_or(Malformed)?)
        }
        kind::ECDSA => SignMechanism::Ecdsa,
        kind::ED25519 => SignMechanism::Ed25519,
        _ => return Err(Malformed),
    };
    Ok(DeviceInput::Sign(mechanism, input))
}

fn decode_facts(fields: &mut Fields<'_>) -> Result<ObjectFacts, Malformed> {
    let fingerprint = fields.array()?;
    let public_key = fields.bytes()?;
    let bits = fields.byte()?;
    if public_key.len() > PUBLIC_KEY_BYTES_MAX || bits >> WEAKNESSES.len() != 0 {
        return Err(Malformed);
    }
    let named = WEAKNESSES.iter().enumerate().filter(|(bit, _)| bits >> bit & 1 == 1);
    Ok(ObjectFacts {
        fingerprint,
        public_key: (!public_key.is_empty()).then(|| public_key.to_vec()),
        weaknesses: named.map(|(_, name)| (*name).to_owned()).collect(),
    })
}

struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let (len, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        let len = u32::from_be_bytes(*len) as usize;
        let (field, rest) = rest.split_at_checked(len).ok_or(Malformed)?;
        self.0 = rest;
        Ok(field)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.bytes()?.try_into().map_err(|_| Malformed)
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        self.array().map(|[byte]| byte)
    }

    fn utf8(&mut self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.bytes()?).map_err(|_| Malformed)
    }

    fn label(&mut self) -> Result<ObjectLabel, Malformed> {
        ObjectLabel::parse(self.utf8()?).map_err(|_| Malformed)
    }

    /// A text that is safe to show.
    fn text(&mut self) -> Result<String, Malformed> {
        let shown = |it: char| if it.is_control() || is_control(it) { '?' } else { it };
        Ok(self.utf8()?.chars().take(TEXT_CHARS_MAX).map(shown).collect())
    }

    fn end<T>(self, message: T) -> Result<T, Malformed> {
        if self.0.is_empty() { Ok(message) } else { Err(Malformed) }
    }
}
