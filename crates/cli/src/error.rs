//! The errors of all commands, with their exit codes and hints.

use std::{
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
};

use conclave_agent::SetupError;
use conclave_audit::Finding;
use conclave_backup::BackupError;
use conclave_client::{ClientError, EndpointError};
use conclave_envelope::EnvelopeError;
#[cfg(target_os = "linux")]
use conclave_history::PlanError;
use conclave_neighbour::NeighbourError;
use conclave_pki::{BundleError, FileError, InspectError, IssueError, MaterialError, NameError};
use conclave_proto::{Exception, RefusalCause};
#[cfg(target_os = "linux")]
use conclave_server::recovery::RecoverError;
use serde_json::json;
use thiserror::Error;

#[cfg(target_os = "linux")]
use crate::expired_node::advise_recovery;
use crate::output::{Format, printable, stderr};

const KEY_STORE_FAILING: &str = "The nodes cannot use the HSM behind this key store; other keys still \
    work. `conclave doctor` shows an operator the cause on each node.";

#[derive(Debug, Error)]
pub(crate) enum CliError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An unknown outcome, with a next step that differs from the usual one.
    #[error("{0}")]
    Unfinished(Box<ClientError>, &'static str),
    /// An error whose next step depends on the command.
    #[error("{0}")]
    Hinted(Box<CliError>, &'static str),
    /// A search of the service has found nothing.
    #[error("{0}")]
    NotFound(String),
    /// A command of many requests has lost the cluster, and is safe to repeat.
    #[error("{0}")]
    Unreachable(String),
    /// Conflicting or missing options.
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Material(#[from] MaterialError),
    #[error(transparent)]
    PkiFile(#[from] FileError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error("{}: {source}", path.display())]
    Inspect { path: PathBuf, source: InspectError },
    /// An I/O error on a local file or standard input.
    #[error("cannot {verb} {}: {source}; check the path and its permissions", path.display())]
    File { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("the input is larger than {bytes_max} bytes; {hint}")]
    InputTooLarge { bytes_max: usize, hint: &'static str },
    #[error("cannot write the result to standard output: {0}; check the pipe or the target file")]
    Stdout(io::Error),
    #[error("the runtime cannot start: {0}; check the limits on threads and files")]
    Runtime(io::Error),
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    /// The node could not run.
    #[error("{0}")]
    Server(String),
    /// The audit log is invalid.
    #[error("{0}")]
    Verification(#[from] Finding),
    /// An approval is forged, or does not match its request.
    #[error("{0}")]
    InvalidApproval(String),
    /// A backup, a receipt, an export or a set of events fails its check.
    #[error("{0}")]
    Unproven(String),
    /// Nodes have different audit logs.
    #[error("{0}")]
    Disagreement(String),
    /// Too few nodes confirmed the audit log, although no mismatch was found.
    #[error("{0}")]
    NoMajority(String),
    /// `status` found no node that can commit.
    #[error("no quorum: {0}")]
    NoQuorum(String),
    /// The service sent an invalid response.
    #[error(
        "invalid response from the service ({0}); check that the nodes and this command have the same version"
    )]
    Protocol(&'static str),
    /// The domain has issued and recorded a certificate that this client refuses.
    #[error("the new certificate is unusable, and was not saved: {0}")]
    UnusableCertificate(MaterialError),
    /// The command stopped for another reason, such as a wrong start code.
    #[error("{0}")]
    NotDone(String),
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> Self {
        let message = printable(&error.to_string());
        match error {
            BackupError::Invalid { .. } | BackupError::Linked { .. } | BackupError::NoBackup(_) => {
                Self::Unproven(message)
            }
            BackupError::InvalidSource(_) | BackupError::Unread { .. } => Self::NotDone(message),
            _ => Self::Usage(message),
        }
    }
}

impl From<SetupError> for CliError {
    fn from(error: SetupError) -> Self {
        match error {
            SetupError::File { verb, path, source } => Self::File { verb, path, source },
            SetupError::Input(error) => error.into(),
            SetupError::Invalid(message) | SetupError::Unavailable(message) => Self::Usage(message),
        }
    }
}

impl From<NeighbourError> for CliError {
    fn from(error: NeighbourError) -> Self {
        Self::NotDone(error.to_string())
    }
}

#[cfg(target_os = "linux")]
impl From<RecoverError> for CliError {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Backup(error) => error.into(),
            RecoverError::Plan(error) => error.into(),
            RecoverError::Tls(error) => Self::NotDone(match error.expired_certificate() {
                Some(expired) => format!("{error}\n{}", advise_recovery(expired)),
                None => error.to_string(),
            }),
            _ => Self::NotDone(error.to_string()),
        }
    }
}

#[cfg(target_os = "linux")]
impl From<PlanError> for CliError {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Backup(error) => error.into(),
            _ => Self::NotDone(error.to_string()),
        }
    }
}

