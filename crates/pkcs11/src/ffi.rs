//! The functions that the host calls, and all `unsafe` code.
//!
//! Every `unsafe` block relies on one promise of PKCS#11, *the host's contract*: a pointer is null,
//! or valid for the stated number of items until the call returns. The code trusts neither the
//! alignment nor the size of a count, and never turns the host's memory into a reference, because
//! an input may overlap an output.

use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_pkcs11_wire::{DATA_BYTES_MAX, Mechanism};
use cryptoki_sys::*;

use crate::info;
use crate::module::Module;
use crate::operation::{Function, Progress, RequestedMechanism};
use crate::search::{Criterion, read_attribute};
use crate::state::{self, with_module};
use crate::unsupported::UNSUPPORTED;

const SOCKET_VARIABLE: &str = "CONCLAVE_PKCS11_SOCKET";
/// Far more than PKCS#11 defines for any object.
const TEMPLATE_LEN_MAX: usize = 256;
/// The largest value in a search is a certificate.
const CRITERION_BYTES_MAX: usize = 64 * 1024;

// The crate libc lacks these two for Linux.
const PTHREAD_CANCEL_DISABLE: c_int = 1;
unsafe extern "C" {
    safe fn pthread_setcancelstate(state: c_int, previous: &mut c_int) -> c_int;
}

static FUNCTIONS: CK_FUNCTION_LIST = CK_FUNCTION_LIST {
    C_Initialize: Some(initialize),
    C_Finalize: Some(finalize),
    C_GetInfo: Some(get_info),
    C_GetFunctionList: Some(get_function_list),
    C_GetSlotList: Some(get_slot_list),
    C_GetSlotInfo: Some(get_slot_info),
    C_GetTokenInfo: Some(get_token_info),
    C_GetMechanismList: Some(get_mechanism_list),
    C_GetMechanismInfo: Some(get_mechanism_info),
    C_OpenSession: Some(open_session),
    C_CloseSession: Some(close_session),
    C_CloseAllSessions: Some(close_all_sessions),
    C_GetSessionInfo: Some(get_session_info),
    C_Login: Some(login),
    C_Logout: Some(logout),
    C_GetAttributeValue: Some(get_attribute_value),
    C_FindObjectsInit: Some(find_objects_init),
    C_FindObjects: Some(find_objects),
    C_FindObjectsFinal: Some(find_objects_final),
    C_SignInit: Some(sign_init),
    C_Sign: Some(sign),
    C_DecryptInit: Some(decrypt_init),
    C_Decrypt: Some(decrypt),
    ..UNSUPPORTED
};

/// The only exported symbol, so it runs before any other function.
#[unsafe(export_name = "C_GetFunctionList")]
unsafe extern "C" fn get_function_list(list: *mut *mut CK_FUNCTION_LIST) -> CK_RV {
    static HAS_FORK_HANDLERS: AtomicBool = AtomicBool::new(false);
    catch(|| {
        if !HAS_FORK_HANDLERS.swap(true, Ordering::Relaxed) {
            // SAFETY: The handlers only lock and unlock. The C library drops them at `dlclose`.
            let error = unsafe {
                libc::pthread_atfork(
                    Some(state::lock_before_fork),
                    Some(state::unlock_after_fork),
                    Some(state::unlock_after_fork),
                )
            };
            if error != 0 {
                HAS_FORK_HANDLERS.store(false, Ordering::Relaxed);
                return Err(CKR_HOST_MEMORY);
            }
        }
        // SAFETY: The host's contract. PKCS#11 forbids the host to change the list.
        unsafe { write(list, (&raw const FUNCTIONS).cast_mut()) }
    })
}

unsafe extern "C" fn initialize(arguments: *mut c_void) -> CK_RV {
    catch(|| {
        if !arguments.is_null() {
            // SAFETY: The host's contract.
            let arguments = unsafe { read(arguments.cast::<CK_C_INITIALIZE_ARGS>()) }?;
            check_initialize_arguments(&arguments)?;
        }
        state::initialize(socket_from_environment())
    })
}

extern "C" fn finalize(reserved: *mut c_void) -> CK_RV {
    catch(|| if reserved.is_null() { state::finalize() } else { Err(CKR_ARGUMENTS_BAD) })
}

unsafe extern "C" fn get_info(output: *mut CK_INFO) -> CK_RV {
    // SAFETY: The host's contract.
    locked(|_| unsafe { write(output, info::describe_library()) })
}

