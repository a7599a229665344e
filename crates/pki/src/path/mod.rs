//! Certification path validation (RFC 5280, section 6), for handshakes and for the local files.
//!
//! webpki builds the path. It checks signatures, dates, basic constraints, path lengths, extended
//! key usages, critical extensions, and name constraints on DNS names and addresses. This module
//! adds [`constraints`] on URIs and directory names, and the search for [flaws](flaw).
//!
//! A trusted CA counts only with its name, its key and its name constraints. In particular, its
//! path length is ignored: an issuing CA must work under a root with the path length 0.

mod ca_chain;
mod certificate;
mod constraints;
mod error;
mod flaw;
mod mask;
mod usage;

use std::{cell::Cell, iter, ptr};

use rustls::{DistinguishedName, RootCertStore};
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, VerifiedPath};

pub use self::{
    ca_chain::{CaChainError, check_ca_chain},
    error::ChainError,
    flaw::Flaw,
    mask::mask_certificate,
};
use self::{
    certificate::Certificate,
    flaw::FlawKind,
    mask::{MaskedChain, Unmasking},
};
pub(crate) use self::{error::secs, usage::Usage};

/// The trusted CAs, and the flaws to tolerate below them.
#[derive(Debug)]
pub(crate) struct Trust {
    cas: Vec<CertificateDer<'static>>,
    /// The masked `cas`, in the same order.
    anchors: RootCertStore,
    tolerated: Vec<FlawKind>,
    algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
}

impl Trust {
    /// Trusts `cas`, and tolerates every flaw of the same kind as one of `tolerated`. Returns
    /// `None` if a CA is malformed.
    pub(crate) fn new(cas: &[CertificateDer<'static>], tolerated: &[Flaw]) -> Option<Self> {
        let mut anchors = RootCertStore::empty();
        for ca in cas {
            anchors.add(mask_certificate(ca)).ok()?;
        }
        Some(Self {
            cas: cas.to_vec(),
            anchors,
            tolerated: tolerated.iter().map(|flaw| flaw.kind).collect(),
            algorithms: crate::provider::provider().signature_verification_algorithms.all,
        })
    }

    pub(crate) fn cas(&self) -> &[CertificateDer<'static>] {
        &self.cas
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.anchors.subjects()
    }

    pub(crate) fn tolerates(&self, flaw: &Flaw) -> bool {
        self.tolerated.contains(&flaw.kind)
    }

    /// Checks that a valid path leads from `leaf` through any of `intermediates` to a trusted CA.
    pub(crate) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), ChainError> {
        let presented = iter::once(&leaf[..]).chain(intermediates.iter().map(|der| &der[..]));
        let chain = MaskedChain::new(presented);
        let masked = chain.certificates();
        let unmasking: Vec<_> = self
            .algorithms
            .iter()
            .map(|&algorithm| Unmasking { algorithm, chain: &chain })
            .collect();
        let algorithms: Vec<_> =
            unmasking.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        // After a refusal, webpki tries the other paths. Its error type cannot carry our reason.
        let refusal = Cell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_path(path, &chain).map_err(|reason| {
                refusal.set(Some(reason));
                webpki::Error::NameConstraintViolation
            })
        };
        let verified = EndEntityCert::try_from(&masked[0]).and_then(|leaf| {
            leaf.verify_for_usage(
                &algorithms,
                &self.anchors.roots,
                &masked[1..],
                now,
                usage.validator(),
                None,
                Some(&check_path),
            )
            .map(drop)
        });
        verified.map_err(|error| {
            refusal.take().unwrap_or_else(|| ChainError::explain(error, &masked, usage))
        })
    }

    /// Checks the rules that webpki lacks, on a path that webpki has verified.
    fn check_path(
        &self,
        path: &VerifiedPath<'_>,
        chain: &MaskedChain<'_>,
    ) -> Result<(), ChainError> {
        let intermediates = path.intermediate_certificates().map(webpki::Cert::der);
        let mut below: Vec<&Certificate<'_>> = Vec::new();
        for masked in iter::once(path.end_entity().der()).chain(intermediates) {
            let signed = Certificate::parse(&masked).ok_or(ChainError::Malformed)?.signed;
            let certificate = chain.original(signed).ok_or(ChainError::Malformed)?;
            if let Some(flaw) = Flaw::find(certificate).into_iter().find(|it| !self.tolerates(it)) {
                return Err(ChainError::Flaw(flaw));
            }
            below.iter().try_for_each(|lower| constraints::check(certificate, lower))?;
            below.push(certificate);
        }
        let index = self.anchors.roots.iter().position(|anchor| ptr::eq(anchor, path.anchor()));
        // A malformed CA is not masked, so webpki has seen all its constraints.
        match Certificate::parse(&self.cas[index.ok_or(ChainError::Malformed)?]) {
            Some(ca) => below.iter().try_for_each(|lower| constraints::check(&ca, lower)),
            None => Ok(()),
        }
    }
}
