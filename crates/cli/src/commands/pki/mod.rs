//! `conclave pki`: creates the cluster's CA and issues certificates. All commands work offline.

pub(crate) mod ca_terms;

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use clap::{Args, Subcommand, ValueEnum};
use conclave_pki::{
    BundleError, CertificateAuthority, CertificateRequest, CertificateSummary, ClusterName,
    DAYS_MAX, IssueError, PEM_ADVICE, PrincipalName, PrivateKeyPem, RegionName, bundle_cas,
    count_unread_certificates, create_ca, create_request, inspect, write_private, write_public,
};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    files::{self, read_pem_text},
    output::lines,
    time::{DAY, count_of, utc_secs},
};

const CA_CERT: &str = "ca.pem";
const CA_KEY: &str = "ca.key";

/// Five years, unless the root ends earlier.
const ISSUING_CA_DAYS_DEFAULT: u32 = 1825;

#[derive(Debug, Subcommand)]
pub(crate) enum PkiCommand {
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
    /// Issue a certificate: NAME.pem, and NAME.key unless a request is given.
    Issue(IssueArgs),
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
    /// Show the contents of a certificate file, without verification.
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
    #[arg(long, default_value_t = 3650, value_parser = days())]
    days: u32,
}

#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// The type of certificate: clients call the API, nodes serve the API.
    #[arg(value_enum)]
    kind: IssueKind,
    /// The client's or node's name.
    name: String,
    /// The directory with ca.pem and ca.key.
    #[arg(long)]
    dir: PathBuf,
    /// The directory to write to; the directory of the CA by default.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// A certificate request from `conclave pki request`.
    #[arg(long, value_name = "FILE")]
    request: Option<PathBuf>,
    /// A DNS name or address that clients reach the node by; repeat for several.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// The region of the node, for policies, the audit log and the status. A request cannot choose
    /// the region.
    #[arg(long)]
    region: Option<RegionName>,
    /// The validity period of the certificate.
    #[arg(long, default_value_t = 365, value_parser = days())]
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
    /// The validity period of the issuing CA; by default 1825, or as long as the root allows.
    #[arg(long, value_parser = days())]
    days: Option<u32>,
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum IssueKind {
    Client,
    Node,
}

