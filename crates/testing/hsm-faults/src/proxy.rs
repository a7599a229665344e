//! The PKCS#11 proxy: the real module's function list, with a wrapper around every function of
//! PKCS#11 2.40. The wrappers read the control file first.
#![allow(non_snake_case, reason = "the standard's names")]
#![allow(clippy::too_many_arguments, reason = "the standard's functions")]
#![allow(clippy::missing_safety_doc, reason = "PKCS#11 is the contract")]

use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cryptoki_sys::*;
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process};

use crate::control::{self, Faults};
use crate::{CONTROL_VARIABLE, nss, softhsm};

/// The function lists of SoftHSM and of the proxy. Both live as long as the process.
struct FunctionLists {
    /// Keeps the library loaded.
    _library: Pkcs11,
    real: CK_FUNCTION_LIST,
    proxy: Mutex<CK_FUNCTION_LIST>,
}

// SAFETY: function pointers into a library that stays loaded.
unsafe impl Send for FunctionLists {}
// SAFETY: as above; `proxy` is handed out by address and never changed.
unsafe impl Sync for FunctionLists {}

static LISTS: OnceLock<Option<FunctionLists>> = OnceLock::new();
/// The last version of the control file whose `fail_once` was injected.
static FAILED_VERSION: AtomicU64 = AtomicU64::new(0);

fn lists() -> Option<&'static FunctionLists> {
    LISTS.get_or_init(load).as_ref()
}

fn real() -> &'static CK_FUNCTION_LIST {
    &lists().expect("a function was called, so the list was given out").real
}

fn control_file() -> PathBuf {
    std::env::var_os(CONTROL_VARIABLE).map(PathBuf::from).unwrap_or_default()
}

/// Logs a call to `function`. Returns the version of the control file and the faults for the call.
fn log_call(function: &str) -> (u64, Faults) {
    let path = control_file();
    let calls = control::calls_path(&path);
    if let Ok(mut file) = std::fs::OpenOptions::new().create(true).append(true).open(calls) {
        let _ = file.write_all(format!("{function}\n").as_bytes());
    }
    let (version, mut faults) = control::read(&path);
    if !faults.functions.is_empty() && !faults.functions.iter().any(|name| name == function) {
        let Faults { token_flags, iv_by_token, .. } = faults;
        faults = Faults { token_flags, iv_by_token, ..Faults::default() };
    }
    (version, faults)
}

/// Injects delays and hangs. Returns an error code if the call must fail without reaching SoftHSM.
fn inject_faults(function: &str) -> Option<CK_RV> {
    let (mut version, mut faults) = log_call(function);
    std::thread::sleep(Duration::from_millis(faults.delay_ms));
    if faults.crash {
        let _ = kill_process(getpid(), Signal::KILL);
    }
    if faults.hang_once && FAILED_VERSION.swap(version, Ordering::SeqCst) != version {
        loop {
            std::thread::park();
        }
    }
    while faults.hang {
        std::thread::sleep(Duration::from_millis(20));
        (version, faults) = control::read(&control_file());
    }
    if let Some(code) = faults.fail_always {
        return Some(code as CK_RV);
    }
    let code = faults.fail_once?;
    (FAILED_VERSION.swap(version, Ordering::SeqCst) != version).then_some(code as CK_RV)
}

macro_rules! forwarded {
    ($($name:ident($($arg:ident: $kind:ty),* $(,)?);)*) => {
        $(
            unsafe extern "C" fn $name($($arg: $kind),*) -> CK_RV {
                if let Some(code) = inject_faults(stringify!($name)) {
                    return code;
                }
                match real().$name {
                    // SAFETY: the caller's arguments are passed on unchanged.
                    Some(function) => unsafe { function($($arg),*) },
                    None => CKR_FUNCTION_NOT_SUPPORTED,
                }
            }
        )*

        fn install_wrappers(mut list: CK_FUNCTION_LIST) -> CK_FUNCTION_LIST {
            $(list.$name = Some($name);)*
            list
        }
    };
}

