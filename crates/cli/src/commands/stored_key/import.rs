//! `conclave stored-key import`: the arguments and the report.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use conclave_agent::kmip::import::{ImportError, SourceServer, import};
use conclave_input::{Input, Limit};

use crate::{
    app::App,
    error::CliError,
    key_arg::KeyArg,
    output::{lines, printable},
};

const PASSWORD_FILE: Limit =
    Limit { kind: "a password", bytes_max: 4096, hint: "the file must have only the password" };

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The address of the other server.
    #[arg(long, value_name = "HOST:PORT")]
    from: String,
    /// The CA of that server, or its own certificate.
    #[arg(long, value_name = "FILE")]
    from_ca: PathBuf,
    /// The certificate of a client that may read the objects there.
    #[arg(long, value_name = "FILE")]
    from_cert: PathBuf,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE")]
    from_key: PathBuf,
    /// Connect through `openssl s_client`, for a server with only old ciphers; --from-ca must then
    /// be the server's own certificate.
    #[arg(long)]
    from_openssl: bool,
    /// That client's user name, if the server requires one.
    #[arg(long, value_name = "NAME", requires = "from_password_file")]
    from_user: Option<String>,
    /// A file with the password of that user.
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
    /// Copy only the object with this identifier; repeat for several.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: Vec<String>,
}

pub(super) async fn run(app: &App, args: ImportArgs) -> Result<(), CliError> {
    if !app.request_id_filter().is_empty() {
        let advice =
            "this command makes many requests, and is safe to repeat; leave --request-id out";
        return Err(CliError::Usage(advice.to_owned()));
    }
    let password = match &args.from_password_file {
        Some(path) => Some(Input::open_private(path)?.text(PASSWORD_FILE)?),
        None => None,
    };
    let password =
        password.as_ref().map(|text| text.split_once('\n').unwrap_or((text.as_str(), "")));
    if password.is_some_and(|(first, rest)| first.trim().is_empty() || !rest.trim().is_empty()) {
        return Err(CliError::Usage(
            "--from-password-file must have one line, with the password".to_owned(),
        ));
    }
    let cluster = Arc::new(app.client_without_request_id()?);
    let importing = async {
        let ImportArgs { from, from_ca, from_cert, from_key, .. } = &args;
        let mut source = if args.from_openssl {
            SourceServer::connect_through_openssl(from, from_ca, from_cert, from_key)?
        } else {
            SourceServer::connect(from, from_ca, from_cert, from_key).await?
        };
        if let (Some(user), Some((password, _))) = (&args.from_user, password) {
            source.set_login(user, password.trim_end_matches('\r'));
        }
        import(cluster, args.key.name(), source, args.id.clone()).await
    };
    let report = app.wait("importing", importing).await.map_err(|error| match error {
        ImportError::Usage(message) => CliError::Usage(message),
        _ => CliError::NotDone(printable(&error.to_string())),
    })?;
    app.show(&report, |out| {
        for (label, remarks) in [("note", &report.notes), ("FAILED", &report.failed)] {
            for remark in remarks {
                writeln!(
                    out,
                    "{label}: object {}: {}",
                    printable(&remark.id),
                    printable(&remark.text)
                )?;
            }
        }
        let counts = [
            ("imported", report.imported),
            ("already here", report.present),
            ("destroyed there", report.destroyed),
            ("failed", report.failed.len()),
        ];
        write!(out, "{}", lines(counts.map(|(name, count)| (name, count.to_string()))))
    })?;
    let problem = if !report.failed.is_empty() {
        "some objects have failed; their clients still need the other server"
    } else if report.imported + report.present == 0 {
        "the server shows this client no object; use the certificate of the client that owns the keys"
    } else {
        return Ok(());
    };
    Err(CliError::NotDone(problem.to_owned()))
}