impl CliError {
    /// Prints the error to stderr and returns the exit code.
    pub(crate) fn report(&self, format: Format) -> ExitCode {
        let line = match format {
            Format::Table => match self.hint() {
                Some(hint) => format!("error: {self}\n{hint}"),
                None => format!("error: {self}"),
            },
            Format::Json => json!({ "error": {
                "name": self.name(),
                "message": self.message(),
                "request_id": self.request_id(),
                "hint": self.hint(),
            }})
            .to_string(),
        };
        // If stderr fails, the exit code still reports the error.
        let _ = writeln!(stderr(), "{line}");
        ExitCode::from(self.exit_code())
    }

    /// The exit code, as documented in `--help`.
    fn exit_code(&self) -> u8 {
        match self {
            Self::Hinted(error, _) => error.exit_code(),
            Self::Envelope(EnvelopeError::Read(_) | EnvelopeError::Write(_)) => 2,
            Self::Client(ClientError::Refused(_) | ClientError::PlaintextTooLarge { .. })
            | Self::Envelope(_)
            | Self::Server(_)
            | Self::Protocol(_)
            | Self::NotFound(_)
            | Self::UnusableCertificate(_)
            | Self::NotDone(_) => 1,
            Self::Client(ClientError::Unreachable { .. })
            | Self::Unreachable(_)
            | Self::NoMajority(_) => 3,
            Self::Client(ClientError::OutcomeUnknown { .. }) | Self::Unfinished(..) => 4,
            Self::Verification(_)
            | Self::InvalidApproval(_)
            | Self::Unproven(_)
            | Self::Disagreement(_) => 5,
            Self::NoQuorum(_) => 6,
            _ => 2,
        }
    }

