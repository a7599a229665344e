//! A function list that refuses every call. Hosts call entries without a check for null.

use cryptoki_sys::{CK_FUNCTION_LIST, CK_RV, CKR_FUNCTION_NOT_SUPPORTED};

use crate::info::CRYPTOKI_VERSION;

/// Defines a generic function for each number of arguments, and assigns it to the listed entries.
macro_rules! refuse_all {
    ($($function:ident($($argument:ident),*): $($entry:ident)*;)*) => {
        $(extern "C" fn $function<$($argument),*>($(_: $argument),*) -> CK_RV {
            CKR_FUNCTION_NOT_SUPPORTED
        })*

        pub(crate) const UNSUPPORTED: CK_FUNCTION_LIST = CK_FUNCTION_LIST {
            version: CRYPTOKI_VERSION,
            $($($entry: Some($function),)*)*
        };
    };
}

refuse_all! {
    refuse_1(A):
        C_Initialize C_Finalize C_GetInfo C_GetFunctionList C_CloseSession C_CloseAllSessions
        C_Logout C_FindObjectsFinal C_GetFunctionStatus C_CancelFunction;
    refuse_2(A, B):
        C_GetSlotInfo C_GetTokenInfo C_GetSessionInfo C_DestroyObject C_DigestInit C_DigestKey;
    refuse_3(A, B, C):
        C_GetSlotList C_GetMechanismList C_GetMechanismInfo C_InitPIN C_GetOperationState
        C_GetObjectSize C_FindObjectsInit C_EncryptInit C_EncryptFinal C_DecryptInit C_DecryptFinal
        C_DigestUpdate C_DigestFinal C_SignInit C_SignUpdate C_SignFinal C_SignRecoverInit
        C_VerifyInit C_VerifyUpdate C_VerifyFinal C_VerifyRecoverInit C_SeedRandom C_GenerateRandom
        C_WaitForSlotEvent;
    refuse_4(A, B, C, D):
        C_InitToken C_Login C_CreateObject C_GetAttributeValue C_SetAttributeValue C_FindObjects;
    refuse_5(A, B, C, D, E):
        C_SetPIN C_OpenSession C_SetOperationState C_CopyObject C_Encrypt C_EncryptUpdate C_Decrypt
        C_DecryptUpdate C_Digest C_Sign C_SignRecover C_Verify C_VerifyRecover C_DigestEncryptUpdate
        C_DecryptDigestUpdate C_SignEncryptUpdate C_DecryptVerifyUpdate C_GenerateKey;
    refuse_6(A, B, C, D, E, F):
        C_WrapKey C_DeriveKey;
    refuse_8(A, B, C, D, E, F, G, H):
        C_GenerateKeyPair C_UnwrapKey;
}
