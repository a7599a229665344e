//! `conclave drill restore`: restores a backup into a sandbox, and decrypts a fresh ciphertext of
//! the live cluster there. With a key journal, it also decrypts under the newest saved key.
//!
//! The RTO is the time from the first read of the backup to the plaintext. The RPO is the age of
//! the backup.
//!
//! The sandbox has all keys of the domain. So if the live domain or the backup has allowed regions,
//! the live cluster must audit the region of this machine before any share is used.

use std::sync::Arc;
use std::time::Instant;

use conclave_analysis::drill::{Check, Report, Span, Verdict};
use conclave_backup::{DownloadedBackup, Manifest, ObjectName, Repository};
use conclave_client::Client;
use conclave_history::{JournalOptions, open_backup};
use conclave_proto::Exception;
use conclave_proto::v1;
use conclave_seal::membership::Placement;
use conclave_seal::operator_share::OperatorShare;
use conclave_server::recovery::{self, RecoveryInput, RecoveryOptions};
use zeroize::Zeroizing;

use super::args::RestoreArgs;
use super::canary::canary_alias;
use super::journal::{JournalProbe, describe_missing_end, require_intact};
use super::key_stores::{StoreTests, list_stores};
use super::probe::Probe;
use super::publish::{Publisher, new_report};
use super::sandbox::Sandbox;
use crate::app::{App, StopSignals};
use crate::commands::operator::shares::read_or_prompt;
use crate::error::CliError;
use crate::time::{now_ms, utc};

const RTO_TARGET_MS: u64 = 60_000;

pub(super) async fn run(app: &App, args: &RestoreArgs) -> Result<(), CliError> {
    let stores = StoreTests::read(args.key_stores.as_deref())?;
    let shares = read_or_prompt(app, &args.share_files)?;
    let live = app.client_without_request_id()?;
    let mut publisher = Publisher::prepare(app, &live, &args.report).await?;
    let parsed = shares.iter().filter_map(|text| OperatorShare::from_text(text).ok());
    publisher.shares = parsed.map(|given| given.share.x.into()).collect();
    if let (Some(placement), None) = (&publisher.status.placement, &args.region) {
        return Err(missing_region("the domain", &placement.regions.join(", ")));
    }
    let first_region = || publisher.status.nodes.first()?.region.parse().ok();
    let region = args.region.clone().or_else(first_region);
    let readiness = publisher.status.restart_readiness.as_ref();
    let live_recovery_ms = readiness.and_then(|readiness| readiness.recovery_ms);
    let journal = readiness.and_then(|readiness| readiness.journal.as_ref());
    let last_object = journal.and_then(|journal| ObjectName::parse(&journal.last_object));
    // An interrupted drill still gets its report.
    let mut signals = StopSignals::install()?;
    let mut drill = RestoreDrill {
        args,
        shares,
        share_numbers: publisher.shares.clone(),
        live: &live,
        live_recovery_ms,
        last_object,
        stores,
        sandbox: Sandbox::create(app.tls()?.identity(), region)?,
        report: new_report("restore", args.report.rto_ms.unwrap_or(RTO_TARGET_MS)),
        began: Instant::now(),
    };
    let ran = tokio::select! {
        ran = app.wait("restoring", drill.run()) => ran,
        _ = signals.next() => Err(EarlyEnd::Signal),
    };
    let RestoreDrill { sandbox, mut report, .. } = drill;
    sandbox.destroy().await?;
    let finding = match ran {
        Ok(()) => None,
        Err(EarlyEnd::Refused(error)) => return Err(error),
        Err(EarlyEnd::Failed(error)) => Some((Verdict::Failed, error.to_string())),
        Err(EarlyEnd::Signal) => {
            let finding = "the drill was ended by a signal to this command";
            Some((Verdict::Interrupted, finding.to_owned()))
        }
    };
    publisher.show_preflight(&report)?;
    match finding {
        Some((_, finding)) if args.report.check => return Err(CliError::NotDone(finding)),
        None if args.report.check => return publisher.finish_check(&report),
        Some((verdict, finding)) => report.add_finding(verdict, finding),
        None if report.block_on_failed_checks() => {}
        None => report.check_rto(),
    }
    publisher.publish(report).await
}

/// Why a drill has ended early.
enum EarlyEnd {
    /// The caller may not open the backup here. No share was used, and the drill gets no report.
    Refused(CliError),
    Failed(CliError),
    Signal,
}

