//! The node that a recovery makes the only member, and whether this node may have the root key.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_pki::{ClusterName, RegionName};
use conclave_proto::Feature;
use conclave_seal::membership::Placement;
use conclave_transport::Certificates;
use zeroize::Zeroizing;

use crate::config::Config;
use crate::data_dir::{DataDir, lock_without_writing, renewed_tls};
use crate::recovery::error::RecoverError;
use crate::recovery::saved_keys::SavedKeys;
use crate::recovery::source::{DomainTerms, OpenedSource, SourceSummary};

/// What the k operators decide when they begin a recovery, a restore or a promotion.
#[derive(Clone, Debug, Default)]
pub struct RecoveryOptions {
    /// Only operators get through, until `conclave recover admit-clients`.
    pub hold_clients: bool,
    /// The recovery may raise the feature level, which a hold needs.
    pub finalize_upgrade: bool,
    /// The region of the node, as one more allowed region.
    pub add_region: Option<RegionName>,
    /// The domain gives up [`SourceSummary::lost_audit`].
    pub accept_audit_loss: bool,
    /// The source is a migrated domain, whose last uses of keys stay valid.
    pub is_migration: bool,
    /// The data directory that is the source. If the node's configured certificate has expired, the
    /// node keeps the one that it has renewed there.
    pub old_data_dir: Option<PathBuf>,
    /// The changes and keys that the key journal adds to the source.
    pub saved_keys: Option<Arc<SavedKeys>>,
}

impl RecoveryOptions {
    /// Checks that the only voter of the recovered domain will have the complete audit history.
    ///
    /// # Errors
    /// If the source is partial, and the operators have not accepted the loss.
    pub fn check_audit_loss(&self, summary: &SourceSummary) -> Result<(), RecoverError> {
        match summary.lost_audit.clone().filter(|_| !self.accept_audit_loss) {
            Some(lost) => Err(RecoverError::PartialHistory {
                lost,
                reason: summary.lost_audit_reason.clone(),
            }),
            None => Ok(()),
        }
    }
}

/// The recovering node, from its configuration and its certificate.
pub(super) struct Target {
    pub(super) config: Config,
    pub(super) name: String,
    pub(super) cluster: ClusterName,
    /// Empty: none.
    pub(super) region: String,
    pub(super) options: RecoveryOptions,
    pub(super) certificates: Arc<Certificates>,
    /// The file of a renewed certificate from [`RecoveryOptions::old_data_dir`], with its key.
    pub(super) old_renewal: Option<Zeroizing<Vec<u8>>>,
}

/// Checks that the node configured in `config` may recover a domain with these `terms`. Needs no
/// key, so call this function before combining operator shares.
///
/// # Errors
/// If the certificate names no allowed region, or the options do not fit the domain.
pub fn check_target(
    config: &Path,
    terms: &DomainTerms,
    options: &RecoveryOptions,
) -> Result<(), RecoverError> {
    Target::load(config, options)?.check_terms(terms)
}

/// Makes those checks of [`begin`](super::begin()) that need no key, so that an operator
/// learns of a refusal before confirming the losses.
///
/// # Errors
/// If the certificate or the options do not fit the source, or the data directory is not empty.
pub fn check_begin(
    config: &Path,
    summary: &SourceSummary,
    options: &RecoveryOptions,
) -> Result<(), RecoverError> {
    let target = Target::load(config, options)?;
    target.check(summary)?;
    target.check_unused()
}

/// Makes those checks of [`check_begin`] that need no source.
///
/// # Errors
/// If the configuration or the certificate is invalid, or the data directory is not empty.
pub fn check_unused(config: &Path) -> Result<(), RecoverError> {
    Target::load(config, &RecoveryOptions::default())?.check_unused()
}

/// Checks the `region` of the node `name` in a recovery. Returns the next placement, if
/// `add_region` extends the allowed regions.
///
/// # Errors
/// If the node must not get the root key.
pub(crate) fn admit_region(
    placement: Option<&Placement>,
    (name, region): (&str, &str),
    add_region: Option<&str>,
) -> Result<Option<Placement>, RecoverError> {
    let Some(placement) = placement else {
        return add_region.map_or(Ok(None), |_| Err(RecoverError::NoPlacement));
    };
    match (placement.check(name, region), add_region) {
        (_, Some(added)) if added != region => {
            Err(RecoverError::OtherAddedRegion { name: name.to_owned(), added: added.to_owned() })
        }
        (Ok(()), _) => Ok(None),
        (Err(_), Some(added)) => Ok(Some(placement.with_region(added)?)),
        (Err(foreign), None) if region.is_empty() => Err(RecoverError::NoRegion(foreign)),
        (Err(foreign), None) => {
            Err(RecoverError::ForeignRegion { foreign, region: region.to_owned() })
        }
    }
}

