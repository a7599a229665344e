//! Tokens of NSS's software module, softoken, for tests.
//!
//! Softoken takes its directory in a field of `C_Initialize` that the standard reserves. So a node
//! loads the proxy ([`module`]), which passes this field and forwards all calls.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::ptr::null_mut;

use conclave_prerequisites::has;
use cryptoki_sys::*;
use parking_lot::Mutex;

use crate::CONTROL_VARIABLE;

/// Makes the proxy load softoken with these parameters, instead of SoftHSM.
pub(crate) const PARAMETERS_VARIABLE: &str = "CONCLAVE_HSM_FAULTS_NSS";
/// The slot of the database. Slot 1 has no persistent objects.
const SLOT: CK_SLOT_ID = 2;

/// The module for a process with [`Nss::env`].
pub fn module() -> PathBuf {
    crate::module_path()
}

/// Returns `false`, and reports the skipped test, if NSS is not installed.
pub fn ready() -> bool {
    has("NSS", find_softoken().is_some())
}

/// A database with one token. All methods panic after a failure.
#[derive(Debug)]
pub struct Nss {
    dir: PathBuf,
    label: String,
    pin: String,
}

impl Nss {
    /// Creates the token `label` in a new directory.
    pub fn create(dir: &Path, label: &str, pin: &str) -> Self {
        std::fs::create_dir_all(dir).expect("the directory can be written");
        let nss = Self { dir: dir.to_owned(), label: label.to_owned(), pin: pin.to_owned() };
        nss.with_login(CKU_SO, "", |list, session| {
            let init_pin = list.C_InitPIN.expect("NSS has the function");
            // SAFETY: the pointer has the given length, and NSS only reads it.
            unsafe { init_pin(session, pin.as_ptr().cast_mut(), pin.len() as CK_ULONG) }
        });
        nss
    }

    /// Imports an HMAC key that is fit for a key store.
    pub fn import_secret(&self, label: &str, value: &[u8; 32]) {
        let class = CKO_SECRET_KEY.to_ne_bytes();
        let key_type = CKK_GENERIC_SECRET.to_ne_bytes();
        let mut values: Vec<(CK_ATTRIBUTE_TYPE, &[u8])> = vec![
            (CKA_CLASS, &class),
            (CKA_KEY_TYPE, &key_type),
            (CKA_LABEL, label.as_bytes()),
            (CKA_ID, label.as_bytes()),
            (CKA_VALUE, value),
        ];
        values.extend([CKA_TOKEN, CKA_PRIVATE, CKA_SENSITIVE, CKA_SIGN].map(|it| (it, &[1][..])));
        let unset = [CKA_EXTRACTABLE, CKA_MODIFIABLE, CKA_DERIVE, CKA_DECRYPT, CKA_UNWRAP];
        values.extend(unset.map(|it| (it, &[0][..])));
        let attribute = |(type_, bytes): (CK_ATTRIBUTE_TYPE, &[u8])| CK_ATTRIBUTE {
            type_,
            pValue: bytes.as_ptr().cast_mut().cast(),
            ulValueLen: bytes.len() as CK_ULONG,
        };
        let mut template: Vec<_> = values.into_iter().map(attribute).collect();
        self.with_login(CKU_USER, &self.pin, |list, session| {
            let create = list.C_CreateObject.expect("NSS has the function");
            // SAFETY: each attribute points to a live value of its length, which NSS only reads.
            unsafe { create(session, template.as_mut_ptr(), template.len() as CK_ULONG, &mut 0) }
        });
    }

    /// The variables that lead [`module`] to this token.
    pub fn env(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            (PARAMETERS_VARIABLE.to_owned(), self.parameters()),
            (CONTROL_VARIABLE.to_owned(), self.dir.join("faults").display().to_string()),
        ])
    }

    fn parameters(&self) -> String {
        format!("configdir='sql:{}' dbTokenDescription='{}'", self.dir.display(), self.label)
    }

    fn with_login(
        &self,
        user: CK_USER_TYPE,
        pin: &str,
        work: impl FnOnce(&CK_FUNCTION_LIST, CK_SESSION_HANDLE) -> CK_RV,
    ) {
        // The module's state is global, and it stays loaded.
        static LIBRARY: Mutex<Option<Pkcs11>> = Mutex::new(None);
        let mut library = LIBRARY.lock();
        let library = library.get_or_insert_with(|| {
            let path = find_softoken().expect("Debian: apt-get install libnss3");
            // SAFETY: loading runs only NSS's own initializers.
            unsafe { Pkcs11::new(path) }.expect("NSS can be loaded")
        });
        let has = "NSS has the function";
        // SAFETY: each output has room for its value, and the PIN has the given length.
        unsafe {
            let mut list = null_mut();
            assert_eq!(library.C_GetFunctionList(&mut list), CKR_OK);
            let list = &*list;
            assert_eq!(initialize(list, &self.parameters()), CKR_OK);
            let mut session = 0;
            let flags = CKF_SERIAL_SESSION | CKF_RW_SESSION;
            let open = list.C_OpenSession.expect(has);
            assert_eq!(open(SLOT, flags, null_mut(), None, &mut session), CKR_OK);
            let log_in = list.C_Login.expect(has);
            assert_eq!(
                log_in(session, user, pin.as_ptr().cast_mut(), pin.len() as CK_ULONG),
                CKR_OK
            );
            assert_eq!(work(list, session), CKR_OK);
            assert_eq!(list.C_Finalize.expect(has)(null_mut()), CKR_OK);
        }
    }
}

pub(crate) fn find_softoken() -> Option<PathBuf> {
    let dir = PathBuf::from(format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    let dirs = [dir.join("nss"), dir, "/usr/lib64".into()];
    dirs.into_iter().map(|dir| dir.join("libsoftokn3.so")).find(|path| path.exists())
}

/// Calls softoken's `C_Initialize`, whose arguments have one field more than the standard's.
pub(crate) fn initialize(list: &CK_FUNCTION_LIST, parameters: &str) -> CK_RV {
    #[repr(C)]
    struct Arguments {
        mutex_functions: [CK_VOID_PTR; 4],
        flags: CK_FLAGS,
        parameters: *const std::ffi::c_char,
        reserved: CK_VOID_PTR,
    }
    let (Some(function), Ok(text)) = (list.C_Initialize, CString::new(parameters)) else {
        return CKR_ARGUMENTS_BAD;
    };
    let mut arguments = Arguments {
        mutex_functions: [null_mut(); 4],
        flags: CKF_OS_LOCKING_OK,
        parameters: text.as_ptr(),
        reserved: null_mut(),
    };
    // SAFETY: the arguments have softoken's layout, and outlive the call.
    unsafe { function((&raw mut arguments).cast()) }
}
