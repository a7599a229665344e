//! Bindings to aws-lc functions that aws-lc-rs does not wrap: Ed25519ph, ML-DSA over an external µ,
//! and the expansion of ML-KEM seeds.
//!
//! **Architecture invariant:** this module has the only `unsafe` code of the crate. Every pointer
//! argument comes from a reference or array that outlives the call, and has a checked length. Every
//! returned object is owned by a type with a `Drop`. A failed call reports no details.

#![expect(unsafe_code, reason = "calls C functions that aws-lc-rs does not wrap")]
#![expect(clippy::disallowed_methods, reason = "passes private keys to aws-lc")]

use std::mem::MaybeUninit;
use std::ptr::{self, NonNull};

use aws_lc_sys as sys;

use crate::secret::Secret;

/// Length of an Ed25519 signature, in bytes.
const ED25519_SIGNATURE_LEN: usize = 64;
/// Length of ML-DSA's µ, in bytes (FIPS 204, Algorithm 7).
pub const MU_LEN: usize = 64;

/// Signs a SHA-512 `digest` with Ed25519ph (RFC 8032, 5.1) and an empty context.
///
/// `public` must be the public key of `seed`. Signing with a different public key would leak the
/// private key.
pub(crate) fn ed25519ph_sign(
    seed: &[u8; 32],
    public: &[u8; 32],
    digest: &[u8; 64],
) -> Option<[u8; ED25519_SIGNATURE_LEN]> {
    sys::init();
    let mut private = Secret::zeroed(64);
    let (seed_half, public_half) = private.expose_mut().split_at_mut(32);
    seed_half.copy_from_slice(seed);
    public_half.copy_from_slice(public);
    let mut signature = [0; ED25519_SIGNATURE_LEN];
    // SAFETY: the function writes 64 bytes to `out_sig`. It reads 64 bytes of `digest`, 64 bytes of
    // `private_key` (the seed, then the public key) and no bytes of the empty context. All three
    // buffers are 64 bytes long.
    let result = unsafe {
        sys::ED25519ph_sign_digest(
            signature.as_mut_ptr(),
            digest.as_ptr(),
            private.expose().as_ptr(),
            ptr::null(),
            0,
        )
    };
    succeeded(result).then_some(signature)
}

/// Verifies an Ed25519ph signature over a SHA-512 `digest`.
pub(crate) fn ed25519ph_verify(
    public: &[u8; 32],
    digest: &[u8; 64],
    signature: &[u8; ED25519_SIGNATURE_LEN],
) -> bool {
    sys::init();
    // SAFETY: the function reads 64 bytes of `digest`, 64 of `signature`, 32 of `public_key` and no
    // bytes of the empty context. The arrays have exactly these lengths.
    let result = unsafe {
        sys::ED25519ph_verify_digest(
            digest.as_ptr(),
            signature.as_ptr(),
            public.as_ptr(),
            ptr::null(),
            0,
        )
    };
    succeeded(result)
}

/// aws-lc's numeric id of an ML-DSA or ML-KEM parameter set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Nid(i32);

impl Nid {
    pub(crate) const ML_DSA_44: Self = Self(sys::NID_MLDSA44);
    pub(crate) const ML_DSA_65: Self = Self(sys::NID_MLDSA65);
    pub(crate) const ML_DSA_87: Self = Self(sys::NID_MLDSA87);
    pub(crate) const ML_KEM_512: Self = Self(sys::NID_MLKEM512);
    pub(crate) const ML_KEM_768: Self = Self(sys::NID_MLKEM768);
    pub(crate) const ML_KEM_1024: Self = Self(sys::NID_MLKEM1024);
}

/// An ML-DSA key, private or public, that takes µ in place of a message.
pub(crate) struct MuKey(Pkey);

impl MuKey {
    /// Expands `seed` to a private key.
    pub(crate) fn private(parameters: Nid, seed: &[u8; 32]) -> Option<Self> {
        sys::init();
        // SAFETY: the function copies `seed.len()` bytes from `seed`, and returns null or a new
        // object owned by the caller.
        let key = unsafe {
            sys::EVP_PKEY_pqdsa_new_raw_private_key(parameters.0, seed.as_ptr(), seed.len())
        };
        Pkey::from_raw(key).map(Self)
    }

    /// Parses a raw public key.
    pub(crate) fn public(parameters: Nid, raw: &[u8]) -> Option<Self> {
        sys::init();
        // SAFETY: as in `private`.
        let key = unsafe {
            sys::EVP_PKEY_pqdsa_new_raw_public_key(parameters.0, raw.as_ptr(), raw.len())
        };
        Pkey::from_raw(key).map(Self)
    }

    /// Signs `mu`. `len` must be the signature length of the parameter set.
    pub(crate) fn sign(&self, mu: &[u8; MU_LEN], len: usize) -> Option<Vec<u8>> {
        let context = Context::new(&self.0)?;
        let mut signature = vec![0; len];
        let mut written = signature.len();
        // SAFETY: `context` and its key are live, and only this thread uses `context`.
        // `EVP_PKEY_sign` reads `MU_LEN` bytes of `mu` and writes at most `written` bytes, or fails
        // if the signature is longer.
        let result = unsafe {
            sys::EVP_PKEY_sign_init(context.0.as_ptr()) == 1
                && sys::EVP_PKEY_sign(
                    context.0.as_ptr(),
                    signature.as_mut_ptr(),
                    &mut written,
                    mu.as_ptr(),
                    mu.len(),
                ) == 1
        };
        (succeeded(result.into()) && written == len).then_some(signature)
    }