impl Target {
    pub(super) fn load(config: &Path, options: &RecoveryOptions) -> Result<Self, RecoverError> {
        let config = Config::load(config)?;
        let (certificates, old_renewal) =
            match renewed_tls::load_certificates(&config.tls, &config.data_dir) {
                Ok(certificates) => (certificates, None),
                Err(error) => {
                    let old = options.old_data_dir.as_deref();
                    let usable = old.and_then(|old| renewed_tls::read_usable(&config.tls, old));
                    let (certificates, file) = usable.ok_or(error)?;
                    (certificates, Some(file))
                }
            };
        let active = certificates.active();
        let identity = active.material.identity();
        Ok(Self {
            name: identity.name().to_owned(),
            cluster: identity.cluster().clone(),
            region: identity.region().map_or("", AsRef::as_ref).to_owned(),
            options: options.clone(),
            certificates: Arc::new(certificates),
            old_renewal,
            config,
        })
    }

    /// The checks that need no key.
    pub(super) fn check(&self, summary: &SourceSummary) -> Result<(), RecoverError> {
        let cluster = self.cluster.to_string();
        if !conclave_audit::Origin::new(&cluster, &summary.domain)
            .is_ok_and(|origin| origin.as_str() == summary.origin)
        {
            return Err(RecoverError::OtherCluster { origin: summary.origin.clone(), cluster });
        }
        self.options.check_audit_loss(summary)?;
        self.check_terms(
            &self.options.saved_keys.as_ref().map_or(summary, |it| it.recovered()).terms,
        )
    }

    /// Checks an added region against the residency rules, which only the root key decrypts.
    pub(super) fn check_rules(&self, opened: &OpenedSource) -> Result<(), RecoverError> {
        let Some(next) = self.next_placement(&opened.summary.terms)? else { return Ok(()) };
        let regions = next.to_record().regions;
        conclave_kms::residency::check_new_regions(
            &opened.contents.keys,
            &opened.keyring()?,
            &regions,
        )?;
        Ok(())
    }

    pub(super) fn next_placement(
        &self,
        terms: &DomainTerms,
    ) -> Result<Option<Placement>, RecoverError> {
        let add_region = self.options.add_region.as_ref().map(AsRef::as_ref);
        admit_region(terms.placement.as_ref(), (&self.name, &self.region), add_region)
    }

    fn check_unused(&self) -> Result<(), RecoverError> {
        let data_dir = &self.config.data_dir;
        // Report a running node first: nobody should move its directory aside.
        lock_without_writing(data_dir)?;
        match DataDir::has_data(data_dir)? {
            true => Err(RecoverError::NotEmpty(data_dir.clone())),
            false => Ok(()),
        }
    }

    fn check_terms(&self, terms: &DomainTerms) -> Result<(), RecoverError> {
        self.next_placement(terms)?;
        let RecoveryOptions { hold_clients, finalize_upgrade, .. } = self.options;
        match hold_clients && !Feature::ClientHolds.is_in(terms.feature_level) && !finalize_upgrade
        {
            true => Err(RecoverError::HoldNeedsLevel { level: terms.feature_level }),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::record;

    use super::*;

    #[test]
    fn only_an_allowed_or_an_added_region_is_admitted() {
        let regions = vec!["a".to_owned(), "b".to_owned()];
        let ab = Placement::parse(&record::Placement { regions, ..Default::default() }).unwrap();
        let unreadable = Placement::default();
        for (placement, region, added, expected) in [
            (None, "", None, "unchanged"),
            (None, "c", None, "unchanged"),
            (None, "c", Some("c"), "has no allowed regions"),
            (Some(&ab), "b", None, "unchanged"),
            (Some(&ab), "b", Some("b"), "unchanged"),
            (Some(&ab), "c", None, "give --add-region c"),
            (Some(&ab), "c", Some("c"), "a,b,c"),
            (Some(&ab), "c", Some("d"), "does not have the region d"),
            (Some(&ab), "a", Some("d"), "does not have the region d"),
            (Some(&ab), "", None, "has no region"),
            (Some(&ab), "", Some("c"), "does not have the region c"),
            (Some(&unreadable), "a", None, "cannot be read"),
        ] {
            let outcome = match admit_region(placement, ("n1", region), added) {
                Ok(None) => "unchanged".to_owned(),
                Ok(Some(next)) => next.to_record().regions.join(","),
                Err(error) => error.to_string(),
            };
            assert!(outcome.contains(expected), "{region:?} with {added:?}: {outcome}");
        }
    }
}