    /// A stable error name for scripts. A service error keeps the name from the service.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Client(error) => error.name(),
            Self::Unfinished(error, _) => error.name(),
            Self::Hinted(error, _) => error.name(),
            Self::NotFound(_) => Exception::NotFound.name(),
            Self::File { .. }
            | Self::PkiFile(_)
            | Self::Stdout(_)
            | Self::Envelope(EnvelopeError::Read(_) | EnvelopeError::Write(_)) => "File",
            Self::Envelope(_) => Exception::InvalidCiphertext.name(),
            Self::Server(_) | Self::Runtime(_) => "Server",
            Self::Verification(_)
            | Self::InvalidApproval(_)
            | Self::Unproven(_)
            | Self::Disagreement(_) => "VerificationFailed",
            Self::Unreachable(_) => "Unreachable",
            Self::NoMajority(_) => "NoMajority",
            Self::NoQuorum(_) => "NoQuorum",
            Self::Protocol(_) => "Protocol",
            Self::UnusableCertificate(_) | Self::NotDone(_) => "NotDone",
            _ => "Usage",
        }
    }

    /// The message without the error name, which has its own JSON field.
    fn message(&self) -> String {
        match self {
            Self::Client(ClientError::Refused(refusal)) => refusal.message.clone(),
            Self::Hinted(error, _) => error.message(),
            _ => self.to_string(),
        }
    }

    /// The next step for the user, if the message names none.
    fn hint(&self) -> Option<String> {
        match self {
            Self::Client(ClientError::Refused(error)) => {
                hint_for(error.cause(), Exception::parse(&error.name), &error.message)
                    .map(str::to_owned)
            }
            Self::Unfinished(_, next_step) | Self::Hinted(_, next_step) => {
                Some((*next_step).to_owned())
            }
            Self::Client(error @ ClientError::Unreachable { .. }) => match error.cause() {
                // The nodes have answered, and their message has the next step.
                Some(RefusalCause::ClientsHeld | RefusalCause::RecoveryPending) => None,
                Some(RefusalCause::KeyStoreFailing) => Some(KEY_STORE_FAILING.to_owned()),
                Some(RefusalCause::PartialHistory) => Some(
                    "Among the endpoints must be an open node with the whole audit history.".into(),
                ),
                _ => Some(unreachable_hint()),
            },
            Self::Client(ClientError::OutcomeUnknown { request_id, .. }) => Some(format!(
                "Encrypting, decrypting and signing are safe to repeat. After a command that changes \
                 state, check the state, or repeat the command with --request-id {request_id}. \
                 A late request takes effect within a minute, but `conclave node` and `conclave operator` \
                 commands can go on for a quarter of an hour"
            )),
            _ => None,
        }
    }

    fn request_id(&self) -> Option<&str> {
        match self {
            Self::Client(error) => error.request_id().map(|id| id.as_str()),
            Self::Unfinished(error, _) => error.request_id().map(|id| id.as_str()),
            Self::Hinted(error, _) => error.request_id(),
            _ => None,
        }
    }
}

impl conclave_inspect::NamedError for CliError {
    fn name(&self) -> &str {
        self.name()
    }
}

/// The message may have the name of any object in the archive.
impl From<conclave_archive::read::ReadError> for CliError {
    fn from(error: conclave_archive::read::ReadError) -> Self {
        match Self::from(conclave_inspect::InspectError::from(error)) {
            Self::Unproven(message) => Self::Unproven(printable(&message)),
            Self::NotDone(message) => Self::NotDone(printable(&message)),
            other => other,
        }
    }
}

impl From<conclave_inspect::InspectError> for CliError {
    fn from(error: conclave_inspect::InspectError) -> Self {
        use conclave_inspect::InspectError as Cause;
        match error {
            Cause::Client(error) => Self::Client(error),
            Cause::Protocol(defect) => Self::Protocol(defect),
            Cause::Invalid(message) => Self::Usage(message),
            Cause::Unproven(message) => Self::Unproven(message),
            Cause::NotDone(message) => Self::NotDone(message),
        }
    }
}

fn unreachable_hint() -> String {
    let has_profiles = std::env::var_os("CONCLAVE_PROFILES").is_some_and(|path| !path.is_empty());
    let source = if has_profiles { "the endpoints of this domain" } else { "CONCLAVE_ENDPOINTS" };
    format!("Check {source}, and that a majority of the nodes is running and unsealed.")
}

