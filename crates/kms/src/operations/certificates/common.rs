//! The shared part of all issuances.

use conclave_pki::issuing::{Issued, IssuingCa, IssuingChain, IssuingKey, RenewalRequest, Terms};
use conclave_pki::lineage::Lineage;
use conclave_pki::{Identity, IdentityKind};
use conclave_proto::record;
use conclave_store::Write;
use prost::Message;

use crate::model::certificate_family::{CertificateFamily, MEMBERS_MAX, end_ms};
use crate::model::records::{entry_record_id, new_certificate_entry};
use crate::model::refusal::bounds::truncated;
use crate::operations::prelude::*;

pub(super) fn own_certificate<'a>(txn: &TxnBuilder<'a>) -> Result<&'a Identity, Abort> {
    let caller = txn.caller;
    let certificate = caller.certificate.as_deref().filter(|_| caller.access_key_id.is_none());
    Ok(certificate.ok_or(CertificateRefusal::NoCertificate)?)
}

pub(super) fn parse_kind(kind: &str) -> Result<IdentityKind, CertificateRefusal> {
    match kind {
        "" | "client" => Ok(IdentityKind::Client),
        "node" => Ok(IdentityKind::Node),
        other => Err(CertificateRefusal::Kind { given: truncated(other) }),
    }
}

pub(super) fn now_seconds(txn: &TxnBuilder<'_>) -> i64 {
    i64::try_from(txn.now_ms / 1000).unwrap_or(i64::MAX)
}

/// What an issuance records about the holder of the new certificate.
#[derive(Clone, Copy)]
pub(super) struct Holder {
    /// That of its principal; 0 for a node.
    pub(super) replaced_ms: u64,
    /// Whether it keeps the key of the present certificate beside the new key.
    pub(super) keeps_previous: bool,
}

/// The issuing CA, ready to sign.
pub(super) struct ActiveCa {
    pub(super) signer: IssuingCa,
    pub(super) token_epoch: u32,
    client_lifetime_seconds: u32,
    node_lifetime_seconds: u32,
}

impl ActiveCa {
    pub(super) fn read(txn: &mut TxnBuilder<'_>) -> Result<Self, Abort> {
        txn.require(Feature::Certificates)?;
        let stored = txn.reads.issuing_ca()?;
        if stored.key.is_empty() {
            return Err(CertificateRefusal::NoCa.into());
        }
        let chain = IssuingChain::parse(&stored.chain_pem)?;
        if !chain.validity().contains(&now_seconds(txn)) {
            return Err(CertificateRefusal::CaNotValid.into());
        }
        Ok(Self {
            signer: IssuingCa { key: IssuingKey::from_pkcs8(&stored.key)?, chain },
            token_epoch: stored.token_epoch,
            client_lifetime_seconds: stored.client_lifetime_seconds,
            node_lifetime_seconds: stored.node_lifetime_seconds,
        })
    }

    /// The lifetime that the terms give to a principal's or a node's certificate.
    pub(super) fn lifetime_seconds(&self, kind: IdentityKind) -> Result<u32, CertificateRefusal> {
        let lifetime = match kind {
            IdentityKind::Client => self.client_lifetime_seconds,
            IdentityKind::Node => self.node_lifetime_seconds,
        };
        if lifetime == 0 { Err(CertificateRefusal::NoNodeRenewal) } else { Ok(lifetime) }
    }

    /// Issues and records the successor of `present`, whose status the caller has checked. `lineage` is
    /// that of `present`, except for a machine that founds its own family.
    pub(super) fn issue_successor(
        &self,
        txn: &mut TxnBuilder<'_>,
        present: &Identity,
        lineage: &Lineage,
        request: &RenewalRequest,
        holder: Holder,
    ) -> Result<Issued, Abort> {
        let lifetime = self.lifetime_seconds(present.kind())?;
        let mut family = read_family(txn, lineage)?;
        for serial in family.forget_expired(txn.now_ms) {
            txn.delete(entry_record_id(&lineage.of_relative(&serial)));
        }
        if family.members().len() >= MEMBERS_MAX {
            return Err(CertificateRefusal::FamilyFull { max: MEMBERS_MAX }.into());
        }
        let serial = &next_serial(txn, lineage)?;
        let terms = Terms { serial, now: now_seconds(txn), lifetime };
        let issued = self.signer.renew(present, request, terms)?;
        match lineage == present.lineage() {
            true => family.add(&issued.identity, Some(present)),
            false => family.add_machine(&issued.identity, present),
        }
        let Holder { replaced_ms, keeps_previous } = holder;
        family.0.replaced_ms = replaced_ms;
        let entry =
            record::CertificateEntry { keeps_previous, ..new_certificate_entry(&issued.identity) };
        record_entry(txn, &family, &issued.identity, &entry)?;
        txn.add_parameter("RenewedFrom", present.serial().to_owned());
        Ok(issued)
    }
}

/// TLS checks the dates only at the start of a connection.
pub(super) fn require_unexpired(txn: &TxnBuilder<'_>, certificate: &Identity) -> Result<(), Abort> {
    if end_ms(certificate) < txn.now_ms {
        return Err(CertificateRefusal::Expired { serial: certificate.serial().to_owned() }.into());
    }
    Ok(())
}

fn next_serial(txn: &mut TxnBuilder<'_>, parent: &Lineage) -> Result<[u8; 20], Abort> {
    let mut random = [0; 6];
    txn.entropy.fill(&mut random);
    Ok(parent.next_serial(random).ok_or(CertificateRefusal::FamilyFull { max: MEMBERS_MAX })?)
}

/// A copy for editing and writing back.
pub(super) fn read_family(
    txn: &mut TxnBuilder<'_>,
    lineage: &Lineage,
) -> Result<CertificateFamily, Abort> {
    Ok(txn.reads.family(lineage)?.as_deref().cloned().unwrap_or_default())
}

pub(super) fn put_family(txn: &mut TxnBuilder<'_>, lineage: &Lineage, family: &CertificateFamily) {
    txn.write_all(&[Write::put(CertificateFamily::record_id(lineage), family.0.encode_to_vec())]);
}

/// Writes the family and the inventory, and describes the new certificate in the audit entry.
pub(super) fn record_issuance(
    txn: &mut TxnBuilder<'_>,
    family: &CertificateFamily,
    issued: &Identity,
    token: Option<record::EnrolmentTerms>,
) -> Result<(), DecideError> {
    let entry = record::CertificateEntry { token, ..new_certificate_entry(issued) };
    record_entry(txn, family, issued, &entry)
}

pub(super) fn record_entry(
    txn: &mut TxnBuilder<'_>,
    family: &CertificateFamily,
    issued: &Identity,
    entry: &record::CertificateEntry,
) -> Result<(), DecideError> {
    put_family(txn, issued.lineage(), family);
    txn.put_certificate_entry(entry_record_id(issued.lineage()), entry)?;
    txn.add_resource(owner_resource(issued.kind(), issued.name()));
    txn.add_parameter("Serial", issued.serial().to_owned());
    txn.add_parameter("NotAfterMs", end_ms(issued).to_string());
    txn.add_parameter("TbsSha256", hex::encode(issued.tbs_sha256()));
    Ok(())
}

/// The holder of a certificate, as a resource of an audit entry.
pub(super) fn owner_resource(kind: IdentityKind, name: &str) -> String {
    match kind {
        IdentityKind::Client => format!("principal/{name}"),
        IdentityKind::Node => format!("node/{name}"),
    }
}
