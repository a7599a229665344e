//! Turns the outcome of a call into its code, so that no panic reaches the host.

use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cryptoki_sys::{CK_RV, CKR_GENERAL_ERROR, CKR_OK};

use crate::module::Module;
use crate::state::with_module;

// The crate libc lacks these two for Linux.
const PTHREAD_CANCEL_DISABLE: c_int = 1;
unsafe extern "C" {
    safe fn pthread_setcancelstate(state: c_int, previous: &mut c_int) -> c_int;
}

/// Also defers `pthread_cancel`, which would abort the host if it unwound a call that waits.
pub(super) fn catch(call: impl FnOnce() -> Result<(), CK_RV>) -> CK_RV {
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

pub(super) fn locked(call: impl FnOnce(&mut Module) -> Result<(), CK_RV>) -> CK_RV {
    catch(|| with_module(call))
}
