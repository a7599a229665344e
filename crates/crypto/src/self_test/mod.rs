//! Power-on self-tests: a known-answer test for every algorithm.
//!
//! The tests run at every start of a node, to detect a faulty build, processor or memory before any
//! key is used. The caller decides how to react to a failure. `tests/` has many more vectors.

mod hex;
mod keys;

use std::fmt;
use std::panic::catch_unwind;

use self::hex::hex;
use crate::ed25519::SigningKey;
use crate::entropy::Entropy;
use crate::foreign_aead::ForeignCipher;
use crate::hpke::{HpkePrivateKey, hpke_open, hpke_seal};
use crate::secret::{Key, Secret};
use crate::signature::SigningInput;
use crate::x_wing::XWingPrivateKey;
use crate::{aead, blake3, hkdf, hmac_sha256, sha256, sharing};

/// An algorithm with a self-test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// SHA-256.
    Sha256,
    /// HMAC-SHA256.
    HmacSha256,
    /// HKDF-SHA256.
    HkdfSha256,
    /// XAES-256-GCM: encrypting and decrypting.
    Xaes256Gcm,
    /// Ed25519 and Ed25519ph: signing and verifying.
    Ed25519,
    /// HPKE, including X25519 and AES-256-GCM: encrypting and decrypting.
    Hpke,
    /// Shamir sharing: dealing and combining.
    Sharing,
    /// HMAC with every hash function available for user keys.
    Hmac,
    /// RSA signatures, PSS and PKCS #1 v1.5: signing and verifying.
    RsaSignatures,
    /// RSA OAEP: encrypting and decrypting.
    RsaOaep,
    /// ECDSA on each curve: signing and verifying.
    Ecdsa,
    /// ECDH on each curve.
    Ecdh,
    /// ML-DSA with each parameter set: from a seed, signing and verifying, also over µ.
    MlDsa,
    /// ML-KEM with each parameter set: from a seed, encapsulating and decapsulating.
    MlKem,
    /// AES key wrap with padding: wrapping and unwrapping.
    KeyWrap,
    /// AES-GCM and ChaCha20-Poly1305: decrypting.
    ForeignCiphers,
    /// HPKE with X-Wing: from a seed, encrypting and decrypting.
    XWing,
    /// BLAKE3.
    Blake3,
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sha256 => "SHA-256",
            Self::HmacSha256 => "HMAC-SHA256",
            Self::HkdfSha256 => "HKDF-SHA256",
            Self::Xaes256Gcm => "XAES-256-GCM",
            Self::Ed25519 => "Ed25519",
            Self::Hpke => "HPKE (X25519, AES-256-GCM)",
            Self::Sharing => "Shamir sharing",
            Self::Hmac => "HMAC (SHA-224 to SHA-512)",
            Self::RsaSignatures => "RSA signatures",
            Self::RsaOaep => "RSA OAEP",
            Self::Ecdsa => "ECDSA",
            Self::Ecdh => "ECDH",
            Self::MlDsa => "ML-DSA",
            Self::MlKem => "ML-KEM",
            Self::KeyWrap => "AES key wrap",
            Self::ForeignCiphers => "AES-GCM and ChaCha20-Poly1305",
            Self::XWing => "HPKE (X-Wing, AES-256-GCM)",
            Self::Blake3 => "BLAKE3",
        })
    }
}

/// A known-answer test: a computation and the expected output.
#[derive(Debug, Clone)]
pub struct KnownAnswer {
    /// The algorithm under test.
    pub algorithm: Algorithm,
    compute: fn() -> Option<Vec<u8>>,
    expected: Vec<u8>,
}

impl KnownAnswer {
    /// Corrupts the expected output, to test the handling of a failed self-test.
    #[doc(hidden)]
    pub fn corrupted(mut self) -> Self {
        self.expected.push(0);
        self
    }

    /// Runs the test. A panic counts as a failure.
    fn passes(&self) -> bool {
        catch_unwind(self.compute).ok().flatten().as_ref() == Some(&self.expected)
    }
}

