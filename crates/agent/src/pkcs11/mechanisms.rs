//! The mechanisms of a key, and the operation that each becomes.
//!
//! The agent verifies every signature. An ARN alone does not fix a public key: after a restore, a
//! key that awaited its import can get other material.

use conclave_crypto::ec::Curve;
use conclave_crypto::ecdsa_signature::der_to_raw;
use conclave_crypto::rsa::{Padding, Scheme};
use conclave_crypto::{Hash, SigningInput, ecdh, ecdsa, ed25519, rsa};
use conclave_kms::{AwsEnum, EncryptionAlgorithm, KeyAgreementAlgorithm, SigningAlgorithm};
use conclave_pkcs11_wire::{Mechanism, digest_info_prefix};
use conclave_proto::v1;
use cryptoki_sys::{
    CK_MECHANISM_TYPE, CK_ULONG, CKG_MGF1_SHA1, CKG_MGF1_SHA256, CKG_MGF1_SHA384, CKG_MGF1_SHA512,
    CKM_ECDH1_DERIVE, CKM_ECDSA, CKM_EDDSA, CKM_RSA_PKCS, CKM_RSA_PKCS_OAEP, CKM_RSA_PKCS_PSS,
    CKM_SHA_1, CKM_SHA256, CKM_SHA384, CKM_SHA512, CKR_DATA_INVALID, CKR_DATA_LEN_RANGE,
    CKR_DEVICE_ERROR, CKR_ENCRYPTED_DATA_LEN_RANGE, CKR_MECHANISM_INVALID,
    CKR_MECHANISM_PARAM_INVALID,
};

use super::failure::Failure;
use super::public_key::{Algorithm, PublicKey};
use crate::cluster::{CallError, Cluster};

const HASHES: [Hash; 3] = [Hash::Sha256, Hash::Sha384, Hash::Sha512];
/// A longer input is a message that the program has not hashed. Only its start would be signed.
const ECDSA_INPUT_BYTES_MAX: usize = Hash::Sha512.digest_len();
/// The first byte of a point with both coordinates (SEC 1, 2.3.3).
const UNCOMPRESSED: u8 = 4;
const OAEP_SHA_1: Mechanism =
    Mechanism { kind: CKM_RSA_PKCS_OAEP, hash: CKM_SHA_1, mgf: CKG_MGF1_SHA1, salt_len: 0 };
const OAEP_SHA_256: Mechanism = Mechanism { hash: CKM_SHA256, mgf: CKG_MGF1_SHA256, ..OAEP_SHA_1 };

/// The library adds the mechanisms that hash.
pub(super) fn list_mechanisms(algorithm: &Algorithm) -> Vec<Mechanism> {
    match algorithm {
        Algorithm::RsaSign(_) => {
            [Mechanism::plain(CKM_RSA_PKCS)].into_iter().chain(HASHES.map(pss)).collect()
        }
        Algorithm::RsaDecrypt(_) => vec![OAEP_SHA_1, OAEP_SHA_256],
        Algorithm::Ecdsa(_) => vec![Mechanism::plain(CKM_ECDSA)],
        Algorithm::Ed25519(_) => vec![Mechanism::plain(CKM_EDDSA)],
        Algorithm::Ecdh(_) => vec![Mechanism::plain(CKM_ECDH1_DERIVE)],
    }
}

/// Signs, decrypts or derives with one call of the cluster.
pub(super) async fn perform(
    cluster: &dyn Cluster,
    key: &PublicKey,
    mechanism: Mechanism,
    data: Vec<u8>,
) -> Result<Vec<u8>, Failure> {
    if !list_mechanisms(&key.algorithm).contains(&mechanism) {
        let reason = "the key has no such mechanism; `pkcs11-tool --list-mechanisms` shows its own";
        return Err(Failure::new(CKR_MECHANISM_INVALID, reason));
    }
    let remote = RemoteKey { cluster, arn: &key.arn };
    match &key.algorithm {
        Algorithm::RsaSign(public) => remote.sign_rsa(public, mechanism, &data).await,
        Algorithm::RsaDecrypt(size) => remote.decrypt_oaep(*size, mechanism, data).await,
        Algorithm::Ecdsa(public) => remote.sign_ecdsa(public, &data).await,
        Algorithm::Ed25519(public) => remote.sign_ed25519(public, &data).await,
        Algorithm::Ecdh(curve) => remote.derive_ecdh(*curve, &key.spki, &data).await,
    }
}

