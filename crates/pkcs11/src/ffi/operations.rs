//! The functions that use a private key. They hash and wait without the library's lock.
//!
//! Any error but a short buffer ends an operation.

use conclave_pkcs11_wire::{DATA_BYTES_MAX, Mechanism};
use cryptoki_sys::*;

use super::boundary::{catch, locked};
use super::memory::{InputBuffer, OutputBuffer, read, read_template, write};
use crate::derived_key::{DerivedKey, KeyTemplate};
use crate::hashing;
use crate::operation::{Function, Operation, Progress, RequestedMechanism};
use crate::state::{call_agent, with_module};

/// The most that one call hashes. A greater length is more likely a negative number than a buffer.
const PART_BYTES_MAX: usize = 1024 << 20;

/// Defines the two calls of an operation.
macro_rules! operation {
    ($function:expr, $init:ident, $run:ident) => {
        pub(super) unsafe extern "C" fn $init(
            session: CK_SESSION_HANDLE,
            mechanism: *mut CK_MECHANISM,
            key: CK_OBJECT_HANDLE,
        ) -> CK_RV {
            locked(|module| {
                // SAFETY: The host's contract.
                let mechanism = unsafe { read_mechanism(mechanism) }?;
                module.begin_operation(session, $function, &mechanism, key)
            })
        }

        pub(super) unsafe extern "C" fn $run(
            session: CK_SESSION_HANDLE,
            input: *mut CK_BYTE,
            input_len: CK_ULONG,
            output: *mut CK_BYTE,
            output_len: *mut CK_ULONG,
        ) -> CK_RV {
            // SAFETY: The host's contract.
            catch(|| unsafe { perform($function, session, input, input_len, output, output_len) })
        }
    };
}

operation!(Function::Sign, sign_init, sign);
operation!(Function::Decrypt, decrypt_init, decrypt);

pub(super) unsafe extern "C" fn sign_update(
    session: CK_SESSION_HANDLE,
    part: *mut CK_BYTE,
    part_len: CK_ULONG,
) -> CK_RV {
    catch(|| {
        let mut operation = with_module(|module| module.take_operation(session, Function::Sign))?;
        let hasher = operation.hasher.as_mut().ok_or(CKR_FUNCTION_NOT_SUPPORTED)?;
        // SAFETY: The host's contract.
        let part = unsafe { InputBuffer::new(part, part_len, PART_BYTES_MAX) }?;
        part.ok_or(CKR_DATA_LEN_RANGE)?.for_each_chunk(|chunk| hasher.update(chunk));
        operation.has_parts = true;
        with_module(|module| module.resume_operation(session, operation))
    })
}

pub(super) unsafe extern "C" fn sign_final(
    session: CK_SESSION_HANDLE,
    output: *mut CK_BYTE,
    output_len: *mut CK_ULONG,
) -> CK_RV {
    catch(|| {
        let operation = with_module(|module| module.take_operation(session, Function::Sign))?;
        if operation.hasher.is_none() {
            return Err(CKR_FUNCTION_NOT_SUPPORTED);
        }
        // SAFETY: The host's contract.
        let output = unsafe { OutputBuffer::new(output, output_len) }?;
        finish(session, operation, &InputBuffer::EMPTY, &output)
    })
}

pub(super) unsafe extern "C" fn derive_key(
    session: CK_SESSION_HANDLE,
    mechanism: *mut CK_MECHANISM,
    base_key: CK_OBJECT_HANDLE,
    template: *mut CK_ATTRIBUTE,
    count: CK_ULONG,
    new_key: *mut CK_OBJECT_HANDLE,
) -> CK_RV {
    catch(|| {
        let operation = with_module(|module| {
            // SAFETY: The host's contract.
            let requested = unsafe { read_mechanism(mechanism) }?;
            module.check_room_for_key()?;
            module.prepare_operation(session, Function::Derive, &requested, base_key)
        })?;
        if new_key.is_null() {
            return Err(CKR_ARGUMENTS_BAD);
        }
        // SAFETY: The host's contract.
        let point = unsafe { read_peer_point(mechanism) }.ok_or(CKR_MECHANISM_PARAM_INVALID)?;
        // SAFETY: The host's contract.
        let entries = unsafe { read_template(template, count) }?;
        let template = KeyTemplate::parse(entries, operation.output_len)?;
        let key = DerivedKey::new(template, &call_agent(&operation.to_request(point))?)?;
        let handle = with_module(|module| module.add_key(session, key))?;
        // SAFETY: The host's contract.
        unsafe { write(new_key, handle) }
    })
}

