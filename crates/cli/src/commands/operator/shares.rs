//! Reads and writes the files with operator shares, and prompts for shares.
//!
//! *Operator shares* are the Shamir shares with which people unseal nodes and approve actions.
//! `operator init` and `operator deal` call `share_paths` first, and write the new shares before
//! asking the node to commit the shares.

use std::fmt::Display;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Args;
use conclave_input::{Limit, read_text, split_tokens};
use conclave_pki::write_private;
use conclave_platform::process::can_hide_typing;
use conclave_seal::operator_share::{OperatorShare, PREFIX};
use zeroize::Zeroizing;

use super::recipient::Recipient;
use crate::{app::App, error::CliError, files, values::ShareScheme};

/// A share is one line of text.
const SHARE_BYTES_MAX: usize = 4096;

/// The number of mistyped shares after which a prompt gives up.
pub(super) const TYPING_ERRORS_MAX: u32 = 5;

/// The file beside new shares with their domain id.
pub(crate) const DOMAIN_ID_FILE: &str = "domain-id";

const SHARE_HINT: &str = "give a file that `conclave operator init` wrote";
const SHARE_FILE: Limit = Limit::new("a share", SHARE_BYTES_MAX).with_hint(SHARE_HINT);

/// The number and the destination of new operator shares.
#[derive(Debug, Args)]
pub(crate) struct NewSharesArgs {
    /// Generate M operator shares, of which any K unseal a node.
    #[arg(long, value_name = "K-of-M", default_value = "3-of-5")]
    pub(crate) shares: ShareScheme,
    /// The directory for the share files: operator-share-1 and so on.
    #[arg(long, value_name = "DIR", required = true)]
    shares_out: Option<PathBuf>,
    /// Encrypt the shares with age: operator-share-1.age to the first recipient, and so on. Give
    /// one recipient for each share, or none. These files do not resist a quantum computer.
    #[arg(long = "recipient", value_name = "age1…")]
    pub(crate) recipients: Vec<Recipient>,
}

impl NewSharesArgs {
    /// The value of `--shares-out`, which clap requires whenever shares are generated.
    pub(crate) fn dir(&self) -> &Path {
        self.shares_out.as_deref().unwrap_or(Path::new("."))
    }

    /// The files of the shares, whether or not they exist.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let suffix = if self.recipients.is_empty() { "" } else { ".age" };
        (1..=self.shares.total)
            .map(|number| self.dir().join(format!("operator-share-{number}{suffix}")))
            .collect()
    }
}

/// Creates the directory and returns the paths for the shares. Fails if a file already exists.
pub(crate) fn share_paths(new_shares: &NewSharesArgs) -> Result<Vec<PathBuf>, CliError> {
    let (NewSharesArgs { shares, recipients, .. }, dir) = (new_shares, new_shares.dir());
    let given = recipients.len();
    if given != 0 && u32::try_from(given) != Ok(shares.total) {
        return Err(CliError::Usage(format!(
            "{} shares were requested, but {given} recipients were given; give one for each, or none",
            shares.total
        )));
    }
    let paths = new_shares.paths();
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(CliError::Usage(format!(
            "{} exists already and was not changed; choose another directory with --shares-out",
            path.display()
        )));
    }
    files::create_private_dir(dir)?;
    Ok(paths)
}

pub(crate) fn write_shares(
    paths: &[PathBuf],
    shares: Vec<String>,
    recipients: &[Recipient],
) -> Result<(), CliError> {
    let shares: Vec<Zeroizing<String>> = shares.into_iter().map(Zeroizing::new).collect();
    if shares.len() != paths.len() {
        return Err(CliError::Protocol("wrong number of operator shares"));
    }
    for (number, (path, share)) in paths.iter().zip(&shares).enumerate() {
        let line = Zeroizing::new(format!("{}\n", **share));
        match recipients.get(number) {
            None => write_private(path, line.as_bytes())?,
            Some(recipient) => {
                let encrypted = recipient.encrypt(line.as_bytes());
                let encrypted = encrypted.map_err(|error| CliError::Usage(error.to_string()))?;
                write_private(path, &encrypted)?;
            }
        }
    }
    Ok(())
}

/// Saves the *domain id* that belongs to new shares. Clients authenticate the cluster by the id.
/// After a failed commit, only this file is a safe source of the id, because an impostor can write
/// error messages.
pub(crate) fn write_domain_id(new_shares: &NewSharesArgs, domain_id: &str) -> Result<(), CliError> {
    let path = new_shares.dir().join(DOMAIN_ID_FILE);
    crate::files::write_output(
        Some(&path),
        format!("{domain_id}\n").as_bytes(),
        crate::files::PUBLIC,
    )
}

pub(crate) fn read_shares(files: &[PathBuf]) -> Result<Vec<Zeroizing<String>>, CliError> {
    files.iter().map(|path| read_share(path)).collect()
}