struct RemoteKey<'a> {
    cluster: &'a dyn Cluster,
    arn: &'a str,
}

impl RemoteKey<'_> {
    async fn sign_rsa(
        &self,
        public: &rsa::VerifyingKey,
        mechanism: Mechanism,
        data: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let (scheme, digest) = parse_rsa_input(mechanism, data)?;
        let algorithm = match (scheme.padding, scheme.hash) {
            (Padding::Pss, Hash::Sha256) => SigningAlgorithm::RsassaPssSha256,
            (Padding::Pss, Hash::Sha384) => SigningAlgorithm::RsassaPssSha384,
            (Padding::Pss, Hash::Sha512) => SigningAlgorithm::RsassaPssSha512,
            (Padding::Pkcs1v15, Hash::Sha256) => SigningAlgorithm::RsassaPkcs1Sha256,
            (Padding::Pkcs1v15, Hash::Sha384) => SigningAlgorithm::RsassaPkcs1Sha384,
            (Padding::Pkcs1v15, Hash::Sha512) => SigningAlgorithm::RsassaPkcs1Sha512,
        };
        let input = SigningInput::Digest(digest);
        let signature = self.sign(algorithm, input).await?;
        public.verify(scheme, input, &signature).map_err(|_| foreign_signature())?;
        Ok(signature)
    }

    async fn sign_ecdsa(
        &self,
        public: &ecdsa::VerifyingKey,
        data: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        if !(1..=ECDSA_INPUT_BYTES_MAX).contains(&data.len()) {
            let reason = format!(
                "CKM_ECDSA signs a digest of at most {ECDSA_INPUT_BYTES_MAX} bytes, not {} bytes; hash the data first",
                data.len()
            );
            return Err(Failure::new(CKR_DATA_LEN_RANGE, reason));
        }
        let curve = public.curve();
        let algorithm = match curve.hash() {
            Hash::Sha256 => SigningAlgorithm::EcdsaSha256,
            Hash::Sha384 => SigningAlgorithm::EcdsaSha384,
            Hash::Sha512 => SigningAlgorithm::EcdsaSha512,
        };
        let digest = fit_digest(data, curve.hash().digest_len());
        let input = SigningInput::Digest(&digest);
        let signature = self.sign(algorithm, input).await?;
        public.verify(input, &signature).map_err(|_| foreign_signature())?;
        Ok(der_to_raw(&signature, curve.field_len()).ok_or_else(CallError::malformed)?)
    }

    async fn sign_ed25519(
        &self,
        public: &ed25519::VerifyingKey,
        data: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        if data.is_empty() {
            return Err(Failure::new(CKR_DATA_LEN_RANGE, "Conclave signs no empty message"));
        }
        let signature =
            self.sign(SigningAlgorithm::Ed25519Sha512, SigningInput::Message(data)).await?;
        public.verify(data, &signature).map_err(|_| foreign_signature())?;
        Ok(signature)
    }

    async fn sign(
        &self,
        algorithm: SigningAlgorithm,
        input: SigningInput<'_>,
    ) -> Result<Vec<u8>, CallError> {
        let (message_type, message) = match input {
            SigningInput::Message(message) => ("RAW", message),
            SigningInput::Digest(digest) => ("DIGEST", digest),
        };
        let request = v1::SignRequest {
            key_id: self.arn.to_owned(),
            message: message.to_vec(),
            message_type: message_type.to_owned(),
            signing_algorithm: algorithm.name().to_owned(),
            ..Default::default()
        };
        Ok(self.cluster.call(request).await?.signature)
    }

    async fn decrypt_oaep(
        &self,
        size: rsa::Size,
        mechanism: Mechanism,
        ciphertext_blob: Vec<u8>,
    ) -> Result<Vec<u8>, Failure> {
        if ciphertext_blob.len() != size.modulus_len() {
            let reason = format!(
                "a ciphertext of this key has {} bytes, not {}; check the key and the file",
                size.modulus_len(),
                ciphertext_blob.len()
            );
            return Err(Failure::new(CKR_ENCRYPTED_DATA_LEN_RANGE, reason));
        }
        let algorithm = match mechanism {
            OAEP_SHA_1 => EncryptionAlgorithm::RsaesOaepSha1,
            _ => EncryptionAlgorithm::RsaesOaepSha256,
        };
        let request = v1::DecryptRequest {
            key_id: self.arn.to_owned(),
            ciphertext_blob,
            encryption_algorithm: algorithm.name().to_owned(),
            ..Default::default()
        };
        Ok(self.cluster.call(request).await?.plaintext)
    }

    async fn derive_ecdh(
        &self,
        curve: Curve,
        own_spki: &[u8],
        point: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let Some(public_key) =
            parse_peer_point(curve, own_spki, point).map(|peer| peer.spki().to_vec())
        else {
            let reason = format!("the other party's key is not an uncompressed point on {curve}");
            return Err(Failure::new(CKR_MECHANISM_PARAM_INVALID, reason));
        };
        let request = v1::DeriveSharedSecretRequest {
            key_id: self.arn.to_owned(),
            key_agreement_algorithm: KeyAgreementAlgorithm::Ecdh.name().to_owned(),
            public_key,
            ..Default::default()
        };
        Ok(self.cluster.call(request).await?.shared_secret)
    }
}