/// The tests of all algorithms.
pub fn known_answers() -> Vec<KnownAnswer> {
    let answer = |algorithm, compute, expected: &[&[u8]]| KnownAnswer {
        algorithm,
        compute,
        expected: expected.concat(),
    };
    vec![
        answer(Algorithm::Sha256, sha256_of_abc, &[&SHA256_OF_ABC]),
        answer(Algorithm::HmacSha256, hmac_of_info, &[&OKM[..32]]),
        answer(Algorithm::HkdfSha256, hkdf_case_1, &[&PRK, &OKM]),
        answer(Algorithm::Xaes256Gcm, xaes_round_trip, &[NONCE, &CIPHERTEXT, PLAINTEXT]),
        answer(
            Algorithm::Ed25519,
            ed25519_pure_and_prehashed,
            &[&VERIFYING_KEY, &SIGNATURE, &PREHASHED],
        ),
        answer(
            Algorithm::Hpke,
            hpke_round_trip,
            &[&HPKE_ENCAPSULATED, &HPKE_CIPHERTEXT, HPKE_PLAINTEXT],
        ),
        answer(Algorithm::ForeignCiphers, foreign_ciphers, &[b"oldoldold"]),
        answer(Algorithm::Sharing, deal_and_combine, &[&SHARE_AT_2, &SHARED]),
        answer(Algorithm::Hmac, keys::macs, &keys::MACS),
        answer(Algorithm::RsaSignatures, keys::rsa_signatures, &[keys::PKCS1_SIGNATURE]),
        answer(Algorithm::RsaOaep, keys::rsa_oaep, &keys::OAEP_PLAINTEXTS),
        answer(Algorithm::Ecdsa, keys::ecdsa_every_curve, &[]),
        answer(Algorithm::Ecdh, keys::ecdh_every_curve, &keys::ECDH_SHARED),
        answer(Algorithm::MlDsa, keys::ml_dsa_every_set, &keys::ML_DSA_KEYS),
        answer(
            Algorithm::MlKem,
            keys::ml_kem_every_set,
            &[&keys::ML_KEM_KEYS.concat(), &keys::ML_KEM_SECRET],
        ),
        answer(Algorithm::KeyWrap, keys::key_wrap_round_trip, &[&keys::WRAPPED, &keys::MATERIAL]),
        answer(
            Algorithm::XWing,
            x_wing_round_trip,
            &[X_WING_PUBLIC, X_WING_ENCAPSULATED, &X_WING_SHARED, HPKE_PLAINTEXT],
        ),
        answer(Algorithm::Blake3, blake3_of_31_chunks, &[&BLAKE3_OF_31_CHUNKS]),
    ]
}

/// Runs the given tests.
///
/// # Errors
/// [`SelfTestFailed`], with the list of all failed algorithms.
pub fn check(answers: &[KnownAnswer]) -> Result<(), SelfTestFailed> {
    let failed: Vec<Algorithm> =
        answers.iter().filter(|answer| !answer.passes()).map(|answer| answer.algorithm).collect();
    if failed.is_empty() { Ok(()) } else { Err(SelfTestFailed { failed }) }
}

/// A self-test has failed, so the process must not use any key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("self-test failed: {}; replace the binary or the machine", list(.failed))]
pub struct SelfTestFailed {
    /// The failed algorithms; never empty.
    pub failed: Vec<Algorithm>,
}

fn list(failed: &[Algorithm]) -> String {
    failed.iter().map(Algorithm::to_string).collect::<Vec<_>>().join(", ")
}

/// FIPS 180-4's example.
const SHA256_OF_ABC: [u8; 32] =
    hex("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");

fn sha256_of_abc() -> Option<Vec<u8>> {
    Some(sha256(&[b"abc"]).to_vec())
}

/// The published vector for 31 KiB, which passes through the code for every width of SIMD.
const BLAKE3_OF_31_CHUNKS: [u8; 32] =
    hex("62b6960e1a44bcc1eb1a611a8d6235b6b4b78f32e7abc4fb4c6cdcce94895c47");

fn blake3_of_31_chunks() -> Option<Vec<u8>> {
    let input: Vec<u8> = (0..251).cycle().take(31 << 10).collect();
    Some(blake3(&[&input]).to_vec())
}

/// RFC 5869, test case 1.
const SALT: [u8; 13] = hex("000102030405060708090a0b0c");
const INFO: [u8; 10] = hex("f0f1f2f3f4f5f6f7f8f9");
const PRK: [u8; 32] = hex("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5");
const OKM: [u8; 42] =
    hex("3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf34007208d5b887185865");

#[expect(clippy::disallowed_methods, reason = "compares results with published vectors")]
fn hkdf_case_1() -> Option<Vec<u8>> {
    let prk = hkdf::extract(&SALT, &[0x0b; 22]);
    let mut out = [0; OKM.len()];
    hkdf::expand(&prk, &[&INFO], &mut out).ok()?;
    Some([prk.expose().as_slice(), &out].concat())
}

/// The first block of HKDF's output is, by definition, this tag.
fn hmac_of_info() -> Option<Vec<u8>> {
    Some(hmac_sha256(&Key::from_slice(&PRK).ok()?, &[&INFO, &[1]]).to_vec())
}

