//! The backups of a repository, with the *history* of each.
//!
//! Each recovery, restore or promotion begins a history, which its recovery time names. The old
//! group may go on with its own history, and write later backups into the same repository. So the
//! time of a backup orders only the backups of one history. Between histories, the later recovery
//! *supersedes* the earlier, as it does for clients and linked domains.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use conclave_pki::domain::DomainId;
use futures::future::join_all;

use crate::error::{BackupError, Defect};
use crate::manifest::{Manifest, SignedManifest};
use crate::repository::{Repository, parse_id};

/// How many manifests are read at once. A bucket answers each read after a round trip.
const CONCURRENT_READS: usize = 8;

/// All backups of a repository.
#[derive(Debug, Default)]
pub struct Catalog(Vec<ListedBackup>);

/// A backup whose data is not verified yet.
#[derive(Debug)]
pub struct ListedBackup {
    /// The name of the backup.
    pub id: String,
    /// The manifest, which may be of any domain.
    pub manifest: Result<SignedManifest, Defect>,
    /// The recovery time of the backup's history; 0 for the history that began with the init.
    /// `None` if the backup is too damaged to tell, or is not signed by the domain that it names.
    pub recovery_ms: Option<u64>,
    /// The id of the newest backup of the domain's latest history, if that is another history.
    pub superseded_by: Option<String>,
}

/// A history that a snapshot has revealed.
struct KnownHistory {
    domain: DomainId,
    log_indexes: RangeInclusive<u64>,
    recovery_ms: u64,
}

impl Repository {
    /// Reads all manifests, and finds the history of each backup.
    ///
    /// # Errors
    /// If the listing fails, or a temporary file cannot be written.
    pub async fn catalog(&self) -> Result<Catalog, BackupError> {
        let ids = self.ids().await?;
        let mut backups = Vec::<ListedBackup>::new();
        for chunk in ids.chunks(CONCURRENT_READS) {
            let mut reads = Vec::new();
            for id in chunk {
                reads.push(self.read_listed(id));
            }
            backups.extend(join_all(reads).await);
        }
        let mut known = Vec::new();
        for backup in backups.iter_mut().rev() {
            if let Some(manifest) = backup.authentic() {
                backup.recovery_ms = self.find_recovery_ms(manifest, &mut known).await?;
            }
        }
        Ok(Catalog::new(backups))
    }

    /// The ids in the order of [`Catalog::backups`], or only `wanted`. Never empty.
    ///
    /// # Errors
    /// If no backup matches.
    pub async fn select(&self, wanted: Option<&str>) -> Result<Vec<String>, BackupError> {
        if let Some(id) = wanted {
            self.require(id).await?;
            return Ok(vec![id.to_owned()]);
        }
        let Catalog(backups) = self.catalog().await?;
        if backups.is_empty() {
            return Err(BackupError::NoBackup(self.location.to_string()));
        }
        Ok(backups.into_iter().map(|backup| backup.id).collect())
    }

    /// The id of a backup that supersedes the history of `domain` since `recovery_ms`. `domain` is the
    /// first id. `known` keeps what earlier calls have read, so that each manifest is read once.
    ///
    /// # Errors
    /// If the listing fails.
    pub async fn find_later_backup(
        &self,
        domain: DomainId,
        recovery_ms: u64,
        known: &mut BTreeMap<String, u64>,
    ) -> Result<Option<String>, BackupError> {
        let ids = self.ids().await?;
        known.retain(|id, _| ids.contains(id));
        for id in ids {
            if known.contains_key(&id) {
                continue;
            }
            let listed = self.read_listed(&id).await;
            if !listed.manifest.as_ref().is_err_and(Defect::is_unread) {
                let own = listed.authentic().filter(|manifest| manifest.domain == domain);
                known.insert(id, own.and_then(|manifest| manifest.recovery_ms).unwrap_or(0));
            }
        }
        Ok(known.iter().rfind(|(_, found_ms)| **found_ms > recovery_ms).map(|(id, _)| id.clone()))
    }

    pub(crate) async fn read_listed(&self, id: &str) -> ListedBackup {
        let manifest = self.manifest(id).await;
        ListedBackup { id: id.to_owned(), manifest, recovery_ms: None, superseded_by: None }
    }

