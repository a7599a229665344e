//! Appends frames to a buffer.

#![expect(clippy::disallowed_methods, reason = "sends PINs and answers between processes")]

use std::borrow::Borrow;
use std::os::unix::ffi::OsStrExt;

use conclave_crypto::rsa::Scheme;
use conclave_hsm::TokenSelector;
use conclave_kms::key_stores::{DeviceCall, DeviceError, DeviceInput, SignMechanism};

use super::{Opening, Reply, Request, WEAKNESSES, kind, selector};

pub(crate) fn encode_request(
    out: &mut Vec<u8>,
    id: u64,
    request: &Request<impl Borrow<DeviceCall>>,
) {
    match request {
        Request::Open(opening) => {
            let Opening { store, module, token, workers, pin } = &**opening;
            let token = match token {
                TokenSelector::Label(label) => [&[selector::LABEL], label.as_bytes()].concat(),
                TokenSelector::Serial(serial) => [&[selector::SERIAL], serial.as_bytes()].concat(),
                TokenSelector::Slot(slot) => [&[selector::SLOT][..], &slot.to_be_bytes()].concat(),
            };
            let module = module.as_os_str().as_bytes();
            let store = store.as_str().as_bytes();
            append(out, id, kind::OPEN, &[store, module, &token, &[*workers], pin.expose()]);
        }
        Request::Use(call) => encode_call(out, id, call.borrow()),
        Request::Examine(label) => append(out, id, kind::EXAMINE, &[label.as_str().as_bytes()]),
        Request::List => append(out, id, kind::LIST, &[]),
    }
}

pub(crate) fn encode_reply(out: &mut Vec<u8>, id: u64, reply: &Reply) {
    match reply {
        Reply::Opened { device, serial } => {
            append(out, id, kind::OPENED, &[device.as_bytes(), serial.as_bytes()]);
        }
        Reply::PinRefused => append(out, id, kind::PIN_REFUSED, &[]),
        Reply::Answer(answer) => append(out, id, kind::ANSWER, &[answer.expose()]),
        Reply::Facts(facts) => {
            let mut bits = 0;
            for (bit, name) in WEAKNESSES.iter().enumerate() {
                bits |= u8::from(facts.weaknesses.iter().any(|it| it == name)) << bit;
            }
            let public_key = facts.public_key.as_deref().unwrap_or_default();
            append(out, id, kind::FACTS, &[&facts.fingerprint, public_key, &[bits]]);
        }
        Reply::Labels(labels) => {
            let fields: Vec<_> = labels.iter().map(|label| label.as_str().as_bytes()).collect();
            append(out, id, kind::LABELS, &fields);
        }
        Reply::Error(error) => match error {
            DeviceError::Missing => append(out, id, kind::MISSING, &[]),
            DeviceError::Differs => append(out, id, kind::DIFFERS, &[]),
            DeviceError::Unusable(text) => append(out, id, kind::UNUSABLE, &[text.as_bytes()]),
            DeviceError::Pin(text) => append(out, id, kind::PIN, &[text.as_bytes()]),
            DeviceError::Failed(text) => append(out, id, kind::FAILED, &[text.as_bytes()]),
        },
    }
}

fn encode_call(out: &mut Vec<u8>, id: u64, call: &DeviceCall) {
    let label = call.object.label.as_str().as_bytes();
    let fingerprint = &call.object.fingerprint;
    match &call.input {
        DeviceInput::Mac(challenge) => append(out, id, kind::MAC, &[label, fingerprint, challenge]),
        DeviceInput::Sign(SignMechanism::Rsa(scheme), digest) => {
            let index = Scheme::ALL.iter().position(|it| it == scheme).expect("the list is whole");
            append(out, id, kind::RSA, &[label, fingerprint, digest, &[index as u8]]);
        }
        DeviceInput::Sign(SignMechanism::Ecdsa, digest) => {
            append(out, id, kind::ECDSA, &[label, fingerprint, digest]);
        }
        DeviceInput::Sign(SignMechanism::Ed25519, message) => {
            append(out, id, kind::ED25519, &[label, fingerprint, message]);
        }
    }
}

/// The receiver refuses a frame that is too long.
fn append(out: &mut Vec<u8>, id: u64, kind: u8, fields: &[&[u8]]) {
    let length = |len: usize| u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    let fields_len: usize = fields.iter().map(|field| size_of::<u32>() + field.len()).sum();
    out.extend_from_slice(&length(size_of_val(&id) + size_of_val(&kind) + fields_len));
    out.extend_from_slice(&id.to_be_bytes());
    out.push(kind);
    for field in fields {
        out.extend_from_slice(&length(field.len()));
        out.extend_from_slice(field);
    }
}