/// Reads the share files. Without files, prompts for as many shares as the first share demands.
pub(crate) fn read_or_prompt(
    app: &App,
    files: &[PathBuf],
) -> Result<Vec<Zeroizing<String>>, CliError> {
    if !files.is_empty() {
        return read_shares(files);
    }
    let typed = prompt_for_shares(app, None)?;
    Ok(typed.into_iter().map(|it| it.text).collect())
}

/// Reads and decodes one share, to sign with it on this machine. Without a file, prompts for it.
pub(crate) fn parse_or_prompt(app: &App, file: Option<&Path>) -> Result<OperatorShare, CliError> {
    match file {
        Some(file) => parse_share(file),
        None => Ok(prompt_for_shares(app, Some(1))?.remove(0).share),
    }
}

struct TypedShare {
    text: Zeroizing<String>,
    share: OperatorShare,
}

/// Prompts for `count` shares of one set, by default for its threshold. Returns at least one.
fn prompt_for_shares(app: &App, count: Option<usize>) -> Result<Vec<TypedShare>, CliError> {
    let mut typed = Vec::new();
    let mut errors = 0;
    loop {
        let text = prompt_for_share(typed.len() + 1)?;
        if text.is_empty() {
            let message = format!("stopped after {} shares; nothing was changed", typed.len());
            return Err(CliError::NotDone(message));
        }
        match parse_next_share(&text, &typed) {
            Ok(share) => {
                let count = count.unwrap_or(usize::from(share.threshold));
                typed.push(TypedShare { text, share });
                app.print_note(&format!("{} of {count} shares", typed.len()));
                if typed.len() >= count {
                    return Ok(typed);
                }
            }
            Err(problem) if errors < TYPING_ERRORS_MAX => {
                errors += 1;
                app.print_note(&format!("{problem}; try again, or press Enter to stop"));
            }
            Err(problem) => return Err(CliError::Usage(problem)),
        }
    }
}

/// Decodes a typed share, which must be a further share of the same set as `earlier`.
fn parse_next_share(text: &str, earlier: &[TypedShare]) -> Result<OperatorShare, String> {
    let next = OperatorShare::from_text(text).map_err(|error| error.to_string())?;
    let earlier = || earlier.iter().map(|it| &it.share);
    if earlier().any(|it| it.domain != next.domain || it.generation != next.generation) {
        return Err("this share is of another domain or generation than the first".to_owned());
    }
    if earlier().any(|it| it.share.x == next.share.x) {
        return Err("this share was given already".to_owned());
    }
    Ok(next)
}

/// Reads a line from the terminal, without an echo.
pub(super) fn prompt_for_share(number: impl Display) -> Result<Zeroizing<String>, CliError> {
    if !std::io::stdin().is_terminal() {
        let message =
            "cannot prompt for shares without a terminal; give --share-file FILE for each share";
        return Err(CliError::Usage(message.to_owned()));
    }
    if !can_hide_typing(&std::io::stdin()) {
        let message = "this terminal would show the typed share; use PowerShell or Windows Terminal, put `winpty` before the command, or give --share-file FILE for each share";
        return Err(CliError::Usage(message.to_owned()));
    }
    let prompt = format!("Operator share {number} (not shown): ");
    let typed = tokio::task::block_in_place(|| rpassword::prompt_password(prompt));
    let failed = |source| CliError::File { verb: "read", path: "the terminal".into(), source };
    let typed = Zeroizing::new(typed.map_err(failed)?);
    // The caller explains a malformed share, and prompts again.
    Ok(restore_share(&typed).unwrap_or_else(|_| Zeroizing::new(typed.trim().to_owned())))
}

/// Reads and decodes a share, to sign with the share on this machine.
pub(crate) fn parse_share(path: &Path) -> Result<OperatorShare, CliError> {
    let text = read_share_file(path)?;
    let share = OperatorShare::from_text(&restore_share(&text).map_err(unusable(path))?);
    share.map_err(|error| unusable(path)(error.to_string()))
}

/// Reads the clean text of a share, for a node. Only here is the file of a mistyped share known.
/// The exit code is that of a node's refusal.
pub(crate) fn read_share(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let refused = |problem| CliError::NotDone(format!("{}: {problem}", path.display()));
    let text = restore_share(&read_share_file(path)?).map_err(refused)?;
    OperatorShare::from_text(&text).map_err(|error| refused(error.to_string()))?;
    Ok(text)
}

fn read_share_file(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let text = read_text(path, SHARE_FILE)?;
    if text.trim().is_empty() {
        return Err(CliError::Usage(format!("{} holds no share; {SHARE_HINT}", path.display())));
    }
    Ok(text)
}

/// Undoes the wrapping of a mail program, and the groups of a person who retyped the share.
fn restore_share(text: &str) -> Result<Zeroizing<String>, String> {
    let shares = split_tokens(text, &[PREFIX]);
    let mut shares = shares.map_err(|error| format!("this is not an operator share: {error}"))?;
    match shares.len() {
        1 => Ok(shares.remove(0)),
        count => Err(format!("these are {count} shares; give each share in a file of its own")),
    }
}

fn unusable(path: &Path) -> impl Fn(String) -> CliError {
    move |problem| CliError::Usage(format!("{}: {problem}", path.display()))
}