    /// For the manifests of older versions, this reads the newest snapshot of each history.
    async fn find_recovery_ms(
        &self,
        manifest: &Manifest,
        known: &mut Vec<KnownHistory>,
    ) -> Result<Option<u64>, BackupError> {
        let &Manifest { domain, log_index, recovery_ms, .. } = manifest;
        let history =
            known.iter().find(|it| it.domain == domain && it.log_indexes.contains(&log_index));
        if let Some(recovery_ms) = recovery_ms.or(history.map(|it| it.recovery_ms)) {
            return Ok(Some(recovery_ms));
        }
        let recovery = match self.verify_snapshot(manifest).await {
            Err(BackupError::Invalid { .. }) => return Ok(None),
            contents => contents?.last_recovery,
        };
        let log_indexes = recovery.log_index..=log_index;
        known.push(KnownHistory { domain, log_indexes, recovery_ms: recovery.time_ms });
        Ok(Some(recovery.time_ms))
    }
}

impl Catalog {
    /// Takes the backups oldest first.
    pub fn new(mut backups: Vec<ListedBackup>) -> Self {
        // The recovery time and the id of each domain's preferred backup.
        let mut latest = BTreeMap::<DomainId, (u64, String)>::new();
        for backup in &backups {
            if let Some((domain, recovery_ms)) = backup.history()
                && latest.get(&domain).is_none_or(|(latest_ms, _)| *latest_ms <= recovery_ms)
            {
                latest.insert(domain, (recovery_ms, backup.id.clone()));
            }
        }
        for backup in &mut backups {
            if let Some((domain, recovery_ms)) = backup.history()
                && let Some((latest_ms, id)) = latest.get(&domain)
                && recovery_ms < *latest_ms
            {
                backup.superseded_by = Some(id.clone());
            }
        }
        backups.sort_by_key(|it| it.superseded_by.as_ref().and(it.recovery_ms).unwrap_or(u64::MAX));
        Self(backups)
    }

    /// The superseded histories, earliest first, and then all other backups. Within each part, the
    /// oldest backup comes first. So the last backup is the one that a restore takes by default.
    pub fn backups(&self) -> &[ListedBackup] {
        &self.0
    }

    /// The backup that a restore to `until_ms` begins with: the one that it would have taken then.
    pub fn last_before(&self, until_ms: u64) -> Option<&Manifest> {
        let signed = self.0.iter().filter_map(|it| it.manifest.as_ref().ok());
        signed.map(SignedManifest::unauthenticated).rfind(|it| it.checkpoint.time_ms <= until_ms)
    }

    /// The backup with this id.
    pub fn get(&self, id: &str) -> Option<&ListedBackup> {
        self.0.iter().find(|backup| backup.id == id)
    }

    /// The backups whose changes a restore of `id` may undo: the newer backups of its history, the
    /// backups of later histories, and backups of an unknown history that may be either.
    pub fn after(&self, id: &str) -> Vec<&ListedBackup> {
        let log_index = |id: &str| parse_id(id).map(|(_, log_index)| log_index);
        let at = self.0.iter().position(|backup| backup.id == id).unwrap_or(self.0.len());
        let mut after = Vec::new();
        for (position, backup) in self.0.iter().enumerate() {
            let may_be_later =
                backup.recovery_ms.is_none() && log_index(&backup.id) > log_index(id);
            if position > at || may_be_later {
                after.push(backup);
            }
        }
        after
    }
}

impl ListedBackup {
    /// The manifest, if the domain that it names has signed it. So a planted file can supersede
    /// no backup of another domain.
    pub(crate) fn authentic(&self) -> Option<&Manifest> {
        let signed = self.manifest.as_ref().ok()?;
        signed.authenticate(signed.unauthenticated().domain).ok()
    }

    /// The first id of the domain, and the recovery time.
    fn history(&self) -> Option<(DomainId, u64)> {
        Some((self.manifest.as_ref().ok()?.unauthenticated().domain, self.recovery_ms?))
    }
}

#[cfg(test)]
mod tests {
    use conclave_audit::{Checkpoint, Head, Origin, VerifierKey};
    use conclave_crypto::{Key, SigningKey, SystemEntropy};
    use conclave_pki::domain::IdentityKeys;
    use conclave_proto::v1::BackupManifest;
    use conclave_replica::recovery::INDEX_GAP;

