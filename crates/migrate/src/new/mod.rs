//! The new domain: new keys and shares as after `conclave operator init`, with the old records.

mod records;
pub(crate) mod review;
pub(crate) mod writer;

use std::collections::BTreeMap;
use std::path::Path;

use conclave_audit::VerifierKey;
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::SHARES;
use conclave_crypto::{HpkePrivateKey, SystemEntropy};
use conclave_kms::KeyId;
use conclave_proto::record::{Domain, Member, PublicKeys};
use conclave_seal::membership::members_parameter;
use conclave_seal::{
    DomainId, DomainInitInput, OperatorShareText, OperatorSplit, RecoveryKind, SealKind,
    init_domain,
};
use conclave_store::{FEATURE_LEVEL, Kind, RecordId, Write, feature_level, newest_key_version};
use prost::Message;

use self::review::Review;
pub use self::writer::SnapshotFiles;
use self::writer::{DomainWriter, Event, RAFT_ID};
use crate::error::MigrateError;
use crate::old::UnlockedDisk;

/// A clock that is further behind the old cluster would delay every date of a key.
const CLOCK_BEHIND_MS_MAX: u64 = 60_000;

/// The operators' choices for the new domain.
#[derive(Debug)]
pub struct NewDomainOptions {
    /// The name in the certificate of the first node.
    pub node: String,
    /// The region in this certificate. Empty: none.
    pub region: String,
    /// The threshold and the number of the new operator shares.
    pub split: OperatorSplit,
    /// Policies that replace the stored policies of these keys.
    pub policies: BTreeMap<KeyId, String>,
    /// Milliseconds since 1970.
    pub now_ms: u64,
}

/// A migrated domain in memory.
pub struct NewDomain {
    /// The id by which clients authenticate the new cluster.
    pub id: DomainId,
    /// The key that verifies the new audit log.
    pub audit_key: VerifierKey,
    /// The only way to the root key. Store the shares before the domain.
    pub operator_shares: Vec<OperatorShareText>,
    /// The facts for the operators' confirmation.
    pub review: Review,
    writer: DomainWriter,
}

impl NewDomain {
    /// Generates the domain, and copies every record of the clients.
    ///
    /// # Errors
    /// If a record was altered, or a node of this version could not read the record.
    pub fn build(old: &UnlockedDisk, options: NewDomainOptions) -> Result<Self, MigrateError> {
        let NewDomainOptions { node, region, split, policies, now_ms } = options;
        let source = old.summary();
        let behind_ms = source.time_ms.saturating_sub(now_ms);
        if behind_ms > CLOCK_BEHIND_MS_MAX {
            return Err(MigrateError::Clock { behind_s: behind_ms / 1_000 });
        }
        let now_ms = now_ms + behind_ms;
        // Nobody keeps this member's share. The recovery deals another root key to the node.
        let member = Member {
            raft_id: RAFT_ID,
            name: node.clone(),
            region: region.clone(),
            enrolment_key: HpkePrivateKey::generate(&mut SystemEntropy).public().as_bytes().into(),
            ..Member::default()
        };
        let (name, value) = members_parameter(std::slice::from_ref(&member));
        let init_event = Event::new(AuditAction::Init.name(), node.clone()).with(name, value);
        // The old names replace the placeholders below. Init would refuse some old names.
        let input = DomainInitInput {
            domain_name: "placeholder".to_owned(),
            account: source.domain.account.clone(),
            cluster: source.domain.cluster.clone(),
            members: vec![(member, SealKind::Operator)],
            split,
            recovery: RecoveryKind::at_level(FEATURE_LEVEL),
            now_ms,
            creator: "placeholder".to_owned(),
        };
        let init = init_domain(&input, &mut SystemEntropy).map_err(MigrateError::new_domain)?;
        let (id, public) =
            (init.keyring.domain(), init.keyring.audit_signing_key().verifying_key());
        let audit_key = VerifierKey::new(old.audit_key().name(), public);
        let audit_key = audit_key.map_err(MigrateError::new_domain)?;

        let mut writes = init.writes;
        let placeholders = [Kind::Domain, Kind::PublicKeys, Kind::Principal];
        writes.retain(|write| !placeholders.contains(&write.record.kind()));
        let domain = Domain { id: id.0.to_vec(), ..source.domain.clone() };
        writes.push(Write::put(RecordId::singleton(Kind::Domain), domain.encode_to_vec()));
        let keys = PublicKeys { audit_verifier: audit_key.to_string() };
        writes.push(Write::put(RecordId::singleton(Kind::PublicKeys), keys.encode_to_vec()));
        writes.extend(feature_level::initial_write([FEATURE_LEVEL]));

        let mut writer = DomainWriter::new(init.keyring, (&node, &region), now_ms)?;
        writer.commit(init_event, writes)?;
        let no_backup_yet = newest_key_version::write(writer.state.applied());
        writer.commit(describe_source(old), vec![no_backup_yet])?;
        let review = records::copy_all(old, &mut writer, policies)?;
        Ok(Self { id, audit_key, operator_shares: init.operator_shares, review, writer })
    }

    /// Writes the domain into the empty folder `dir`, encrypted as on a node's disk.
    ///
    /// # Errors
    /// If a write fails.
    pub fn write_snapshot(&self, dir: &Path) -> Result<SnapshotFiles, MigrateError> {
        self.writer.write_files(dir)
    }
}

/// The audit entry that links the new log to the end of the old log.
fn describe_source(old: &UnlockedDisk) -> Event {
    let source = old.summary();
    let shares: Vec<String> = old.keyring.shares.iter().map(ToString::to_string).collect();
    Event::new(AuditAction::MigrateDomain.name(), source.node.clone())
        .with("previousDomainId", hex::encode(&source.domain.id))
        .with("previousAuditKey", old.audit_key())
        .with("previousAuditSize", source.audit_head.size)
        .with("previousAuditHead", hex::encode(source.audit_head.hash))
        .with("sourceIndex", source.last.index)
        .with("sourceTerm", source.last.term)
        .with("sourceCommittedIndex", source.committed_index)
        .with("sourceTimeMs", source.time_ms)
        .with(SHARES, shares.join(","))
}
