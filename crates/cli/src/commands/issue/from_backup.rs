//! Signs the certificate of a node with the issuing CA in a backup, for a restore on a new machine.

use conclave_backup::{Location, Repository};
use conclave_history::{JournalOptions, open_backup};
use conclave_pki::issuing::RenewalRequest;
use conclave_server::recovery::{self, RecoveryInput};

use super::args::{IssueArgs, IssueKind};
use super::certificate_file::CertificateFile;
use super::checked_order::CheckedOrder;
use crate::commands::backup::restore::{domain_of, download};
use crate::commands::operator::shares::read_or_prompt;
use crate::commands::pki::CA_CERT;
use crate::{app::App, error::CliError, files, output::printable};

const ONLY_NODES: &str = "--from certifies only the node of a restore or a recovery; once that node \
    is open, get a client's certificate with --save-change or --share-file. If no operator can \
    connect, use the offline CA";

pub(super) async fn run(app: &App, args: &IssueArgs, location: &Location) -> Result<(), CliError> {
    if args.kind == IssueKind::Client {
        return Err(CliError::Usage(ONLY_NODES.to_owned()));
    }
    let order = CheckedOrder::read(args)?;
    let request = RenewalRequest::parse(&order.request_pem)
        .map_err(|error| CliError::Usage(error.to_string()))?;
    let ca = files::read_pem(&args.dir.join(CA_CERT))?;
    let file = CertificateFile::open(args)?;

    let repository = Repository::open_to_read(location).await?;
    let id = repository.select(None).await?.pop().unwrap_or_default();
    let shares = read_or_prompt(app, args.change.operators().share_files())?;
    // A damaged audit file is a matter for the restore.
    let downloading = download(&repository, &id, domain_of(&shares)?);
    let (signed, backup, _) = app.wait("verifying", downloading).await?;
    let keyring = open_backup(&signed, &backup.keys, &shares).map_err(|error| {
        CliError::NotDone(format!("cannot open the newest backup, {id}: {error}"))
    })?;

    // The issuing CA may be newer than the backup.
    let source =
        RecoveryInput::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().to_owned() };
    let repositories = [&repository];
    let whole_journal = JournalOptions::default();
    let saved = recovery::read_saved_keys(&source, &repositories, &shares, &whole_journal);
    let saved = app.wait("reading the key journal", saved).await?;
    if let Some(gap) = saved.summary().replay.as_ref().and_then(|replay| replay.gap.as_ref()) {
        app.report_warning(&printable(&format!(
            "the replay of the key journal stops early, and misses any later issuing CA, because {gap}"
        )));
    }

    let issuing = recovery::issue_from_backup(&backup, &keyring, &saved, &order.subject, &request);
    let issued = app.wait("signing", issuing).await?;
    if let Some(region) = order.subject.region().filter(|_| issued.needs_added_region) {
        app.report_warning(&format!(
            "the domain does not allow the region {region} yet; restore or recover with --add-region {region}"
        ));
    }
    file.save(app, &order, &ca, &issued.chain_pem, false)?;
    app.print_warning(
        "Next: install the certificate on its machine, and run `conclave backup restore` or \
         `conclave recover begin` there. The cluster accepts it for no other purpose.",
    );
    Ok(())
}
