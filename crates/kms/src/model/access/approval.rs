//! The signatures of approvers.

use conclave_pki::mask_certificate;
use conclave_proto::audit::ApprovalSignature;
use webpki::EndEntityCert;
use webpki::aws_lc_rs::{
    ECDSA_P256_SHA256, ECDSA_P384_SHA384, ED25519, RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
};

/// The bytes that an approver signs. The label keeps the signature useless in a TLS handshake.
pub fn approval_message(statement: &[u8]) -> Vec<u8> {
    [b"conclave approval v1\0", statement].concat()
}

/// Whether the key of the approver's certificate has signed `statement`. Checks neither the issuer
/// nor the name of the certificate.
pub fn verify_approval(statement: &[u8], signed: &ApprovalSignature) -> bool {
    let (der, message) = (mask_certificate(&signed.certificate), approval_message(statement));
    let Ok(certificate) = EndEntityCert::try_from(&der) else { return false };
    [ECDSA_P256_SHA256, ECDSA_P384_SHA384, ED25519, RSA_PSS_2048_8192_SHA256_LEGACY_KEY]
        .into_iter()
        .any(|algorithm| {
            certificate.verify_signature(algorithm, &message, &signed.signature).is_ok()
        })
}