    /// Verifies `signature` over `mu`.
    pub(crate) fn verify(&self, mu: &[u8; MU_LEN], signature: &[u8]) -> bool {
        let Some(context) = Context::new(&self.0) else { return false };
        // SAFETY: `context` and its key are live, and only this thread uses `context`.
        // `EVP_PKEY_verify` reads both slices within the given lengths.
        let result = unsafe {
            sys::EVP_PKEY_verify_init(context.0.as_ptr()) == 1
                && sys::EVP_PKEY_verify(
                    context.0.as_ptr(),
                    signature.as_ptr(),
                    signature.len(),
                    mu.as_ptr(),
                    mu.len(),
                ) == 1
        };
        succeeded(result.into())
    }
}

/// Expands the seed in an ML-KEM PKCS#8 to the raw encapsulation and decapsulation keys (FIPS 203,
/// Algorithm 16). Returns `None` if the parameter set or a key length differs from the arguments.
pub(crate) fn expand_ml_kem(
    parameters: Nid,
    pkcs8: &[u8],
    encapsulation_len: usize,
    decapsulation_len: usize,
) -> Option<(Vec<u8>, Secret)> {
    sys::init();
    let mut reader = MaybeUninit::<sys::CBS>::uninit();
    // SAFETY: `CBS_init` fully initializes `reader`. The parser reads only within `pkcs8`, which
    // outlives both calls, and returns null or a new object owned by the caller.
    let key = unsafe {
        sys::CBS_init(reader.as_mut_ptr(), pkcs8.as_ptr(), pkcs8.len());
        sys::EVP_parse_private_key(reader.as_mut_ptr())
    };
    let key = Pkey::from_raw(key)?;
    // SAFETY: both functions only read a live key, and a key of a different type is rejected.
    let is_expected_type = unsafe {
        sys::EVP_PKEY_id(key.0.as_ptr()) == sys::EVP_PKEY_KEM
            && sys::EVP_PKEY_kem_get_type(key.0.as_ptr()) == parameters.0
    };
    is_expected_type.then_some(())?;

    let mut public = vec![0; encapsulation_len];
    let mut private = Secret::zeroed(decapsulation_len);
    let (mut public_len, mut private_len) = (public.len(), private.len());
    // SAFETY: both functions write at most the given buffer length, and fail if the raw key is
    // longer.
    let result = unsafe {
        sys::EVP_PKEY_get_raw_public_key(key.0.as_ptr(), public.as_mut_ptr(), &mut public_len) == 1
            && sys::EVP_PKEY_get_raw_private_key(
                key.0.as_ptr(),
                private.expose_mut().as_mut_ptr(),
                &mut private_len,
            ) == 1
    };
    let has_expected_lengths = public_len == encapsulation_len && private_len == decapsulation_len;
    (succeeded(result.into()) && has_expected_lengths).then_some((public, private))
}

/// An owned `EVP_PKEY`.
struct Pkey(NonNull<sys::EVP_PKEY>);

// SAFETY: according to evp.h, an EVP_PKEY "may be used concurrently on multiple threads by
// non-mutating functions". This module never mutates a key after creation. Contexts change the
// key's reference count, but the count is atomic.
unsafe impl Send for Pkey {}
// SAFETY: as for `Send`.
unsafe impl Sync for Pkey {}

impl Pkey {
    /// Takes ownership of a key returned by aws-lc. Null means failure.
    fn from_raw(key: *mut sys::EVP_PKEY) -> Option<Self> {
        let key = NonNull::new(key).map(Self);
        if key.is_none() {
            clear_errors();
        }
        key
    }
}

impl Drop for Pkey {
    fn drop(&mut self) {
        // SAFETY: the object is owned and live, and is never used again.
        unsafe { sys::EVP_PKEY_free(self.0.as_ptr()) }
    }
}

/// An owned `EVP_PKEY_CTX` for a single operation. A context never leaves the function that created
/// it.
struct Context(NonNull<sys::EVP_PKEY_CTX>);

impl Context {
    fn new(key: &Pkey) -> Option<Self> {
        // SAFETY: the key is live, and the context takes a counted reference to the key. No engine
        // is passed. The result is null or a new object owned by the caller.
        let context = unsafe { sys::EVP_PKEY_CTX_new(key.0.as_ptr(), ptr::null_mut()) };
        NonNull::new(context).map(Self)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the object is owned and live, and is never used again.
        unsafe { sys::EVP_PKEY_CTX_free(self.0.as_ptr()) }
    }
}

/// Whether `code` means success. Clears the error queue after a failure.
fn succeeded(code: i32) -> bool {
    if code != 1 {
        clear_errors();
    }
    code == 1
}

/// Clears aws-lc's thread-local error queue, which we never read.
fn clear_errors() {
    // SAFETY: the function has no arguments and touches only thread-local state.
    unsafe { sys::ERR_clear_error() }
}
