//! `conclave certificate enrol`.
//!
//! A token works for only one key. So the command saves its key before the call, and a repetition
//! uses the saved key. The certificate is written last, and marks a finished enrolment.
//!
//! The token of a person is bound to a key in advance, which `--new-key` has saved in the directory.
//!
//! A principal can enrol again into its own directory. The new files get the owner and the mode of
//! the old ones, so a running agent reloads them even if root has enrolled.

#![expect(clippy::disallowed_methods, reason = "saves a new TLS key with its request")]

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use conclave_client::settings::tls_files::{beside, previous_path};
use conclave_client::{Client, ClientError, Endpoint, EnrolmentToken};
use conclave_crypto::sha256;
use conclave_input::{Limit, read_text};
use conclave_kms::certificates::comes_from_token;
use conclave_pki::issuing::RenewalRequest;
use conclave_pki::{
    CertificateRequest, Identity, IdentityKind, TlsFiles, TlsMaterial, create_request, inspect,
};
use conclave_platform::Shell;
use conclave_platform::files::resolve_path;
use conclave_platform::locks::{open_lock_file, try_lock_file};
use conclave_proto::v1::EnrolClientRequest;
use serde_json::json;
use zeroize::Zeroizing;

use crate::app::App;
use crate::error::CliError;
use crate::files::{self, AtomicFile, PUBLIC, SECRET};
use crate::time::{now_secs, utc_secs};
use crate::tls_files::{check_issued, load_tls};

const HINT: &str = "give a file that `conclave certificate token` wrote";
const REQUEST_BEGINS: &str = "-----BEGIN CERTIFICATE REQUEST-----";
/// The key from `--new-key` and its request, until the enrolment is finished.
const PERSON_KEY_FILE: &str = "enrolling.key";

#[derive(Debug, Args)]
pub(crate) struct EnrolArgs {
    /// The file from `conclave certificate token`. --endpoints replaces the endpoints in the file.
    #[arg(long = "in", value_name = "FILE", required_unless_present = "new_key")]
    token_file: Option<PathBuf>,
    /// Only make the key, and print its fingerprint for `conclave certificate token --person`.
    #[arg(long, conflicts_with = "token_file")]
    new_key: bool,
    /// The directory for ca.pem, client.pem, client.key and env; created if missing. It may have older
    /// files of the same principal, which the enrolment replaces.
    #[arg(long)]
    dir: PathBuf,
}

/// The absolute paths of the files of an enrolment.
struct Paths {
    tls: TlsFiles,
    env: PathBuf,
    /// The new key and its request, until the enrolment is finished.
    pending: PathBuf,
    /// The key and the certificate from before the enrolment, if they had not expired. They may be
    /// those of another domain, in which the principal has the same name.
    replaced: PathBuf,
}

pub(super) async fn run(app: &App, args: &EnrolArgs) -> Result<(), CliError> {
    let Some(token_file) = args.token_file.as_ref().filter(|_| !args.new_key) else {
        return prepare_key(app, &args.dir);
    };
    let limit = Limit::new("an enrolment token", EnrolmentToken::BYTES_MAX).with_hint(HINT);
    let saved = read_text(token_file, limit)?;
    let text = Zeroizing::new(EnrolmentToken::clean_text(saved.as_bytes()));
    let unusable = |problem: &dyn std::fmt::Display| {
        CliError::Usage(format!("{} is unusable: {problem}; {HINT}", token_file.display()))
    };
    let mut token = EnrolmentToken::parse(&text).map_err(|error| unusable(&error))?;
    token.endpoints = app.typed_endpoints()?.unwrap_or(token.endpoints);
    let summaries = inspect(token.credential_pem).unwrap_or_default();
    let identity = summaries.into_iter().next().and_then(|summary| summary.identity);
    let identity = identity.ok_or_else(|| unusable(&"the certificate of the token is damaged"))?;

    files::create_private_dir(&args.dir)?;
    let (paths, _lock) = lock_dir(&args.dir, &identity)?;
    let was_enrolled = paths.tls.cert.exists();
    let enrolled = match load_tls(&paths.tls) {
        Ok(found) if comes_from_token(identity.lineage(), found.identity().lineage()) => found,
        _ => {
            let (ca, credential) = (token.ca_pem.as_bytes(), token.credential_pem.as_bytes());
            let (kinds, now) = ([IdentityKind::Client], SystemTime::now());
            if identity.not_after() < now_secs() {
                let end = utc_secs(identity.not_after());
                return Err(CliError::NotDone(format!(
                    "the token expired at {end}; ask for a new token"
                )));
            }
            let tls = TlsMaterial::from_pem(ca, credential, credential, &kinds, now);
            let tls = tls.map_err(|error| unusable(&error))?;
            let options = app.client_options();
            let client =
                options.create(token.endpoints.clone(), Some(token.domain), tls.clone())?;
            app.wait("enrolling", enrol(&client, &token, &tls, &paths)).await?
        }
    };
    // After a used token, the file may have the key for the next one.
    if has_key_of(&paths.pending, enrolled.identity()) {
        // A file that stays is private, and has only a copy of a key in the same directory.
        let _ = fs::remove_file(&paths.pending);
    }
    show(app, &identity, enrolled.identity(), &paths, was_enrolled)
}