/// The next step after an error from the service, whose AWS texts do not mention our commands.
fn hint_for(
    cause: Option<RefusalCause>,
    exception: Option<Exception>,
    message: &str,
) -> Option<&'static str> {
    Some(match (cause, exception) {
        (Some(RefusalCause::UnknownPrincipal), _) => "See `conclave principal list`.",
        (Some(RefusalCause::UnknownAlias), _) => "See `conclave alias list`.",
        (Some(RefusalCause::UnknownGrant), _) => "See `conclave grant list KEY`.",
        (Some(RefusalCause::UnknownStoredKey), _) => {
            "See `conclave stored-key list KEY --destroyed`."
        }
        (Some(RefusalCause::StoredKeyState), _) => {
            "See `conclave stored-key describe`. `destroy --deactivate` also takes an active one."
        }
        (Some(RefusalCause::UnknownKeyMaterial), _) => "See `conclave key rotation list KEY`.",
        (Some(RefusalCause::UnknownKey), _) => "See `conclave key list`.",
        (Some(RefusalCause::KeyDestroyed), _) => "See `conclave key tombstone KEY_ID`.",
        (Some(RefusalCause::KeyStoreDisconnected), _) => {
            "If it was in use, find out why first: `conclave audit list --action DisconnectCustomKeyStore`."
        }
        (Some(RefusalCause::WrongPin), _) => {
            "Give the token's PIN with `conclave hsm connect NAME --pin-file FILE`. Spaces in the file \
             count. Each wrong PIN costs one of the token's tries, so do not guess."
        }
        (_, Some(Exception::CustomKeyStoreNotFound)) => "`conclave status` lists the key stores.",
        (_, Some(Exception::XksKeyNotFound)) => {
            "Create the object with `conclave hsm create-key` or the vendor's tool, in the HSM of every \
             node. Its label is the store's name, a dot, and the name in --hsm-key. A store that is another KMS has only the secrets in the nodes' configuration."
        }
        (_, Some(Exception::XksKeyAlreadyInUse)) => {
            "An object serves only one key, even after that key's destruction. Use another object."
        }
        (Some(RefusalCause::UnusableMaterial), _) => return None,
        (Some(RefusalCause::NotPrimary), _) => {
            "Only a key from `conclave key create --multi-region` can have replicas. For a replica, \
             `conclave key describe KEY` shows the primary, and what to do if it is lost."
        }
        // As in AWS KMS, these two refusals have no message.
        (_, Some(Exception::UnsupportedOperation)) if message.is_empty() => {
            "Only symmetric encryption keys can be rotated. For a key pair or an HMAC key, create a \
             new key and move the alias to it. But a transit key would lose its old versions that \
             way, so rotate it with `bao write -f transit/keys/NAME/rotate`."
        }
        (_, Some(Exception::Validation)) if message.is_empty() => {
            "The peer's public key is malformed, or is not on the key's curve."
        }
        (_, Some(Exception::InvalidSignature)) => {
            "The signature does not match this message, key and algorithm."
        }
        (_, Some(Exception::InvalidMac)) => {
            "The MAC does not match this message, key and algorithm."
        }
        (_, Some(Exception::Disabled)) => "A key administrator can run `conclave key enable KEY`.",
        (_, Some(Exception::InvalidCiphertext)) => {
            "The ciphertext is damaged or from another cluster, or the encryption context differs. \
             Give each --context NAME=VALUE that was used to encrypt. A restore may also have \
             lost the key or its version. For a multi-region key, see `conclave link status`."
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_ciphertext_of_a_destroyed_key_is_not_called_damaged() {
        let cause = Some(RefusalCause::KeyDestroyed);
        let hint = hint_for(cause, Some(Exception::InvalidCiphertext), "").unwrap();
        assert!(!hint.contains("damaged"), "{hint}");
    }

    #[test]
    fn a_refused_rotation_names_the_call_for_a_transit_key() {
        let hint = hint_for(None, Some(Exception::UnsupportedOperation), "").unwrap();
        assert!(hint.contains("transit/keys/NAME/rotate"), "{hint}");
    }

    /// AWS KMS gives some refusals no message, and so neither do the nodes.
    #[test]
    fn every_refusal_without_a_message_has_a_hint() {
        let known = BTreeMap::from([
            ("InvalidCiphertext", Exception::InvalidCiphertext),
            ("InvalidMac", Exception::InvalidMac),
            ("InvalidSignature", Exception::InvalidSignature),
            ("NotRotatable", Exception::UnsupportedOperation),
            ("PublicKey", Exception::Validation),
        ]);
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../kms/src/model/refusal");
        let mut count = 0;
        for file in std::fs::read_dir(folder).unwrap() {
            let source = std::fs::read_to_string(file.unwrap().path()).unwrap();
            for rest in source.split("#[error(\"\")]").skip(1) {
                let variant = rest.trim_start().split([',', ' ', '(']).next().unwrap();
                assert!(hint_for(None, known.get(variant).copied(), "").is_some(), "{variant}");
                count += 1;
            }
        }
        assert_eq!(count, known.len());
    }
}