impl<E: Into<CliError>> From<E> for EarlyEnd {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

fn missing_region(subject: &str, allowed: &str) -> CliError {
    CliError::Usage(format!(
        "the drill opens all keys on this machine, and {subject} allows only the regions {allowed}; name the region of this machine with --region"
    ))
}

struct RestoreDrill<'a> {
    args: &'a RestoreArgs,
    shares: Vec<Zeroizing<String>>,
    share_numbers: Vec<u32>,
    live: &'a Client,
    /// `None` if the node is of an older version.
    live_recovery_ms: Option<u64>,
    /// The end of the live cluster's journal when the drill began.
    last_object: Option<ObjectName>,
    stores: StoreTests,
    sandbox: Sandbox,
    report: Report,
    began: Instant,
}

impl RestoreDrill<'_> {
    /// Takes the steps of a real restore. An unusable backup or share fails the drill, because a
    /// real restore would fail too.
    async fn run(&mut self) -> Result<(), EarlyEnd> {
        let mut repository = Repository::open_to_read(&self.args.from).await?;
        repository.scratch = self.sandbox.dir().to_owned();
        let id = &repository.select(self.args.backup.as_deref()).await?.pop().unwrap_or_default();
        self.report.backup = Some(id.clone());
        let share = OperatorShare::from_text(self.shares.first().map_or("", |text| text));
        let domain = share.map_err(|error| CliError::Usage(error.to_string()))?.domain;
        let signed = repository.manifest(id).await.map_err(|defect| defect.of(id))?;
        let manifest = signed.authenticate(domain).map_err(|defect| defect.of(id))?;
        let backup = repository.download(manifest).await?;
        let backup_ms = manifest.checkpoint.time_ms;
        self.report.backup_age_ms = Some(now_ms().saturating_sub(backup_ms));
        let mut detail = format!("complete and signed, from {}", utc(backup_ms));
        if self.live_recovery_ms.is_some_and(|live_ms| live_ms != backup.last_recovery().time_ms) {
            if self.args.backup.is_none() {
                return Err(CliError::NotDone(format!(
                    "a restore would take backup {id}, which is of another history than the live cluster; make a backup, and check `conclave backup list`"
                )).into());
            }
            detail += ", but of another history than the live cluster";
        }
        let missing_end = describe_missing_end(&repository, manifest, self.last_object).await?;
        detail.extend(missing_end.map(|missing| format!("; {missing}")));
        self.add_check("backup", true, detail);
        self.audit_region(manifest, &backup).await.map_err(EarlyEnd::Refused)?;
        open_backup(&signed, &backup.keys, &self.shares)?;
        self.add_check("shares", true, "the operator shares open the backup".to_owned());
        let (file, audit) = (backup.snapshot(), backup.audit_dir().to_owned());
        let source = RecoveryInput::Snapshot { file, audit };
        let all = JournalOptions::default();
        let saved = recovery::read_saved_keys(&source, &[&repository], &self.shares, &all).await?;
        repository.check_versions_listed().map_err(|error| CliError::NotDone(error.to_string()))?;
        require_intact(saved.summary())?;
        let restored_ms = saved.summary().replay.as_ref().map_or(backup_ms, |it| it.time_ms);
        self.report.restorable_until = Some(utc(restored_ms));
        let Some(probe) = self.check_key(restored_ms).await else { return Ok(()) };
        let (journal_probe, detail) =
            JournalProbe::prepare(self.live, saved.summary(), &self.report.id).await;
        let journal_check = self.report.checks.len();
        if let Some(detail) = detail {
            self.add_check("journal", true, detail);
        }
        let stores = saved.key_stores.as_deref().map_err(|it| CliError::NotDone(it.clone()))?;
        let stores = list_stores(stores, saved.summary());
        self.stores.check_names(&stores)?;
        let first_store_check = self.report.checks.len();
        for name in stores.keys() {
            self.add_check(&format!("key store {name}"), true, self.stores.announce(name));
        }
        if self.args.report.check {
            return Ok(());
        }
        self.stores.prepare(self.live, self.key_id(), restored_ms, &self.report.id).await;
        self.end_step("read and verify");

        let summary = recovery::inspect(&source).await?;
        let options = RecoveryOptions { saved_keys: Some(Arc::new(saved)), ..Default::default() };
        recovery::begin(&source, &summary, &self.sandbox.config(), &self.shares, &options).await?;
        self.end_step("build the data directory");
        self.sandbox.start_node(self.args.key_stores.as_deref()).await?;
        self.end_step("start the node");
        let client = self.sandbox.client.clone();
        self.sandbox.start_codes().check(&client).await?.recover(&client, &self.shares).await?;
        self.end_step("recover the domain");
        for (check, (name, is_connected)) in (first_store_check..).zip(stores) {
            if self.stores.covers(&name) {
                let tested = self.stores.run(&client, &name, is_connected).await;
                let check = &mut self.report.checks[check];
                check.passed = tested.is_ok();
                check.detail = tested.as_ref().map_or_else(ToString::to_string, Clone::clone);
                tested?;
                self.end_step(&format!("test the key store {name}"));
            }
        }
        if !probe.decrypt(&client).await? {
            let problem = "the restored node returned a wrong plaintext";
            return Err(CliError::NotDone(problem.to_owned()).into());
        }
        self.report.rto_ms = Some(self.end_step("decrypt"));
        if let Some(probe) = journal_probe {
            match probe.decrypt(&client).await? {
                Some(gap) => self.report.checks[journal_check].detail += &gap,
                None => _ = self.end_step("decrypt under the journal's newest key"),
            }
        }
        Ok(())
    }

    /// Checks `--region` against the backup. The live cluster then checks the region and the
    /// caller's rights, and audits the region.
    async fn audit_region(
        &mut self,
        manifest: &Manifest,
        backup: &DownloadedBackup,
    ) -> Result<(), CliError> {
        if let Some(placement) = Placement::read(&backup.keys) {
            let subject = format!("backup {}", manifest.id);
            let allowed = placement.to_record().regions.join(", ");
            let region = self.args.region.as_ref();
            let region = region.ok_or_else(|| missing_region(&subject, &allowed))?;
            if !placement.allows(region.as_ref()) {
                return Err(CliError::NotDone(format!(
                    "{subject} allows its keys only in the regions {allowed}; run the drill on a machine there. If the domain has allowed {region} since, make a new backup"
                )));
            }
        }
        let Some(region) = &self.args.region else { return Ok(()) };
        let request = v1::StartRestoreDrillRequest {
            id: self.report.id.clone(),
            region: region.to_string(),
            backup: manifest.id.clone(),
            domain_id: manifest.domain.0.to_vec(),
            shares: self.share_numbers.clone(),
        };
        self.live.start_restore_drill(request).await?;
        self.report.region = Some(region.to_string());
        self.add_check("region", true, format!("the audit log shows this machine in {region}"));
        Ok(())
    }

    fn key_id(&self) -> String {
        self.args.key.clone().name().unwrap_or_else(|| canary_alias(1))
    }

    /// Encrypts the drill's id on the live cluster. `None` blocks the drill: a missing key or
    /// permission says nothing about the backup.
    async fn check_key(&mut self, backup_ms: u64) -> Option<Probe> {
        let key_id = self.key_id();
        let encrypted = self.encrypt_live(&key_id, backup_ms).await;
        let advice = "give an older key with --key, or make a backup after a failover drill";
        let detail = match &encrypted {
            Ok(Some(_)) => format!("{key_id} is in the backup or its journal"),
            Ok(None) => format!("{key_id} is not in the backup; {advice}"),
            Err(CliError::Usage(problem)) => format!("{key_id} {problem}"),
            Err(error) => format!("cannot use {key_id} on the live cluster: {error}"),
        };
        let probe = encrypted.ok().flatten();
        self.add_check("key", probe.is_some(), detail);
        probe
    }

    /// `None` if the backup cannot have the key.
    async fn encrypt_live(&self, key_id: &str, backup_ms: u64) -> Result<Option<Probe>, CliError> {
        let key_id = key_id.to_owned();
        let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
        let key = match self.live.describe_key(request).await {
            Err(error) if error.name() == Exception::NotFound.name() => None,
            described => described?.value.key_metadata,
        };
        let Some(key) = key.filter(|key| key.creation_date_ms <= backup_ms) else {
            return Ok(None);
        };
        if !key.key_store.is_empty() && !self.stores.covers(&key.key_store) {
            return Err(CliError::Usage(format!(
                "needs the key store {}; name that in --key-stores, or give another key",
                key.key_store
            )));
        }
        Ok(Some(Probe::encrypt(self.live, &key_id, &self.report.id).await?))
    }

    fn add_check(&mut self, name: &str, passed: bool, detail: String) {
        self.report.checks.push(Check { name: name.to_owned(), passed, detail });
    }

    /// Adds a step to the timeline. Returns the milliseconds since the start.
    fn end_step(&mut self, label: &str) -> u64 {
        let from_ms = self.report.spans.last().map_or(0, |span| span.to_ms);
        let to_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.report.spans.push(Span { label: label.to_owned(), from_ms, to_ms });
        to_ms
    }
}