/// A repetition prints the fingerprint of the same key.
fn prepare_key(app: &App, dir: &Path) -> Result<(), CliError> {
    files::create_private_dir(dir)?;
    let old = read_identity(&dir.join("client.pem"));
    if old.is_none() {
        for name in ["client.pem", "client.key", "env"] {
            files::require_absent(&dir.join(name))?;
        }
    }
    let path = dir.join(PERSON_KEY_FILE);
    if !path.exists() || old.as_ref().is_some_and(|old| has_key_of(&path, old)) {
        save_new_key(&path)?;
    }
    let pending = files::read_pem_text(&path)?;
    let (_, request_pem) = split_pending(&pending);
    let request = RenewalRequest::parse(request_pem).map_err(|_| damaged(&path))?;
    let fingerprint = hex::encode(sha256(&[&request.public_key()]));
    app.show(&json!({ "fingerprint": fingerprint }), |out| {
        writeln!(out, "fingerprint: {fingerprint}")?;
        writeln!(out, "Tell it to the operator who makes your token, and to the second person.")?;
        if let Some(name) = old.as_ref().map(Identity::name) {
            writeln!(
                out,
                "The directory belongs to {name}, so ask for a token with --replace for that name."
            )?;
        }
        writeln!(out, "Then: conclave certificate enrol --in TOKEN --dir {}", dir.display())
    })
}

fn save_new_key(path: &Path) -> Result<(), CliError> {
    let new = create_request()?;
    let text = Zeroizing::new([new.key_pem.expose(), &new.request_pem].concat());
    files::write_output(Some(path), text.as_bytes(), SECRET)
}

/// The key and the request in a file of [`save_new_key`].
fn split_pending(text: &str) -> (&str, &str) {
    text.split_at(text.find(REQUEST_BEGINS).unwrap_or_default())
}

/// Whether a file of [`save_new_key`] has the key of `certificate`. A missing or damaged file has not.
fn has_key_of(pending: &Path, certificate: &Identity) -> bool {
    let Ok(text) = files::read_pem_text(pending) else { return false };
    CertificateRequest::from_pem(split_pending(&text).1).is_ok_and(|it| it.has_key_of(certificate))
}

/// The owner of a certificate file, unverified. Without one, the callers refuse to replace the file.
fn read_identity(path: &Path) -> Option<Identity> {
    inspect(&files::read_pem_text(path).ok()?).ok()?.into_iter().next()?.identity
}

fn damaged(pending: &Path) -> CliError {
    CliError::Usage(format!("{} is damaged; delete the file, and try again", pending.display()))
}

fn lock_dir(dir: &Path, token: &Identity) -> Result<(Paths, File), CliError> {
    let failed = |source| CliError::File { verb: "open", path: dir.to_owned(), source };
    let lock = open_lock_file(dir).map_err(failed)?;
    let dir = resolve_path(dir).map_err(failed)?;
    if let Err(fs::TryLockError::WouldBlock) = try_lock_file(&lock) {
        return Err(CliError::NotDone(format!("another command enrols into {}", dir.display())));
    }
    if dir.to_str().is_none() {
        return Err(CliError::Usage("the path of --dir is not UTF-8; choose another".to_owned()));
    }
    let [ca, cert, key, env] = ["ca.pem", "client.pem", "client.key", "env"].map(|it| dir.join(it));
    let prepared = Some(dir.join(PERSON_KEY_FILE)).filter(|path| path.exists());
    let pending = prepared.unwrap_or_else(|| dir.join(format!("enrolling-{}.key", token.serial())));
    let replaced = beside(&key, ".replaced");
    Ok((Paths { tls: TlsFiles { ca, cert, key }, env, pending, replaced }, lock))
}

