//! The functions that the host calls, and all `unsafe` code.
//!
//! Every `unsafe` block relies on one promise of PKCS#11, *the host's contract*: a pointer is null,
//! or valid for the stated number of items until the call returns. The code trusts neither the
//! alignment nor the size of a count, and never turns the host's memory into a reference, because
//! an input may overlap an output.

mod boundary;
mod memory;
mod operations;

use std::ffi::c_void;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use cryptoki_sys::*;

use self::boundary::{catch, locked};
use self::memory::{OutputBuffer, TEMPLATE_LEN_MAX, read, read_list, read_template, write};
use crate::info;
use crate::search::read_attribute;
use crate::state::{self, with_module};
use crate::unsupported::UNSUPPORTED;

const SOCKET_VARIABLE: &str = "CONCLAVE_PKCS11_SOCKET";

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
    C_SignInit: Some(operations::sign_init),
    C_Sign: Some(operations::sign),
    C_SignUpdate: Some(operations::sign_update),
    C_SignFinal: Some(operations::sign_final),
    C_DecryptInit: Some(operations::decrypt_init),
    C_Decrypt: Some(operations::decrypt),
    C_DeriveKey: Some(operations::derive_key),
    C_DestroyObject: Some(destroy_object),
    ..UNSUPPORTED
};

extern "C" fn begin_child() {
    catch(|| {
        state::disconnect_and_unlock_child();
        Ok(())
    });
}

/// The only exported symbol, so it runs before any other function.
#[unsafe(export_name = "C_GetFunctionList")]
unsafe extern "C" fn get_function_list(list: *mut *mut CK_FUNCTION_LIST) -> CK_RV {
    static HAS_FORK_HANDLERS: AtomicBool = AtomicBool::new(false);
    catch(|| {
        if !HAS_FORK_HANDLERS.swap(true, Ordering::Relaxed) {
            // SAFETY: The handlers only lock, unlock and close descriptors. The C library drops them at `dlclose`.
            let error = unsafe {
                libc::pthread_atfork(
                    Some(state::lock_before_fork),
                    Some(state::unlock_after_fork),
                    Some(begin_child),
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
    only_with_token: CK_BBOOL,
    slots: *mut CK_SLOT_ID,
    count: *mut CK_ULONG,
) -> CK_RV {
    catch(|| {
        // PKCS#11 lets the list change only when the host asks for its length.
        if slots.is_null() {
            state::refresh_slots()?;
        }
        let ids = with_module(|module| Ok(module.slots.list(only_with_token != 0)))?;
        // SAFETY: The host's contract.
        unsafe { OutputBuffer::new(slots, count) }?.fill(&ids)
    })
}

unsafe extern "C" fn get_slot_info(slot: CK_SLOT_ID, output: *mut CK_SLOT_INFO) -> CK_RV {
    catch(|| {
        // A host polls this function while it waits for a token.
        if with_module(|module| Ok(module.slots.keys(slot) == Err(CKR_TOKEN_NOT_PRESENT)))? {
            state::catch_up()?;
        }
        // SAFETY: The host's contract.
        with_module(|module| unsafe { write(output, module.describe_slot(slot)?) })
    })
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
        let kinds = info::list_mechanisms(&module.slots.keys(slot)?);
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
        let description = info::describe_mechanism(&module.slots.keys(slot)?, kind)?;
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
    catch(|| {
        state::catch_up()?;
        // SAFETY: The host's contract.
        let criteria = unsafe { read_template(template, count) }?;
        with_module(|module| module.begin_search(session, &criteria))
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

extern "C" fn destroy_object(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE) -> CK_RV {
    locked(|module| module.destroy_object(session, object))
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