/// C2SP's first vector.
const NONCE: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWX";
const PLAINTEXT: &[u8] = b"XAES-256-GCM";
const CIPHERTEXT: [u8; 28] = hex("ce546ef63c9cc60765923609b33a9a1974e96e52daf2fcf7075e2271");

#[expect(clippy::disallowed_methods, reason = "compares results with published vectors")]
fn xaes_round_trip() -> Option<Vec<u8>> {
    let key = Key::from_slice(&[1; 32]).ok()?;
    let mut encrypted = aead::encrypt(&key, &mut FixedEntropy(NONCE), b"", PLAINTEXT);
    let decrypted = aead::decrypt(&key, b"", &encrypted).ok()?;
    let output = [&encrypted, decrypted.expose()].concat();
    *encrypted.last_mut()? ^= 1;
    aead::decrypt(&key, b"", &encrypted).is_err().then_some(output)
}

/// RFC 8032, section 7.1, test 2.
const SEED: [u8; 32] = hex("4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb");
const VERIFYING_KEY: [u8; 32] =
    hex("3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c");
const SIGNATURE: [u8; 64] = hex(concat!(
    "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da",
    "085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00"
));

/// RFC 8032, section 7.3: of "abc".
const PREHASHED_SEED: [u8; 32] =
    hex("833fe62409237b9d62ec77587520911e9a759cec1d19755b7da901b96dca3d42");
const PREHASHED: [u8; 64] = hex(concat!(
    "98a70222f0b8121aa9d30f813d683f809e462b469c7ff87639499bb94e6dae41",
    "31f85042463c2a355a2003d062adf5aaa10b8c61e636062aaad11c2a26083406"
));

fn ed25519_pure_and_prehashed() -> Option<Vec<u8>> {
    let key = SigningKey::from_seed(&Key::from_slice(&SEED).ok()?);
    let (public, signature) = (key.verifying_key(), key.sign(&[0x72]));
    public.verify(&[0x72], &signature).ok()?;
    public.verify(&[0x73], &signature).err()?;

    let key = SigningKey::from_seed(&Key::from_slice(&PREHASHED_SEED).ok()?);
    let prehashed = key.sign_prehashed(SigningInput::Message(b"abc")).ok()?;
    key.verifying_key().verify_prehashed(SigningInput::Message(b"abc"), &prehashed).ok()?;
    key.verifying_key().verify_prehashed(SigningInput::Message(b"abd"), &prehashed).err()?;
    Some([&public.as_bytes()[..], &signature, &prehashed].concat())
}

/// RFC 9180's base-mode vector for our suite. The copy in `tests/vectors` names the source.
const HPKE_PRIVATE: [u8; 32] =
    hex("497b4502664cfea5d5af0b39934dac72242a74f8480451e1aee7d6a53320333d");
const HPKE_EPHEMERAL: [u8; 32] =
    hex("2cd7c601cefb3d42a62b04b7a9041494c06c7843818e0ce28a8f704ae7ab20f9");
const HPKE_INFO: &[u8] = b"Ode on a Grecian Urn";
const HPKE_AAD: &[u8] = b"Count-0";
const HPKE_PLAINTEXT: &[u8] = b"Beauty is truth, truth beauty";
const HPKE_ENCAPSULATED: [u8; 32] =
    hex("6c93e09869df3402d7bf231bf540fadd35cd56be14f97178f0954db94b7fc256");
const HPKE_CIPHERTEXT: [u8; 45] = hex(concat!(
    "e5d84cd531cfb583096e7cfa9641bd3079cf3a91cda813c52deb5f512be993",
    "1980a41de125a925cdad859d5b7a"
));

#[expect(clippy::disallowed_methods, reason = "compares results with published vectors")]
fn hpke_round_trip() -> Option<Vec<u8>> {
    let key = HpkePrivateKey::from_bytes(&HPKE_PRIVATE).ok()?;
    let mut ephemeral = FixedEntropy(&HPKE_EPHEMERAL);
    let mut encrypted =
        hpke_seal(&key.public(), HPKE_INFO, HPKE_AAD, HPKE_PLAINTEXT, &mut ephemeral).ok()?;
    let decrypted = hpke_open(&key, HPKE_INFO, HPKE_AAD, &encrypted).ok()?;
    let output = [&encrypted, decrypted.expose()].concat();
    *encrypted.last_mut()? ^= 1;
    hpke_open(&key, HPKE_INFO, HPKE_AAD, &encrypted).is_err().then_some(output)
}

