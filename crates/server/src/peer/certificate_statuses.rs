//! The *status* of certificates, by the records that this node has applied: good, revoked, an
//! enrolment token, or signed by an issuing CA without a record. The records are public, so a sealed
//! node knows them too, and they may lag behind the leader.

use std::collections::HashMap;

use conclave_kms::certificates::{CertificateStatus, certificate_status};
use conclave_pki::Identity;
use conclave_replica::Replica;
use conclave_store::{BlobDigest, Kind, ReadError, RecordId, View};
use parking_lot::{Mutex, RwLock};

/// The cache starts over at this size.
const CACHED_MAX: usize = 20_000;

/// The dialer exists before the replica, and so gets the replica later.
#[derive(Default)]
pub(crate) struct CertificateStatuses {
    replica: RwLock<Option<Replica>>,
    /// The status under a version of the family's record, by the hash of the certificate. Each
    /// connection asks once a second, and a record comes from the disk.
    cache: Mutex<HashMap<[u8; 32], (BlobDigest, CertificateStatus)>>,
}

impl CertificateStatuses {
    /// The replica refers to the dialer, so set `None` after the replica's end.
    pub(crate) fn set_replica(&self, replica: Option<Replica>) {
        *self.replica.write() = replica;
    }

    /// `None` while this node has no records of a domain.
    ///
    /// # Errors
    /// If the record cannot be read from the disk.
    pub(crate) fn of(
        &self,
        certificate: &Identity,
    ) -> Result<Option<CertificateStatus>, ReadError> {
        let replica = self.replica.read();
        let Some(view) = replica.as_ref().map(Replica::view) else { return Ok(None) };
        if view.digest(&RecordId::singleton(Kind::Domain)).is_none() {
            return Ok(None);
        }
        let family = RecordId::new(Kind::CertificateFamily, certificate.lineage().family_id());
        let Some(digest) = view.digest(&family) else {
            return certificate_status(&view, certificate).map(Some);
        };
        let cache = || self.cache.lock();
        let cached = cache().get(certificate.tbs_sha256()).copied();
        if let Some((_, status)) = cached.filter(|(version, _)| *version == digest) {
            return Ok(Some(status));
        }
        let status = certificate_status(&view, certificate)?;
        let mut cache = cache();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(*certificate.tbs_sha256(), (digest, status));
        Ok(Some(status))
    }

    /// Whether the records show a revocation.
    pub(crate) fn is_revoked(&self, certificate: &Identity) -> bool {
        matches!(self.of(certificate), Ok(Some(CertificateStatus::Revoked)))
    }
}