unsafe extern "C" fn get_slot_list(
    _with_token: CK_BBOOL,
    slots: *mut CK_SLOT_ID,
    count: *mut CK_ULONG,
) -> CK_RV {
    catch(|| {
        // PKCS#11 lets the list change only when the host asks for its length.
        if slots.is_null() {
            state::refresh_slots()?;
        }
        let ids = with_module(|module| Ok(module.list_slots()))?;
        // SAFETY: The host's contract.
        unsafe { OutputBuffer::new(slots, count) }?.fill(&ids)
    })
}

unsafe extern "C" fn get_slot_info(slot: CK_SLOT_ID, output: *mut CK_SLOT_INFO) -> CK_RV {
    // SAFETY: The host's contract.
    locked(|module| unsafe { write(output, module.describe_slot(slot)?) })
}

unsafe extern "C" fn get_token_info(slot: CK_SLOT_ID, output: *mut CK_TOKEN_INFO) -> CK_RV {
    // SAFETY: The host's contract.
    locked(|module| unsafe { write(output, module.describe_token(slot)?) })
}

unsafe extern "C" fn get_mechanism_list(
    slot: CK_SLOT_ID,
    mechanisms: *mut CK_MECHANISM_TYPE,
    count: *mut CK_ULONG,
) -> CK_RV {
    locked(|module| {
        let kinds = info::list_mechanisms(module.token(slot)?);
        // SAFETY: The host's contract.
        unsafe { OutputBuffer::new(mechanisms, count) }?.fill(&kinds)
    })
}

unsafe extern "C" fn get_mechanism_info(
    slot: CK_SLOT_ID,
    kind: CK_MECHANISM_TYPE,
    output: *mut CK_MECHANISM_INFO,
) -> CK_RV {
    locked(|module| {
        let description = info::describe_mechanism(module.token(slot)?, kind)?;
        // SAFETY: The host's contract.
        unsafe { write(output, description) }
    })
}

unsafe extern "C" fn open_session(
    slot: CK_SLOT_ID,
    flags: CK_FLAGS,
    _application: *mut c_void,
    _notify: CK_NOTIFY,
    session: *mut CK_SESSION_HANDLE,
) -> CK_RV {
    locked(|module| {
        if session.is_null() {
            return Err(CKR_ARGUMENTS_BAD);
        }
        let handle = module.open_session(slot, flags)?;
        // SAFETY: The host's contract.
        unsafe { write(session, handle) }
    })
}

extern "C" fn close_session(session: CK_SESSION_HANDLE) -> CK_RV {
    locked(|module| module.close_session(session))
}

extern "C" fn close_all_sessions(slot: CK_SLOT_ID) -> CK_RV {
    locked(|module| module.close_all_sessions(slot))
}

unsafe extern "C" fn get_session_info(
    session: CK_SESSION_HANDLE,
    output: *mut CK_SESSION_INFO,
) -> CK_RV {
    // SAFETY: The host's contract.
    locked(|module| unsafe { write(output, module.describe_session(session)?) })
}

extern "C" fn login(
    session: CK_SESSION_HANDLE,
    user: CK_USER_TYPE,
    _pin: *mut CK_UTF8CHAR,
    _pin_len: CK_ULONG,
) -> CK_RV {
    locked(|module| module.log_in(session, user))
}

extern "C" fn logout(session: CK_SESSION_HANDLE) -> CK_RV {
    locked(|module| module.log_out(session))
}

/// An attribute without a value does not keep the others from being filled.
unsafe extern "C" fn get_attribute_value(
    session: CK_SESSION_HANDLE,
    object: CK_OBJECT_HANDLE,
    template: *mut CK_ATTRIBUTE,
    count: CK_ULONG,
) -> CK_RV {
    locked(|module| {
        let object = module.object(session, object)?;
        // SAFETY: The host's contract.
        let attributes = unsafe { read_list(template, count, TEMPLATE_LEN_MAX) }?;
        let mut result = Ok(());
        for (index, mut attribute) in attributes.ok_or(CKR_ARGUMENTS_BAD)?.into_iter().enumerate() {
            let filled = read_attribute(object, attribute.type_).and_then(|value| {
                let bytes = attribute.pValue.cast::<u8>();
                // SAFETY: The host's contract, and the length is in our own copy.
                unsafe { OutputBuffer::new(bytes, &raw mut attribute.ulValueLen) }?.fill(&value)
            });
            if filled.is_err() {
                attribute.ulValueLen = CK_UNAVAILABLE_INFORMATION;
            }
            result = result.and(filled);
            // SAFETY: The host's contract, and `index` is below `count`.
            unsafe { write(template.add(index), attribute) }?;
        }
        result
    })
}