    use super::*;
    use crate::location::Location;
    use crate::manifest::{FORMAT, backup_id, encode_manifest};

    /// Writes manifests without data.
    struct Domain(SigningKey);

    impl Domain {
        fn new() -> Self {
            Self(SigningKey::from_seed(&Key::generate(&mut SystemEntropy)))
        }

        fn keys(&self) -> IdentityKeys {
            IdentityKeys::first(self.0.verifying_key().as_bytes())
        }

        /// A manifest of the second `second`, and its id.
        fn manifest(&self, second: u64, recoveries: u64) -> (String, BackupManifest) {
            let origin = Origin::new("cluster", "domain").unwrap();
            let key = VerifierKey::new(origin.as_str(), self.0.verifying_key()).unwrap();
            let head = Head::genesis(&self.keys().domain().0);
            let manifest = BackupManifest {
                format: FORMAT,
                domain_id: self.keys().domain().0.to_vec(),
                log_index: recoveries * INDEX_GAP + second,
                snapshot_sha256: vec![0; 32],
                audit_verifier_key: key.to_string(),
                checkpoint: Checkpoint::of(origin, &head, second * 1_000).sign(&self.0),
                audit_first_hash: head.hash.to_vec(),
                recovery_ms: Some(recoveries),
                ..BackupManifest::default()
            };
            (backup_id(second * 1_000, manifest.log_index), manifest)
        }

        fn write(&self, dir: &tempfile::TempDir, id: &str, manifest: &BackupManifest) {
            let file = encode_manifest(manifest, |it| self.keys().proof(&self.0.sign(it)));
            std::fs::create_dir_all(dir.path().join("backups")).unwrap();
            std::fs::write(dir.path().join(format!("backups/{id}.manifest")), file).unwrap();
        }

        fn add(&self, dir: &tempfile::TempDir, second: u64, recoveries: u64) -> String {
            let (id, manifest) = self.manifest(second, recoveries);
            self.write(dir, &id, &manifest);
            id
        }
    }

    async fn read(dir: &tempfile::TempDir) -> Catalog {
        Repository::open(&Location::Folder(dir.path().into())).unwrap().catalog().await.unwrap()
    }

    fn ids<'a>(backups: impl IntoIterator<Item = &'a ListedBackup>) -> Vec<&'a String> {
        backups.into_iter().map(|backup| &backup.id).collect()
    }

    #[tokio::test]
    async fn the_recovery_time_orders_histories_and_the_backup_time_orders_each_history() {
        let dir = tempfile::tempdir().unwrap();
        let domain = Domain::new();
        let [older, newest] = [10, 11].map(|second| domain.add(&dir, second, 2));
        let sibling = domain.add(&dir, 12, 1);
        let original = domain.add(&dir, 13, 0);
        let catalog = read(&dir).await;
        assert_eq!(ids(catalog.backups()), [&original, &sibling, &older, &newest]);
        let by: Vec<_> = catalog.backups().iter().map(|it| it.superseded_by.as_ref()).collect();
        assert_eq!(by, [Some(&newest), Some(&newest), None, None]);
        assert_eq!(ids(catalog.after(&sibling)), [&older, &newest]);
        assert!(catalog.after(&newest).is_empty());
    }

    #[tokio::test]
    async fn a_foreign_forged_or_damaged_backup_supersedes_nothing_and_is_still_named() {
        let dir = tempfile::tempdir().unwrap();
        let domain = Domain::new();
        let other = Domain::new();
        other.add(&dir, 1, 1);
        let (forged, manifest) = domain.manifest(2, 1);
        other.write(&dir, &forged, &manifest);
        // Only the snapshot has the history of an older version's backup, and is missing.
        let (damaged, manifest) = domain.manifest(3, 1);
        domain.write(&dir, &damaged, &BackupManifest { recovery_ms: None, ..manifest });
        let (own, manifest) = domain.manifest(4, 0);
        domain.write(&dir, &own, &BackupManifest { recovery_ms: None, ..manifest });
        let catalog = read(&dir).await;
        let times: Vec<_> = catalog.backups().iter().map(|it| it.recovery_ms).collect();
        assert_eq!(times, [Some(1), None, None, Some(0)]);
        assert!(catalog.backups().iter().all(|it| it.superseded_by.is_none()));
        assert_eq!(ids(catalog.after(&own)), [&forged, &damaged]);
    }
}
