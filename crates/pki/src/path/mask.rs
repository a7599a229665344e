//! Hides from webpki the extensions that webpki refuses although they are valid.
//!
//! webpki refuses every name constraint on URIs or directory names, and every critical extension
//! about policies, and has no hook for either. So webpki gets a *masked* copy of a certificate, of
//! the same length and with one byte changed for each such item. Signatures are still verified over
//! the original bytes, and the hidden constraints are checked on the path that webpki finds.

use std::borrow::Cow;

use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use super::certificate::{CERTIFICATE_POLICIES, Certificate, INHIBIT_ANY_POLICY};

/// The tag of an X.400 address. A constraint of this form makes webpki refuse X.400 addresses, and
/// has no other effect.
const X400_ADDRESS: u8 = 0xa3;

/// Conclave accepts any policy. These extensions then decide nothing, unless a certificate requires
/// an explicit policy (RFC 5280, section 6.1.5), which is a [flaw](super::flaw).
const POLICY_EXTENSIONS: [&[u8]; 2] = [CERTIFICATE_POLICIES, INHIBIT_ANY_POLICY];

/// A copy of `certificate` from which webpki can read the key and the names, even if the certificate
/// has critical policies. The issuer's signature may not match the copy.
pub fn mask_certificate(certificate: &[u8]) -> CertificateDer<'_> {
    match Masked::new(certificate).der {
        Cow::Borrowed(der) => der.into(),
        Cow::Owned(der) => der.into(),
    }
}

/// The masked certificates that a party has presented, the end entity first.
#[derive(Debug)]
pub(super) struct MaskedChain<'a>(Vec<Masked<'a>>);

impl<'a> MaskedChain<'a> {
    pub(super) fn new(chain: impl Iterator<Item = &'a [u8]>) -> Self {
        Self(chain.map(Masked::new).collect())
    }

    pub(super) fn certificates(&self) -> Vec<CertificateDer<'_>> {
        self.0.iter().map(|masked| masked.der.as_ref().into()).collect()
    }

    /// The original of the masked certificate whose signed bytes are `signed`.
    ///
    /// A forger can present a masked copy beside the original, so two certificates may match. The
    /// check of the signature and the check of the constraints both ask here, and so agree on one.
    pub(super) fn original(&self, signed: &[u8]) -> Option<&Certificate<'a>> {
        self.0.iter().find_map(|masked| {
            let original = masked.original.as_ref()?;
            let start = offset(masked.input, original.signed);
            (masked.der[start..][..original.signed.len()] == *signed).then_some(original)
        })
    }
}

/// A signature algorithm that verifies the original in place of a masked certificate.
#[derive(Debug)]
pub(super) struct Unmasking<'a> {
    pub(super) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(super) chain: &'a MaskedChain<'a>,
}

impl SignatureVerificationAlgorithm for Unmasking<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = self.chain.original(message).map_or(message, |original| original.signed);
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

#[derive(Debug)]
struct Masked<'a> {
    input: &'a [u8],
    /// `None` for a malformed certificate, which stays unmasked.
    original: Option<Certificate<'a>>,
    der: Cow<'a, [u8]>,
}

impl<'a> Masked<'a> {
    fn new(input: &'a [u8]) -> Self {
        let original = Certificate::parse(input);
        let mut der = Cow::Borrowed(input);
        if let Some(original) = &original {
            for subtree in &original.subtrees {
                der.to_mut()[offset(input, subtree.base.encoded)] = X400_ADDRESS;
            }
            let policies =
                original.extensions.iter().filter(|it| POLICY_EXTENSIONS.contains(&it.oid));
            for flag in policies.filter_map(|extension| extension.critical) {
                der.to_mut()[offset(input, flag)] = 0;
            }
        }
        Self { input, original, der }
    }
}

/// The position of `part`, which is a slice of `whole`.
fn offset(whole: &[u8], part: &[u8]) -> usize {
    part.as_ptr().addr() - whole.as_ptr().addr()
}