unsafe extern "C" fn find_objects_init(
    session: CK_SESSION_HANDLE,
    template: *mut CK_ATTRIBUTE,
    count: CK_ULONG,
) -> CK_RV {
    locked(|module| {
        // SAFETY: The host's contract.
        let attributes = unsafe { read_list(template, count, TEMPLATE_LEN_MAX) }?;
        let mut criteria = Vec::new();
        for attribute in attributes.ok_or(CKR_ARGUMENTS_BAD)? {
            let bytes = attribute.pValue.cast::<u8>();
            // SAFETY: The host's contract.
            let value = unsafe { read_list(bytes, attribute.ulValueLen, CRITERION_BYTES_MAX) }?;
            let value = value.ok_or(CKR_ATTRIBUTE_VALUE_INVALID)?;
            criteria.push(Criterion { kind: attribute.type_, value });
        }
        module.begin_search(session, &criteria)
    })
}

unsafe extern "C" fn find_objects(
    session: CK_SESSION_HANDLE,
    objects: *mut CK_OBJECT_HANDLE,
    mut capacity: CK_ULONG,
    count: *mut CK_ULONG,
) -> CK_RV {
    locked(|module| {
        if count.is_null() {
            return Err(CKR_ARGUMENTS_BAD);
        }
        // SAFETY: The host's contract, and the length is our own argument.
        let buffer = unsafe { OutputBuffer::new(objects, &raw mut capacity) }?;
        let found = module.continue_search(session, buffer.capacity.ok_or(CKR_ARGUMENTS_BAD)?)?;
        buffer.fill(&found)?;
        // SAFETY: The host's contract.
        unsafe { write(count, found.len() as CK_ULONG) }
    })
}

extern "C" fn find_objects_final(session: CK_SESSION_HANDLE) -> CK_RV {
    locked(|module| module.end_search(session))
}