/// The only form of PSS that Sign has: MGF1 with the same hash function, and a salt of its length.
fn pss(hash: Hash) -> Mechanism {
    let salt_len = hash.digest_len() as CK_ULONG;
    let mgf = match hash {
        Hash::Sha256 => CKG_MGF1_SHA256,
        Hash::Sha384 => CKG_MGF1_SHA384,
        Hash::Sha512 => CKG_MGF1_SHA512,
    };
    Mechanism { kind: CKM_RSA_PKCS_PSS, hash: hash_mechanism(hash), mgf, salt_len }
}

fn hash_mechanism(hash: Hash) -> CK_MECHANISM_TYPE {
    match hash {
        Hash::Sha256 => CKM_SHA256,
        Hash::Sha384 => CKM_SHA384,
        Hash::Sha512 => CKM_SHA512,
    }
}

/// Returns the scheme and the digest. `CKM_RSA_PKCS` names its hash function only in the data.
fn parse_rsa_input(mechanism: Mechanism, data: &[u8]) -> Result<(Scheme, &[u8]), Failure> {
    for hash in HASHES {
        if mechanism == pss(hash) {
            if data.len() != hash.digest_len() {
                let reason = "CKM_RSA_PKCS_PSS signs a digest; hash the data first";
                return Err(Failure::new(CKR_DATA_LEN_RANGE, reason));
            }
            return Ok((Scheme { padding: Padding::Pss, hash }, data));
        }
        if mechanism.kind == CKM_RSA_PKCS
            && let Some(prefix) = digest_info_prefix(hash_mechanism(hash))
            && let Some(digest) = data.strip_prefix(prefix)
            && digest.len() == hash.digest_len()
        {
            return Ok((Scheme { padding: Padding::Pkcs1v15, hash }, digest));
        }
    }
    let reason = "CKM_RSA_PKCS signs only a DigestInfo of SHA-256, SHA-384 or SHA-512; choose one of them in the program";
    Err(Failure::new(CKR_DATA_INVALID, reason))
}

/// Turns an uncompressed point into a public key on the curve of `own_spki`. PKCS#11 wants the
/// bare point, but some programs wrap it in an OCTET STRING, like `CKA_EC_POINT`.
fn parse_peer_point(curve: Curve, own_spki: &[u8], data: &[u8]) -> Option<ecdh::PublicKey> {
    let point_len = 1 + 2 * curve.field_len();
    let (wrapper, point) = data.split_at(data.len().checked_sub(point_len)?);
    let is_well_formed = match *wrapper {
        [] => true,
        [0x04, len @ 0..0x80] | [0x04, 0x81, len @ 0x80..=0xff] => usize::from(len) == point_len,
        _ => false,
    };
    if !is_well_formed || point[0] != UNCOMPRESSED {
        return None;
    }
    let head = &own_spki[..own_spki.len().checked_sub(point_len)?];
    ecdh::PublicKey::from_spki(curve, &[head, point].concat()).ok()
}

/// Programs choose their own hash function, but Sign takes only the length of the curve's. ECDSA
/// reads the leftmost bits of a digest as a number, and the result is the same number.
fn fit_digest(digest: &[u8], len: usize) -> Vec<u8> {
    let kept = &digest[..len.min(digest.len())];
    let mut fitted = vec![0; len - kept.len()];
    fitted.extend_from_slice(kept);
    fitted
}

fn foreign_signature() -> Failure {
    let reason = "the signature does not match the token's public key; if the key has new material, restart the agent and the program";
    Failure::new(CKR_DEVICE_ERROR, reason)
}