pub(crate) fn run(app: &App, command: PkiCommand) -> Result<(), CliError> {
    match command {
        PkiCommand::Init(args) => init(app, &args),
        PkiCommand::Request { name, dir } => request(app, &name, &dir),
        PkiCommand::Issue(args) => issue(app, args),
        PkiCommand::SignCa(args) => sign_ca(app, &args),
        PkiCommand::ReissueCa { dir, out } => reissue_ca(app, &dir, &out),
        PkiCommand::Bundle(args) => bundle(app, &args),
        PkiCommand::Inspect { file } => show(app, &file),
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
    let (csr, key) = (dir.join(format!("{name}.csr")), dir.join(format!("{name}.key")));
    write_pair(&requested.request_pem, &requested.key_pem, &csr, &key)?;
    app.show(&json!({ "request": csr, "key": key }), |out| {
        writeln!(out, "{}  stays on this machine", key.display())?;
        writeln!(out, "{}  goes to the machine with the CA key", csr.display())?;
        writeln!(
            out,
            "Next, there, for a node: conclave pki issue node {name} --request {name}.csr --dir DIR --host HOST\n\
             For a client: conclave pki issue client {name} --request {name}.csr --dir DIR"
        )
    })
}

fn issue(app: &App, args: IssueArgs) -> Result<(), CliError> {
    let ca = load_ca(&args.dir)?;
    let now = SystemTime::now();
    let request = match &args.request {
        Some(file) => Some(CertificateRequest::from_pem(&read_pem_text(file)?)?),
        None => None,
    };
    let (name, region, hosts, days) = (&args.name, args.region.as_ref(), &args.hosts, args.days);
    let (certificate, key_pem) = match (args.kind, &request) {
        (IssueKind::Node, Some(request)) => {
            (ca.sign_node(&name.parse()?, region, hosts, days, now, request)?, None)
        }
        (IssueKind::Node, None) => {
            let issued = ca.issue_node(&name.parse()?, region, hosts, days, now)?;
            (issued.certificate_pem, Some(issued.key_pem))
        }
        (IssueKind::Client, _) if !hosts.is_empty() => {
            let message = "a client's certificate has no hosts; leave --host out, or issue a node";
            return Err(CliError::Usage(message.to_owned()));
        }
        (IssueKind::Client, _) if region.is_some() => {
            let message =
                "a client's certificate has no region; leave --region out, or issue a node";
            return Err(CliError::Usage(message.to_owned()));
        }
        (IssueKind::Client, Some(request)) => {
            (ca.sign_client(&name.parse()?, days, now, request)?, None)
        }
        (IssueKind::Client, None) => {
            let issued = ca.issue_client(&name.parse()?, days, now)?;
            (issued.certificate_pem, Some(issued.key_pem))
        }
    };
    let dir = args.out.as_deref().unwrap_or(&args.dir);
    if args.out.is_some() {
        files::create_private_dir(dir)?;
    }
    let cert = dir.join(format!("{}.pem", args.name));
    let key = key_pem.as_ref().map(|_| dir.join(format!("{}.key", args.name)));
    match (&key, &key_pem) {
        (Some(key), Some(key_pem)) => write_pair(&certificate, key_pem, &cert, key)?,
        _ => write_public(&cert, certificate.as_bytes())?,
    }
    let summaries = describe(&certificate, &cert)?;
    let json = json!({ "cert": cert, "key": key, "certificates": summaries.iter().map(summary_json).collect::<Vec<_>>() });
    app.show(&json, |out| {
        writeln!(out, "{}", cert.display())?;
        if let Some(key) = &key {
            writeln!(out, "{}", key.display())?;
        }
        summaries.iter().try_for_each(|summary| write!(out, "{}", summary_lines(summary)))
    })
}

/// Signs the request of an issuing CA with the root in `dir`. Without `days`, it ends no later than the root.
pub(crate) fn sign_issuing_ca(
    dir: &Path,
    request_pem: &str,
    for_nodes: bool,
    days: Option<u32>,
) -> Result<String, CliError> {
    let ca = load_ca(dir)?;
    let request = CertificateRequest::from_pem(request_pem)?;
    let sign = |days| ca.sign_issuing_ca(&request, for_nodes, days, SystemTime::now());
    Ok(match (sign(days.unwrap_or(ISSUING_CA_DAYS_DEFAULT)), days) {
        (Err(IssueError::OutlivesCa { days_left: days @ 1.., .. }), None) => {
            sign(u32::try_from(days).unwrap_or(DAYS_MAX))?
        }
        (signed, _) => signed?,
    })
}

fn sign_ca(app: &App, args: &SignCaArgs) -> Result<(), CliError> {
    let certificate =
        sign_issuing_ca(&args.dir, &read_pem_text(&args.request)?, args.nodes, args.days)?;
    let node_flag = if args.nodes { " --node-lifetime 90d" } else { "" };
    let next = format!(
        "Next, with k approvals: conclave certificate ca enable --in {}{node_flag} --enrolment two-person\n\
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

fn load_ca(dir: &Path) -> Result<CertificateAuthority, CliError> {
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
fn write_pair(
    public_pem: &str,
    key_pem: &PrivateKeyPem,
    public: &Path,
    key: &Path,
) -> Result<(), CliError> {
    write_private(key, key_pem.expose().as_bytes())?;
    write_public(public, public_pem.as_bytes()).inspect_err(|_| {
        // The key is useless without its certificate.
        let _ = std::fs::remove_file(key);
    })?;
    Ok(())
}

fn describe(pem: &str, path: &Path) -> Result<Vec<CertificateSummary>, CliError> {
    inspect(pem).map_err(|source| CliError::Inspect { path: path.to_owned(), source })
}

fn summary_json(summary: &CertificateSummary) -> Value {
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

fn summary_lines(summary: &CertificateSummary) -> String {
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

fn days() -> impl Fn(&str) -> Result<u32, String> + Clone {
    count_of(DAY, 1..=u64::from(DAYS_MAX))
}