/// Defines the two calls of an operation.
macro_rules! operation {
    ($function:expr, $init:ident, $run:ident) => {
        unsafe extern "C" fn $init(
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

        unsafe extern "C" fn $run(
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

/// Any error but a short buffer ends the operation.
unsafe fn perform(
    function: Function,
    session: CK_SESSION_HANDLE,
    input: *mut CK_BYTE,
    input_len: CK_ULONG,
    output: *mut CK_BYTE,
    output_len: *mut CK_ULONG,
) -> Result<(), CK_RV> {
    let mut operation = with_module(|module| module.take_operation(session, function))?;
    // SAFETY: The host's contract.
    let input = unsafe { read_list(input, input_len, DATA_BYTES_MAX) }?;
    let input = input.ok_or(function.length_error())?;
    // SAFETY: The host's contract.
    let buffer = unsafe { OutputBuffer::new(output, output_len) }?;
    match operation.run(&input, buffer.capacity)? {
        Progress::Finished(bytes) => buffer.fill(&bytes),
        Progress::NeedsBuffer(len) => {
            with_module(|module| module.resume_operation(session, operation))?;
            buffer.report_len(len)
        }
    }
}

/// Also defers `pthread_cancel`, which would abort the host if it unwound a call that waits.
fn catch(call: impl FnOnce() -> Result<(), CK_RV>) -> CK_RV {
    let mut cancel_state = PTHREAD_CANCEL_DISABLE;
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &mut cancel_state);
    let result = catch_unwind(AssertUnwindSafe(call));
    pthread_setcancelstate(cancel_state, &mut 0);
    match result {
        Ok(Ok(())) => CKR_OK,
        Ok(Err(code)) => code,
        Err(_) => CKR_GENERAL_ERROR,
    }
}

fn locked(call: impl FnOnce(&mut Module) -> Result<(), CK_RV>) -> CK_RV {
    catch(|| with_module(call))
}

/// The library always uses the locks of the system.
fn check_initialize_arguments(arguments: &CK_C_INITIALIZE_ARGS) -> Result<(), CK_RV> {
    let callbacks = [
        arguments.CreateMutex.is_some(),
        arguments.DestroyMutex.is_some(),
        arguments.LockMutex.is_some(),
        arguments.UnlockMutex.is_some(),
    ];
    match callbacks {
        _ if !arguments.pReserved.is_null() => Err(CKR_ARGUMENTS_BAD),
        [true, true, true, true] if arguments.flags & CKF_OS_LOCKING_OK == 0 => Err(CKR_CANT_LOCK),
        [true, true, true, true] | [false, false, false, false] => Ok(()),
        _ => Err(CKR_ARGUMENTS_BAD),
    }
}

/// A set-uid host ignores the variable, or its caller could give it any key and certificate.
fn socket_from_environment() -> Option<PathBuf> {
    // SAFETY: The function has no precondition.
    if unsafe { libc::getauxval(libc::AT_SECURE) } != 0 {
        return None;
    }
    // A server may change its directory later.
    std::path::absolute(std::env::var_os(SOCKET_VARIABLE)?).ok()
}

unsafe fn read_mechanism(pointer: *mut CK_MECHANISM) -> Result<RequestedMechanism, CK_RV> {
    // SAFETY: The host's contract.
    let mechanism = unsafe { read(pointer) }?;
    let kind = mechanism.mechanism;
    let parsed = match kind {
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

unsafe fn read<T: Copy>(pointer: *mut T) -> Result<T, CK_RV> {
    if pointer.is_null() {
        return Err(CKR_ARGUMENTS_BAD);
    }
    // SAFETY: The host's contract, and the pointer is not null.
    Ok(unsafe { pointer.read_unaligned() })
}

/// Copies a list of the host. Returns `None`, without reading, if it is longer than `len_max`.
unsafe fn read_list<T: Copy>(
    items: *mut T,
    len: CK_ULONG,
    len_max: usize,
) -> Result<Option<Vec<T>>, CK_RV> {
    if items.is_null() && len != 0 {
        return Err(CKR_ARGUMENTS_BAD);
    }
    let Some(len) = usize::try_from(len).ok().filter(|len| *len <= len_max) else {
        return Ok(None);
    };
    let mut list = Vec::with_capacity(len);
    for index in 0..len {
        // SAFETY: The host's contract, the pointer is not null, and `index` is below the length.
        list.push(unsafe { items.add(index).read_unaligned() });
    }
    Ok(Some(list))
}

unsafe fn write<T: Copy>(pointer: *mut T, value: T) -> Result<(), CK_RV> {
    if pointer.is_null() {
        return Err(CKR_ARGUMENTS_BAD);
    }
    // SAFETY: The host's contract, and the pointer is not null.
    unsafe { pointer.write_unaligned(value) };
    Ok(())
}

/// A buffer of the host, with a length that goes in as the capacity and comes out as the size.
struct OutputBuffer<T> {
    items: *mut T,
    len: *mut CK_ULONG,
    /// `None` if the host only asks for the size.
    capacity: Option<usize>,
}

impl<T: Copy> OutputBuffer<T> {
    /// Both pointers must keep the host's contract for as long as the value lives.
    unsafe fn new(items: *mut T, len: *mut CK_ULONG) -> Result<Self, CK_RV> {
        if len.is_null() {
            return Err(CKR_ARGUMENTS_BAD);
        }
        // Without a buffer, the length may be uninitialized.
        if items.is_null() {
            return Ok(Self { items, len, capacity: None });
        }
        // SAFETY: The host's contract.
        let capacity = unsafe { read(len) }?;
        Ok(Self { items, len, capacity: Some(usize::try_from(capacity).unwrap_or(usize::MAX)) })
    }

    /// Fails if the host has given a smaller buffer.
    fn report_len(&self, len: usize) -> Result<(), CK_RV> {
        // SAFETY: The condition of `new`.
        unsafe { write(self.len, len as CK_ULONG) }?;
        match self.capacity {
            Some(capacity) if capacity < len => Err(CKR_BUFFER_TOO_SMALL),
            _ => Ok(()),
        }
    }

    fn fill(&self, items: &[T]) -> Result<(), CK_RV> {
        self.report_len(items.len())?;
        if self.capacity.is_some() {
            for (index, item) in items.iter().enumerate() {
                // SAFETY: The condition of `new`, and `report_len` has checked the capacity.
                unsafe { self.items.add(index).write_unaligned(*item) };
            }
        }
        Ok(())
    }
}
