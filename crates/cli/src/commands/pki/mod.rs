//! `conclave pki`: the cluster's CA, requests and certificate files. These commands work offline;
//! `pki issue` may need a cluster or a backup, and is in `issue`.

pub(crate) mod ca_terms;

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use clap::{Args, Subcommand};
use conclave_input::time::DAY_SECS;
use conclave_pki::{
    BundleError, CertificateAuthority, CertificateRequest, CertificateSummary, ClusterName,
    DAYS_MAX, InspectError, IssueError, PEM_ADVICE, PemContent, PrincipalName, PrivateKeyPem,
    bundle_cas, count_unread_certificates, create_ca, create_request, inspect, write_public,
};
use conclave_setup::DefaultLifetimes;
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    files::{self, read_pem_text},
    output::lines,
    time::{DAY, count_of, utc_secs},
};

pub(super) const CA_CERT: &str = "ca.pem";
pub(super) const CA_KEY: &str = "ca.key";

#[derive(Debug, Subcommand)]
pub(crate) enum OfflineCommand {
    /// Create the CA of a cluster: ca.pem and ca.key.
    Init(InitArgs),
    /// Generate a private key and a certificate request: NAME.key and NAME.csr.
    ///
    /// Run the command on the machine that uses the key, so that the key is never copied.
    Request {
        /// The client's or node's name.
        name: String,
        /// The directory to write to.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
    },
    /// Sign the request of `conclave certificate ca request`, for the issuing CA of a domain.
    SignCa(SignCaArgs),
    /// Write the CA certificate again, with room for an issuing CA that renews nodes.
    ///
    /// The key, the name and the dates stay, so all certificates are valid under both files.
    ReissueCa {
        /// The directory with ca.pem and ca.key.
        #[arg(long)]
        dir: PathBuf,
        /// The file to create.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Combine several CA certificates of a cluster, to trust all of them during a CA rotation.
    Bundle(BundleArgs),
    /// Show the contents of a certificate file without verification, or the fingerprint of a request.
    Inspect {
        /// A PEM file.
        #[arg(long = "in", value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The name of the cluster. Certificates are valid only in this cluster.
    #[arg(long, value_name = "NAME")]
    cluster: ClusterName,
    /// The directory to write to; created if missing.
    #[arg(long)]
    dir: PathBuf,
    /// The validity period of the CA.
    #[arg(long, default_value_t = DAYS_MAX, value_parser = days())]
    days: u32,
}

#[derive(Debug, Args)]
pub(crate) struct SignCaArgs {
    /// The directory with ca.pem and ca.key.
    #[arg(long)]
    dir: PathBuf,
    /// The request from `conclave certificate ca request`.
    #[arg(long, value_name = "FILE")]
    request: PathBuf,
    /// The file to create.
    #[arg(long, value_name = "FILE", default_value = "issuing-ca.pem")]
    out: PathBuf,
    /// Let the CA renew nodes too. An attacker with an open node can then pose as any node, to clients
    /// without the domain id.
    #[arg(long)]
    nodes: bool,
    /// The validity period of the issuing CA, which ends with the root at the latest. Eleven years are 4018.
    #[arg(long, default_value_t = DefaultLifetimes::SHORT.issuing_ca_days, value_parser = days())]
    days: u32,
}

#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// The ca.pem of a CA; repeat for each CA.
    #[arg(long = "in", required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The file to write. An existing file is replaced atomically.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub(crate) fn run(app: &App, command: OfflineCommand) -> Result<(), CliError> {
    match command {
        OfflineCommand::Init(args) => init(app, &args),
        OfflineCommand::Request { name, dir } => request(app, &name, &dir),
        OfflineCommand::SignCa(args) => sign_ca(app, &args),
        OfflineCommand::ReissueCa { dir, out } => reissue_ca(app, &dir, &out),
        OfflineCommand::Bundle(args) => bundle(app, &args),
        OfflineCommand::Inspect { file } => show(app, &file),
    }
}

fn init(app: &App, args: &InitArgs) -> Result<(), CliError> {
    let issued = create_ca(&args.cluster, args.days, SystemTime::now())?;
    files::create_private_dir(&args.dir)?;
    let cert = args.dir.join(CA_CERT);
    let key = args.dir.join(CA_KEY);
    write_pair(&issued.certificate_pem, &issued.key_pem, &cert, &key)?;
    let json = json!({ "cluster": args.cluster.as_ref(), "ca_cert": cert, "ca_key": key });
    app.show(&json, |out| {
        writeln!(
            out,
            "{}  the CA certificate of {}, for every node and client",
            cert.display(),
            args.cluster
        )?;
        writeln!(
            out,
            "{}  the CA key, which issues certificates: keep the key offline",
            key.display()
        )?;
        let dir = args.dir.display();
        writeln!(out, "Next: conclave pki issue node NAME --dir {dir} --host HOST, and")?;
        writeln!(out, "      conclave pki issue client NAME --dir {dir}")
    })
}

fn request(app: &App, name: &str, dir: &Path) -> Result<(), CliError> {
    // A valid client or node name is also a safe file name.
    let _: PrincipalName = name.parse()?;
    files::create_private_dir(dir)?;
    let requested = create_request()?;
    let key_sha256 = CertificateRequest::from_pem(&requested.request_pem)?.key_sha256();
    let (csr, key) = (dir.join(format!("{name}.csr")), dir.join(format!("{name}.key")));
    write_pair(&requested.request_pem, &requested.key_pem, &csr, &key)?;
    app.show(&json!({ "request": csr, "key": key, "key_sha256": key_sha256 }), |out| {
        writeln!(out, "{}  stays on this machine", key.display())?;
        writeln!(out, "{}  goes to the machine with the CA key, or to an operator", csr.display())?;
        writeln!(out, "fingerprint: {key_sha256}")?;
        writeln!(
            out,
            "Next, there, for a node: conclave pki issue node {name} --request {name}.csr --dir DIR --host HOST\n\
             For a client: conclave pki issue client {name} --request {name}.csr --dir DIR\n\
             Without the CA key, add --save-change {name}.json, for share holders to approve."
        )
    })
}

/// Signs the request of an issuing CA with the root in `dir`. It ends no later than the root.
pub(crate) fn sign_issuing_ca(
    dir: &Path,
    request_pem: &str,
    for_nodes: bool,
    days: u32,
) -> Result<String, CliError> {
    let ca = load_ca(dir)?;
    let request = CertificateRequest::from_pem(request_pem)?;
    let now = SystemTime::now();
    let sign = |days| ca.sign_issuing_ca(&request, for_nodes, days, now);
    Ok(match sign(days) {
        Err(IssueError::OutlivesCa { days_left: days @ 1.., .. }) => {
            sign(u32::try_from(days).unwrap_or(DAYS_MAX))?
        }
        signed => signed?,
    })
}

fn sign_ca(app: &App, args: &SignCaArgs) -> Result<(), CliError> {
    const WITHOUT_KEY: &str = "Only the offline CA signs an issuing CA; share holders cannot stand in. \
        Pass the directory with ca.key, such as the safe, with --dir.";
    if matches!(args.dir.join(CA_KEY).try_exists(), Ok(false)) {
        load_ca(&args.dir).map_err(|error| CliError::Hinted(Box::new(error), WITHOUT_KEY))?;
    }
    let certificate =
        sign_issuing_ca(&args.dir, &read_pem_text(&args.request)?, args.nodes, args.days)?;
    let summaries = describe(&certificate, &args.out)?;
    // The certificate is backdated by minutes, which the division drops.
    let days =
        summaries.first().map_or(0, |it| (it.not_after - it.not_before) / i64::from(DAY_SECS));
    if days < i64::from(args.days) {
        app.print_warning(&format!(
            "warning: the root allows only {days} of the {} days",
            args.days
        ));
    }
    let node_flag = if args.nodes { " --node-lifetime 90d" } else { "" };
    let next = format!(
        "Next, with k approvals: conclave certificate ca enable --in {}\n\
         For the domain's first issuing CA, add the terms: --client-lifetime 398d{node_flag} --enrolment two-person\n\
         If `conclave operator init` has written the request, copy the file into its directory setup instead, and repeat that command.",
        args.out.display()
    );
    write_ca_certificate(app, &args.out, &certificate, &next)
}

fn reissue_ca(app: &App, dir: &Path, out: &Path) -> Result<(), CliError> {
    let next = format!(
        "Next: copy this file over {}, and over the CA file of every node and client.",
        dir.join(CA_CERT).display()
    );
    write_ca_certificate(app, out, &load_ca(dir)?.reissue()?, &next)
}

fn write_ca_certificate(app: &App, path: &Path, pem: &str, next: &str) -> Result<(), CliError> {
    write_public(path, pem.as_bytes())?;
    let summaries = describe(pem, path)?;
    let json = json!({ "cert": path, "certificates": summaries.iter().map(summary_json).collect::<Vec<_>>() });
    app.show(&json, |out| {
        writeln!(out, "{}", path.display())?;
        summaries.iter().try_for_each(|summary| write!(out, "{}", summary_lines(summary)))?;
        writeln!(out, "{next}")
    })
}

pub(super) fn load_ca(dir: &Path) -> Result<CertificateAuthority, CliError> {
    let (ca_cert, ca_key) = (read_pem_text(&dir.join(CA_CERT))?, read_pem_text(&dir.join(CA_KEY))?);
    Ok(CertificateAuthority::load(&ca_cert, &ca_key)?)
}

fn bundle(app: &App, args: &BundleArgs) -> Result<(), CliError> {
    let mut pems = Vec::new();
    for file in &args.files {
        pems.push(read_pem_text(file)?.to_string());
    }
    let bundle = bundle_cas(&pems).map_err(|error| match error {
        BundleError::Unread { number } | BundleError::NoCertificate { number } => {
            CliError::Usage(format!("{}: {error}", args.files[number - 1].display()))
        }
        error => error.into(),
    })?;
    files::write_output(Some(&args.out), bundle.as_bytes(), files::PUBLIC)?;
    let summaries = describe(&bundle, &args.out)?;
    let json = json!({ "ca_cert": args.out, "certificates": summaries.iter().map(summary_json).collect::<Vec<_>>() });
    app.show(&json, |out| {
        writeln!(out, "{}", args.out.display())?;
        summaries.iter().try_for_each(|summary| write!(out, "\n{}", summary_lines(summary)))
    })
}

fn show(app: &App, file: &Path) -> Result<(), CliError> {
    let pem = read_pem_text(file)?;
    if inspect(&pem) == Err(InspectError::Other(PemContent::Request)) {
        let key_sha256 = CertificateRequest::from_pem(&pem)?.key_sha256();
        let json =
            json!({ "unread_certificates": 0, "certificates": [], "key_sha256": key_sha256 });
        return app
            .show(&json, |out| writeln!(out, "a certificate request\nfingerprint: {key_sha256}"));
    }
    let unread = count_unread_certificates(pem.as_bytes());
    if unread > 0 {
        app.print_warning(&format!(
            "warning: {unread} of the certificates cannot be read; {PEM_ADVICE}"
        ));
    }
    let summaries = describe(&pem, file)?;
    let json = json!({ "unread_certificates": unread, "certificates": summaries.iter().map(summary_json).collect::<Vec<_>>() });
    app.show(&json, |out| {
        for (number, summary) in summaries.iter().enumerate() {
            if number > 0 {
                writeln!(out)?;
            }
            write!(out, "{}", summary_lines(summary))?;
        }
        Ok(())
    })
}

/// Writes a private key and its certificate or request. The key comes first, because a leftover
/// certificate would block the next attempt.
pub(super) fn write_pair(
    public_pem: &str,
    key_pem: &PrivateKeyPem,
    public: &Path,
    key: &Path,
) -> Result<(), CliError> {
    key_pem.write_to(key)?;
    write_public(public, public_pem.as_bytes()).inspect_err(|_| {
        // The key is useless without its certificate.
        let _ = std::fs::remove_file(key);
    })?;
    Ok(())
}

pub(super) fn describe(pem: &str, path: &Path) -> Result<Vec<CertificateSummary>, CliError> {
    inspect(pem).map_err(|source| CliError::Inspect { path: path.to_owned(), source })
}

pub(super) fn summary_json(summary: &CertificateSummary) -> Value {
    json!({
        "subject": summary.subject,
        "identity": summary.identity.as_ref().map(ToString::to_string),
        "serial": summary.serial,
        "not_before": utc_secs(summary.not_before),
        "not_after": utc_secs(summary.not_after),
        "hosts": summary.hosts,
        "is_ca": summary.is_ca,
        "sha256_fingerprint": summary.sha256_fingerprint,
    })
}

pub(super) fn summary_lines(summary: &CertificateSummary) -> String {
    let identity = summary.identity.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string);
    let hosts = if summary.hosts.is_empty() { "-".to_owned() } else { summary.hosts.join(", ") };
    lines([
        ("subject", summary.subject.clone()),
        ("identity", identity),
        ("serial", summary.serial.clone()),
        ("valid from", utc_secs(summary.not_before)),
        ("valid until", utc_secs(summary.not_after)),
        ("hosts", hosts),
        ("CA", if summary.is_ca { "yes" } else { "no" }.to_owned()),
        ("sha256", summary.sha256_fingerprint.clone()),
    ])
}

pub(super) fn days() -> impl Fn(&str) -> Result<u32, String> + Clone {
    count_of(DAY, 1..=u64::from(DAYS_MAX))
}