/// The first vector of draft-connolly-cfrg-xwing-kem. The copy in `tests/vectors` names the source.
const X_WING_SEED: [u8; 32] =
    hex("7f9c2ba4e88f827d616045507605853ed73b8093f6efbc88eb1a6eacfa66ef26");
const X_WING_EPHEMERAL: [u8; 64] = hex(concat!(
    "3cb1eea988004b93103cfb0aeefd2a686e01fa4a58e8a3639ca8a1e3f9ae57e2",
    "35b8cc873c23dc62b8d260169afa2f75ab916a58d974918835d25e6a435085b2"
));
const X_WING_PUBLIC: &[u8] = include_bytes!("vectors/x-wing.pk");
const X_WING_ENCAPSULATED: &[u8] = include_bytes!("vectors/x-wing.ct");
const X_WING_SHARED: [u8; 32] =
    hex("d2df0522128f09dd8e2c92b1e905c793d8f57a54c3da25861f10bf4ca613e384");

#[expect(clippy::disallowed_methods, reason = "compares results with published vectors")]
fn x_wing_round_trip() -> Option<Vec<u8>> {
    let key = XWingPrivateKey::from_seed(Key::from_slice(&X_WING_SEED).ok()?);
    let public = key.public();
    let ephemeral = || FixedEntropy(&X_WING_EPHEMERAL);
    let shared = public.shared_secret(&mut ephemeral())?;
    let mut encrypted = public.seal(HPKE_INFO, HPKE_AAD, HPKE_PLAINTEXT, &mut ephemeral()).ok()?;
    let decrypted = key.open(HPKE_INFO, HPKE_AAD, &encrypted).ok()?;
    let encapsulated = encrypted.get(..X_WING_ENCAPSULATED.len())?;
    let output = [public.as_bytes(), encapsulated, &shared, decrypted.expose()].concat();
    *encrypted.first_mut()? ^= 1;
    key.open(HPKE_INFO, HPKE_AAD, &encrypted).is_err().then_some(output)
}

/// Our own Shamir vector: 3 of 5 shares, where coefficient i is 7·i + 1. A second implementation in
/// `tests/` confirms the values.
const SHARED: [u8; 32] = hex("000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f");
const SHARE_AT_2: [u8; 32] =
    hex("2247a89d6da8c77211d96d98b3b682f74421e34da6e38ca2c1240bd36366c9bc");

#[expect(clippy::disallowed_methods, reason = "compares results with published vectors")]
fn deal_and_combine() -> Option<Vec<u8>> {
    let mut coefficients = Secret::zeroed(sharing::coefficients_len(3));
    for (coefficient, byte) in coefficients.expose_mut().iter_mut().zip(0_u8..) {
        *coefficient = byte.wrapping_mul(7).wrapping_add(1);
    }
    let secret = Key::from_slice(&SHARED).ok()?;
    let mut shares = sharing::deal(&secret, 3, &[1, 2, 3, 4, 5], &coefficients).ok()?;
    let kept = shares.split_off(2);
    let combined = sharing::combine(&kept).ok()?;
    Some([&shares[1].y.expose()[..], combined.expose()].concat())
}

/// Supplies the "random" bytes of a test vector, then zeros.
struct FixedEntropy(&'static [u8]);

impl Entropy for FixedEntropy {
    fn fill(&mut self, out: &mut [u8]) {
        let (now, later) = self.0.split_at(out.len().min(self.0.len()));
        out.fill(0);
        out[..now.len()].copy_from_slice(now);
        self.0 = later;
    }
}

/// The messages are from OpenSSL.
#[expect(clippy::disallowed_methods, reason = "compares results with published vectors")]
fn foreign_ciphers() -> Option<Vec<u8>> {
    const MESSAGES: [(ForeignCipher, [u8; 31]); 3] = [
        (
            ForeignCipher::Aes128Gcm,
            hex("000000000000000000000000124d1af0350306ce99d8efb431705cfc81b1c1"),
        ),
        (
            ForeignCipher::Aes256Gcm,
            hex("0000000000000000000000000e48e227430f68aec8ab637d7bba03d3b7ab6f"),
        ),
        (
            ForeignCipher::ChaCha20Poly1305,
            hex("00000000000000000000000090d58068f0368dd6bf01cfe642345c67228d0c"),
        ),
    ];
    let mut plaintexts = Vec::new();
    for (cipher, message) in MESSAGES {
        plaintexts.extend(cipher.decrypt(&[3; 32][..cipher.key_len()], b"aad", &message)?.expose());
    }
    Some(plaintexts)
}