forwarded! {
    C_Finalize(reserved: CK_VOID_PTR);
    C_GetSlotList(present: CK_BBOOL, slots: CK_SLOT_ID_PTR, count: CK_ULONG_PTR);
    C_GetMechanismInfo(slot: CK_SLOT_ID, kind: CK_MECHANISM_TYPE, info: CK_MECHANISM_INFO_PTR);
    C_OpenSession(slot: CK_SLOT_ID, flags: CK_FLAGS, application: CK_VOID_PTR, notify: CK_NOTIFY,
        session: CK_SESSION_HANDLE_PTR);
    C_CloseSession(session: CK_SESSION_HANDLE);
    C_GetSessionInfo(session: CK_SESSION_HANDLE, info: CK_SESSION_INFO_PTR);
    C_Login(session: CK_SESSION_HANDLE, user: CK_USER_TYPE, pin: CK_UTF8CHAR_PTR, len: CK_ULONG);
    C_FindObjectsFinal(session: CK_SESSION_HANDLE);
    C_GetAttributeValue(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE,
        template: CK_ATTRIBUTE_PTR, count: CK_ULONG);
    C_GenerateKey(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR,
        template: CK_ATTRIBUTE_PTR, count: CK_ULONG, key: CK_OBJECT_HANDLE_PTR);
    C_GenerateKeyPair(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR,
        public: CK_ATTRIBUTE_PTR, public_count: CK_ULONG, private: CK_ATTRIBUTE_PTR,
        private_count: CK_ULONG, public_key: CK_OBJECT_HANDLE_PTR, private_key: CK_OBJECT_HANDLE_PTR);
    C_SignInit(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR, key: CK_OBJECT_HANDLE);
    C_Sign(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_DestroyObject(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE);
    C_Encrypt(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_DecryptInit(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR, key: CK_OBJECT_HANDLE);
    C_Decrypt(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    // A node calls none of these. They are here for the log of calls.
    C_GetInfo(info: CK_INFO_PTR);
    C_GetSlotInfo(slot: CK_SLOT_ID, info: CK_SLOT_INFO_PTR);
    C_InitToken(slot: CK_SLOT_ID, data: CK_BYTE_PTR, len: CK_ULONG, label: CK_BYTE_PTR);
    C_InitPIN(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_SetPIN(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, other: CK_BYTE_PTR,
        other_len: CK_ULONG);
    C_CloseAllSessions(slot: CK_SLOT_ID);
    C_GetOperationState(session: CK_SESSION_HANDLE, out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_SetOperationState(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG,
        key: CK_OBJECT_HANDLE, other: CK_OBJECT_HANDLE);
    C_Logout(session: CK_SESSION_HANDLE);
    C_CreateObject(session: CK_SESSION_HANDLE, template: CK_ATTRIBUTE_PTR, count: CK_ULONG,
        new: CK_OBJECT_HANDLE_PTR);
    C_CopyObject(session: CK_SESSION_HANDLE, key: CK_OBJECT_HANDLE, template: CK_ATTRIBUTE_PTR,
        count: CK_ULONG, new: CK_OBJECT_HANDLE_PTR);
    C_GetObjectSize(session: CK_SESSION_HANDLE, key: CK_OBJECT_HANDLE, size: CK_ULONG_PTR);
    C_SetAttributeValue(session: CK_SESSION_HANDLE, key: CK_OBJECT_HANDLE,
        template: CK_ATTRIBUTE_PTR, count: CK_ULONG);
    C_DigestInit(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR);
    C_DigestKey(session: CK_SESSION_HANDLE, key: CK_OBJECT_HANDLE);
    C_Verify(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, other: CK_BYTE_PTR,
        other_len: CK_ULONG);
    C_WrapKey(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR, key: CK_OBJECT_HANDLE,
        wrapped: CK_OBJECT_HANDLE, out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_UnwrapKey(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR, key: CK_OBJECT_HANDLE,
        data: CK_BYTE_PTR, len: CK_ULONG, template: CK_ATTRIBUTE_PTR, count: CK_ULONG,
        new: CK_OBJECT_HANDLE_PTR);
    C_DeriveKey(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR, key: CK_OBJECT_HANDLE,
        template: CK_ATTRIBUTE_PTR, count: CK_ULONG, new: CK_OBJECT_HANDLE_PTR);
    C_GetFunctionStatus(session: CK_SESSION_HANDLE);
    C_CancelFunction(session: CK_SESSION_HANDLE);
    C_WaitForSlotEvent(flags: CK_FLAGS, slot: CK_SLOT_ID_PTR, reserved: CK_VOID_PTR);
    C_EncryptUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_DecryptUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_Digest(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_SignRecover(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_VerifyRecover(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG, out: CK_BYTE_PTR,
        out_len: CK_ULONG_PTR);
    C_DigestEncryptUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG,
        out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_DecryptDigestUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG,
        out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_SignEncryptUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG,
        out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_DecryptVerifyUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG,
        out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_EncryptFinal(session: CK_SESSION_HANDLE, out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_DecryptFinal(session: CK_SESSION_HANDLE, out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_DigestFinal(session: CK_SESSION_HANDLE, out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_SignFinal(session: CK_SESSION_HANDLE, out: CK_BYTE_PTR, out_len: CK_ULONG_PTR);
    C_DigestUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_SignUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_VerifyUpdate(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_VerifyFinal(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_SeedRandom(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_GenerateRandom(session: CK_SESSION_HANDLE, data: CK_BYTE_PTR, len: CK_ULONG);
    C_SignRecoverInit(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR,
        key: CK_OBJECT_HANDLE);
    C_VerifyInit(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR, key: CK_OBJECT_HANDLE);
    C_VerifyRecoverInit(session: CK_SESSION_HANDLE, mechanism: CK_MECHANISM_PTR,
        key: CK_OBJECT_HANDLE);
}

/// Passes the parameters that NSS needs, if NSS is the real module.
unsafe extern "C" fn C_Initialize(args: CK_VOID_PTR) -> CK_RV {
    if let Some(code) = inject_faults("C_Initialize") {
        return code;
    }
    let Some(function) = real().C_Initialize else { return CKR_FUNCTION_NOT_SUPPORTED };
    match std::env::var(nss::PARAMETERS_VARIABLE) {
        Ok(parameters) => nss::initialize(real(), &parameters),
        // SAFETY: the caller's argument is passed on unchanged.
        Err(_) => unsafe { function(args) },
    }
}

/// Ends the login if `log_out_once` is set. The search then hides all private objects.
/// Misses the keys with a label if `ignores_labels` is set.
unsafe extern "C" fn C_FindObjectsInit(
    session: CK_SESSION_HANDLE,
    template: CK_ATTRIBUTE_PTR,
    count: CK_ULONG,
) -> CK_RV {
    if let Some(code) = inject_faults("C_FindObjectsInit") {
        return code;
    }
    let (Some(function), Some(log_out)) = (real().C_FindObjectsInit, real().C_Logout) else {
        return CKR_FUNCTION_NOT_SUPPORTED;
    };
    let (version, faults) = control::read(&control_file());
    if faults.log_out_once && FAILED_VERSION.swap(version, Ordering::SeqCst) != version {
        // SAFETY: the call takes only the caller's handle.
        unsafe { log_out(session) };
    }
    if faults.ignores_labels && !template.is_null() {
        // SAFETY: `template` is not null, so it points to `count` attributes.
        let given = unsafe { std::slice::from_raw_parts(template, count as usize) };
        let find = |kind: CK_ATTRIBUTE_TYPE| given.iter().find(|it| it.type_ == kind);
        if let (Some(label), None) = (find(CKA_LABEL), find(CKA_ID)) {
            // No key has its label as its id.
            let mut by_id = CK_ATTRIBUTE { type_: CKA_ID, ..*label };
            // SAFETY: `by_id` is one attribute, which points to the caller's value.
            return unsafe { function(session, &raw mut by_id, 1) };
        }
    }
    // SAFETY: the caller's arguments are passed on unchanged.
    unsafe { function(session, template, count) }
}

/// Returns a single object if `short_pages` is set.
unsafe extern "C" fn C_FindObjects(
    session: CK_SESSION_HANDLE,
    objects: CK_OBJECT_HANDLE_PTR,
    max: CK_ULONG,
    count: CK_ULONG_PTR,
) -> CK_RV {
    if let Some(code) = inject_faults("C_FindObjects") {
        return code;
    }
    let Some(function) = real().C_FindObjects else { return CKR_FUNCTION_NOT_SUPPORTED };
    let (_, faults) = control::read(&control_file());
    let max = if faults.short_pages { max.min(1) } else { max };
    // SAFETY: the caller's arguments are passed on, and `max` has not grown.
    unsafe { function(session, objects, max, count) }
}

/// Lists a vendor's mechanism in place of each of the `hidden_mechanisms`.
unsafe extern "C" fn C_GetMechanismList(
    slot: CK_SLOT_ID,
    list: CK_MECHANISM_TYPE_PTR,
    count: CK_ULONG_PTR,
) -> CK_RV {
    if let Some(code) = inject_faults("C_GetMechanismList") {
        return code;
    }
    let Some(function) = real().C_GetMechanismList else { return CKR_FUNCTION_NOT_SUPPORTED };
    // SAFETY: the caller's arguments are passed on unchanged.
    let code = unsafe { function(slot, list, count) };
    if code == CKR_OK && !list.is_null() {
        let (_, faults) = control::read(&control_file());
        // SAFETY: the real module has just written `count` entries to `list`.
        for kind in unsafe { std::slice::from_raw_parts_mut(list, *count as usize) } {
            if faults.hidden_mechanisms.iter().any(|hidden| *hidden as CK_MECHANISM_TYPE == *kind) {
                *kind = CKM_VENDOR_DEFINED;
            }
        }
    }
    code
}

/// Reports PIN flags that SoftHSM never sets.
unsafe extern "C" fn C_GetTokenInfo(slot: CK_SLOT_ID, info: CK_TOKEN_INFO_PTR) -> CK_RV {
    if let Some(code) = inject_faults("C_GetTokenInfo") {
        return code;
    }
    let Some(function) = real().C_GetTokenInfo else { return CKR_FUNCTION_NOT_SUPPORTED };
    // SAFETY: the caller's arguments are passed on unchanged.
    let code = unsafe { function(slot, info) };
    let (_, faults) = control::read(&control_file());
    if code == CKR_OK && !info.is_null() {
        // SAFETY: the call succeeded, so `info` points to a CK_TOKEN_INFO.
        unsafe { (*info).flags |= faults.token_flags as CK_FLAGS };
    }
    code
}

/// Chooses the IV if `iv_by_token` is set. The application must then pass zeros, and the proxy
/// overwrites the zeros, as AWS CloudHSM does.
unsafe extern "C" fn C_EncryptInit(
    session: CK_SESSION_HANDLE,
    mechanism: CK_MECHANISM_PTR,
    key: CK_OBJECT_HANDLE,
) -> CK_RV {
    if let Some(code) = inject_faults("C_EncryptInit") {
        return code;
    }
    let Some(function) = real().C_EncryptInit else { return CKR_FUNCTION_NOT_SUPPORTED };
    let (_, faults) = control::read(&control_file());
    // SAFETY: `mechanism` is not null, so it points to the caller's mechanism.
    let is_gcm = !mechanism.is_null() && unsafe { (*mechanism).mechanism } == CKM_AES_GCM;
    if faults.iv_by_token && is_gcm {
        // SAFETY: the parameter of CKM_AES_GCM is a CK_GCM_PARAMS with an IV of `ulIvLen` bytes.
        let iv = unsafe {
            let params = (*mechanism).pParameter.cast::<CK_GCM_PARAMS>();
            std::slice::from_raw_parts_mut((*params).pIv, (*params).ulIvLen as usize)
        };
        if iv.iter().any(|byte| *byte != 0) {
            return CKR_MECHANISM_PARAM_INVALID;
        }
        let Some(random) = real().C_GenerateRandom else { return CKR_FUNCTION_NOT_SUPPORTED };
        // SAFETY: `iv` has room for `iv.len()` bytes.
        let code = unsafe { random(session, iv.as_mut_ptr(), iv.len() as CK_ULONG) };
        if code != CKR_OK {
            return code;
        }
    }
    // SAFETY: the caller's arguments are passed on.
    unsafe { function(session, mechanism, key) }
}

fn load() -> Option<FunctionLists> {
    let is_nss = std::env::var_os(nss::PARAMETERS_VARIABLE).is_some();
    let path = if is_nss { nss::find_softoken()? } else { softhsm::module() };
    // SAFETY: loading runs only the real module's own initializers.
    let library = unsafe { Pkcs11::new(path) }.ok()?;
    let mut list = std::ptr::null_mut();
    // SAFETY: `list` has room for a pointer.
    let code = unsafe { library.C_GetFunctionList(&mut list) };
    if code != CKR_OK || list.is_null() {
        return None;
    }
    // SAFETY: the call succeeded, so `list` points to a function list.
    let real = unsafe { *list };
    let mut proxy = install_wrappers(real);
    proxy.C_Initialize = Some(C_Initialize);
    proxy.C_GetTokenInfo = Some(C_GetTokenInfo);
    proxy.C_FindObjectsInit = Some(C_FindObjectsInit);
    proxy.C_FindObjects = Some(C_FindObjects);
    proxy.C_GetMechanismList = Some(C_GetMechanismList);
    proxy.C_EncryptInit = Some(C_EncryptInit);
    Some(FunctionLists { _library: library, real, proxy: Mutex::new(proxy) })
}

/// The entry point of a PKCS#11 module.
///
/// # Safety
/// `list` is null or has room for a pointer.
#[unsafe(no_mangle)]
#[expect(unreachable_pub, reason = "exported by its name")]
pub unsafe extern "C" fn C_GetFunctionList(list: CK_FUNCTION_LIST_PTR_PTR) -> CK_RV {
    if list.is_null() {
        return CKR_ARGUMENTS_BAD;
    }
    let Some(lists) = lists() else { return CKR_GENERAL_ERROR };
    let proxy = std::ptr::from_mut(&mut *lists.proxy.lock());
    // SAFETY: `list` is not null, so it has room for a pointer. The function list lives in a
    // static.
    unsafe { *list = proxy };
    CKR_OK
}