unsafe fn perform(
    function: Function,
    session: CK_SESSION_HANDLE,
    input: *mut CK_BYTE,
    input_len: CK_ULONG,
    output: *mut CK_BYTE,
    output_len: *mut CK_ULONG,
) -> Result<(), CK_RV> {
    let operation = with_module(|module| module.take_operation(session, function))?;
    if operation.has_parts {
        return Err(CKR_OPERATION_ACTIVE);
    }
    let len_max = if operation.hasher.is_some() { PART_BYTES_MAX } else { DATA_BYTES_MAX };
    // SAFETY: The host's contract.
    let input = unsafe { InputBuffer::new(input, input_len, len_max) }?;
    let input = input.ok_or(function.length_error())?;
    // SAFETY: The host's contract.
    let output = unsafe { OutputBuffer::new(output, output_len) }?;
    finish(session, operation, &input, &output)
}

fn finish(
    session: CK_SESSION_HANDLE,
    mut operation: Operation,
    input: &InputBuffer,
    output: &OutputBuffer<CK_BYTE>,
) -> Result<(), CK_RV> {
    let read_input = |hasher: Option<&mut hashing::Hasher>| match hasher {
        Some(hasher) => {
            input.for_each_chunk(|chunk| hasher.update(chunk));
            hasher.finish()
        }
        None => input.to_vec(),
    };
    match operation.run(output.capacity, read_input, call_agent)? {
        Progress::Finished(bytes) => output.fill(&bytes),
        Progress::NeedsBuffer(len) => {
            with_module(|module| module.resume_operation(session, operation))?;
            output.report_len(len)
        }
    }
}

/// The other party's public key in ECDH. `None` if the mechanism has none.
unsafe fn read_peer_point(pointer: *mut CK_MECHANISM) -> Option<Vec<u8>> {
    // SAFETY: The host's contract.
    let mechanism = unsafe { read(pointer) }.ok().filter(|it| it.mechanism == CKM_ECDH1_DERIVE)?;
    // SAFETY: The host's contract, and PKCS#11 gives this type to the parameter.
    let ecdh = unsafe { read_parameter::<CK_ECDH1_DERIVE_PARAMS>(&mechanism) }?;
    // SAFETY: The host's contract.
    let point = unsafe { InputBuffer::new(ecdh.pPublicData, ecdh.ulPublicDataLen, DATA_BYTES_MAX) };
    Some(point.ok()??.to_vec())
}

unsafe fn read_mechanism(pointer: *mut CK_MECHANISM) -> Result<RequestedMechanism, CK_RV> {
    // SAFETY: The host's contract.
    let mechanism = unsafe { read(pointer) }?;
    let kind = mechanism.mechanism;
    let parsed = match hashing::base_of(kind) {
        CKM_RSA_PKCS_PSS => {
            // SAFETY: The host's contract, and PKCS#11 gives this type to the parameter.
            let pss = unsafe { read_parameter::<CK_RSA_PKCS_PSS_PARAMS>(&mechanism) };
            pss.map(|pss| Mechanism { kind, hash: pss.hashAlg, mgf: pss.mgf, salt_len: pss.sLen })
        }
        CKM_RSA_PKCS_OAEP => {
            // SAFETY: The host's contract, and PKCS#11 gives this type to the parameter.
            let oaep = unsafe { read_parameter::<CK_RSA_PKCS_OAEP_PARAMS>(&mechanism) };
            // Hosts name an empty label with different values of `source`.
            let oaep = oaep.filter(|oaep| oaep.ulSourceDataLen == 0);
            oaep.map(|oaep| Mechanism { kind, hash: oaep.hashAlg, mgf: oaep.mgf, salt_len: 0 })
        }
        CKM_ECDH1_DERIVE => {
            // SAFETY: The host's contract, and PKCS#11 gives this type to the parameter.
            let ecdh = unsafe { read_parameter::<CK_ECDH1_DERIVE_PARAMS>(&mechanism) };
            let is_plain = ecdh.is_some_and(|it| it.kdf == CKD_NULL && it.ulSharedDataLen == 0);
            is_plain.then_some(Mechanism::plain(kind))
        }
        _ => (mechanism.ulParameterLen == 0).then_some(Mechanism::plain(kind)),
    };
    Ok(RequestedMechanism { kind, parsed })
}

unsafe fn read_parameter<T: Copy>(mechanism: &CK_MECHANISM) -> Option<T> {
    if mechanism.ulParameterLen != size_of::<T>() as CK_ULONG {
        return None;
    }
    // SAFETY: The host's contract, and the length is that of a `T`.
    unsafe { read(mechanism.pParameter.cast::<T>()) }.ok()
}