async fn enrol(
    client: &Client,
    token: &EnrolmentToken<'_>,
    token_tls: &TlsMaterial,
    paths: &Paths,
) -> Result<TlsMaterial, CliError> {
    let TlsFiles { ca, cert, key } = &paths.tls;
    let own = token_tls.identity();
    let is_own = |old: Identity| {
        old.cluster() == own.cluster() && old.kind() == own.kind() && old.name() == own.name()
    };
    let is_again = read_identity(cert).is_some_and(is_own);
    let is_first_attempt = !paths.pending.exists();
    if !is_again {
        files::require_absent(cert)?;
        if is_first_attempt {
            files::require_absent(key)?;
            files::require_absent(&paths.env)?;
        }
        if !files::read_pem_text(ca).is_ok_and(|found| *found == token.ca_pem) {
            files::require_absent(ca)?;
        }
    }
    if is_first_attempt {
        save_new_key(&paths.pending)?;
    }
    let pending = files::read_pem_text(&paths.pending)?;
    let (key_pem, request_pem) = split_pending(&pending);

    let request = EnrolClientRequest { request_pem: request_pem.to_owned() };
    if key_pem.is_empty() {
        return Err(damaged(&paths.pending));
    }
    let chain_pem = match client.enrol_client(request).await {
        Ok(reply) => reply.value.chain_pem,
        Err(error @ ClientError::OutcomeUnknown { .. }) => {
            return Err(CliError::Unfinished(
                error.into(),
                "Repeat the command with the same --dir.",
            ));
        }
        Err(error) => return Err(error.into()),
    };
    let enrolled =
        check_issued(token.ca_pem.as_bytes(), &chain_pem, key_pem.as_bytes(), token_tls)?;
    if is_again {
        set_old_pair_aside(paths)?;
    }
    let env = env_script(token, &paths.tls);
    for (path, text, visibility) in [
        (ca, token.ca_pem, PUBLIC),
        (&paths.env, env.as_str(), PUBLIC),
        (key, key_pem, SECRET),
        (cert, chain_pem.as_str(), PUBLIC),
    ] {
        if is_again && path.is_file() {
            write_like(path, text, path)?;
        } else {
            files::write_output(Some(path), text.as_bytes(), visibility)?;
        }
    }
    Ok(enrolled)
}

/// Deletes the pair from before the last renewal, and saves the present one unless it is unusable.
fn set_old_pair_aside(paths: &Paths) -> Result<(), CliError> {
    let TlsFiles { cert, key, .. } = &paths.tls;
    if load_tls(&paths.tls).is_ok() {
        let [key_pem, chain_pem] = [files::read_pem_text(key)?, files::read_pem_text(cert)?];
        let pair = Zeroizing::new([key_pem.as_str(), "\n", chain_pem.as_str()].concat());
        write_like(&paths.replaced, &pair, key)?;
    }
    let previous = previous_path(key);
    match fs::remove_file(&previous) {
        Err(source) if source.kind() != ErrorKind::NotFound => {
            Err(CliError::File { verb: "delete", path: previous, source })
        }
        _ => Ok(()),
    }
}

/// Writes a file with the owner and the mode of `model`.
fn write_like(path: &Path, text: &str, model: &Path) -> Result<(), CliError> {
    let mut file = AtomicFile::create(path, SECRET)?;
    file.write(text.as_bytes())?;
    file.commit_like(model)
}

fn env_script(token: &EnrolmentToken<'_>, tls: &TlsFiles) -> String {
    let endpoints: Vec<_> = token.endpoints.iter().map(Endpoint::to_string).collect();
    [
        Shell::NATIVE.export_line("CONCLAVE_ENDPOINTS", &endpoints.join(",")),
        Shell::NATIVE.export_line("CONCLAVE_DOMAIN_ID", &token.domain.to_string()),
        Shell::NATIVE.export_line("CONCLAVE_CA_CERT", &tls.ca.to_string_lossy()),
        Shell::NATIVE.export_line("CONCLAVE_CLIENT_CERT", &tls.cert.to_string_lossy()),
        Shell::NATIVE.export_line("CONCLAVE_CLIENT_KEY", &tls.key.to_string_lossy()),
    ]
    .concat()
}

fn show(
    app: &App,
    token: &Identity,
    enrolled: &Identity,
    paths: &Paths,
    was_enrolled: bool,
) -> Result<(), CliError> {
    let (name, end) = (enrolled.name(), utc_secs(enrolled.not_after()));
    let json = json!({
        "name": name,
        "serial": enrolled.serial(),
        "not_after": end,
        "ca_cert": paths.tls.ca,
        "cert": paths.tls.cert,
        "key": paths.tls.key,
        "env": paths.env,
    });
    app.show(&json, |out| {
        let fate = match token.lineage().may_precede(enrolled.lineage()) {
            true => "The token is used up.".to_owned(),
            false => format!(
                "Delete the token here.\n\
                 To stop this machine alone: conclave certificate revoke {} --principal {name}",
                enrolled.serial()
            ),
        };
        writeln!(out, "{name} is enrolled, with a certificate until {end}. {fate}")?;
        if was_enrolled {
            writeln!(
                out,
                "A running agent loads the new files within seconds. If it has its own copy of {}, compare the two.",
                paths.env.display()
            )?;
        }
        if paths.replaced.exists() {
            writeln!(out, "{} has the old key; delete it once the new one works.", paths.replaced.display())?;
        }
        writeln!(out, "Next: {}", Shell::NATIVE.load_command(&paths.env))?;
        writeln!(out, "Then keep `conclave agent` or `conclave certificate renew --watch` running.")
    })
}
