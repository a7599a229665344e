//! Makes an enrolment token from a *seed*, so that the same token can be made again.

#![expect(clippy::disallowed_methods, reason = "derives an enrolment token's key and serial")]

use conclave_crypto::{Key, hkdf, sha256};
use conclave_input::time::DAY_SECS;
use conclave_pki::issuing::{Issued, IssuingKey, Terms};
use conclave_pki::lineage::Lineage;
use conclave_proto::record;

use super::common::{ActiveCa, own_certificate};
use crate::engine::authorize::consent::own_consent;
use crate::operations::prelude::*;

const SEED_LABEL: &[u8] = b"conclave/enrolment-token/v1";
pub(super) const LIFETIME_SECONDS_MAX: u32 = 7 * DAY_SECS;

/// The source of a token's key, with the serial that follows from it.
pub(super) struct TokenSeed {
    name: String,
    secret: Key,
    serial: [u8; 20],
    pub(super) lineage: Lineage,
}

impl TokenSeed {
    pub(super) fn new(name: &str, secret: Key) -> Self {
        let public = *hkdf::derive(&secret, &[b"serial"]).expose();
        let [a, b, c, d, e, f, family @ ..] = public;
        let founder = Lineage::new(&format!("client/{name}"), &hex::encode(family));
        let serial = founder.next_serial([a, b, c, d, e, f]).expect("a founder has generation 0");
        Self {
            name: name.to_owned(),
            secret,
            serial,
            lineage: founder.of_relative(&hex::encode(serial)),
        }
    }

    /// The seed that follows from the CA's key and `inputs`.
    pub(super) fn derive(
        txn: &mut TxnBuilder<'_>,
        name: &str,
        inputs: &[&[u8]],
    ) -> Result<Self, Abort> {
        let of_ca = hkdf::extract(SEED_LABEL, &txn.reads.issuing_ca()?.key);
        Ok(Self::new(name, hkdf::derive(&of_ca, inputs)))
    }

    /// The token's key and certificate. Records nothing.
    pub(super) fn sign(
        &self,
        txn: &TxnBuilder<'_>,
        ca: &ActiveCa,
        created_ms: u64,
        lifetime: u32,
    ) -> Result<(IssuingKey, Issued), Abort> {
        let key = IssuingKey::from_secret(hkdf::derive(&self.secret, &[b"key"]).expose())?;
        let now = i64::try_from(created_ms / 1000).unwrap_or(i64::MAX);
        let terms = Terms { serial: &self.serial, now, lifetime };
        let issued =
            ca.signer.issue_token(own_certificate(txn)?.cluster(), &self.name, &key, terms)?;
        Ok((key, issued))
    }
}

/// Completes the terms of a new token with its CA, and with the people behind the present request.
pub(super) fn with_origin(
    txn: &mut TxnBuilder<'_>,
    ca: &ActiveCa,
    terms: record::EnrolmentTerms,
) -> Result<record::EnrolmentTerms, Abort> {
    let creator = own_certificate(txn)?;
    Ok(record::EnrolmentTerms {
        creator: creator.name().to_owned(),
        creator_serial: creator.serial().to_owned(),
        ca_key_sha256: sha256(&[ca.signer.chain.public_key()]).to_vec(),
        circumstances: own_consent(txn)?.circumstances,
        approvers: txn.approvers.clone(),
        token_epoch: ca.token_epoch,
        ..terms
    })
}
