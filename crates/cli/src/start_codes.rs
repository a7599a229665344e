//! Start codes prove that a command reaches the intended node process.
//!
//! Some commands send or receive *operator shares*, the Shamir shares with which people unseal
//! nodes. TLS alone is not enough, because an attacker with a node's TLS key could pose as the
//! node. So each node process generates a *start key* (X25519) in memory, and writes a *start code*
//! to a file on its machine. The code is a salted hash of the public start key and the public
//! *enrolment key* (the node's X25519 key on disk).
//!
//! 1. On the machine of a node, the command reads the code from the node's file. For a remote node,
//!    the operator reads the file there and passes `--start-code`.
//! 2. `StartCodes::check` fetches the node's public keys and compares the keys with the code.
//! 3. The resulting `StartKey` encrypts each request to the process, and authenticates the
//!    response.

#![expect(clippy::disallowed_methods, reason = "decodes replies that carry operator shares")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::OnceLock;

use clap::Args;
use conclave_client::{Client, ClientError, Reply};
use conclave_crypto::{HpkePublicKey, SystemEntropy};
use conclave_input::{InputError, Limit, read_text};
use conclave_pki::NodeName;
use conclave_proto::Exception;
use conclave_proto::v1::{
    CommitInitRequest, CommitOperatorSharesRequest, DealtOperatorShares, GetStartKeysRequest,
    InitPlan, InitShares, NewOperatorShares, OperatorSharesPlan, PrepareInitRequest,
    PrepareOperatorSharesRequest, RecoverRequest, RecoveredNode, UnsealProgress, UnsealRequest,
};
use conclave_seal::StartCode;
use conclave_seal::start_code::{Method, SHARE_SEPARATOR, encrypt_request};
use prost::Message;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::{error::CliError, files::skipped};

/// The default of the setting `start_code_file`.
pub(crate) const NODE_FILE: &str = "/run/conclave/start-code";
/// A line has a name of at most 63 bytes and a code of 29 bytes. People append to such files.
const FILE_BYTES_MAX: usize = 1 << 20;
const FILE: Limit = Limit::new("a file of start codes", FILE_BYTES_MAX);

const NO_START_KEYS: &str = "the node does not send its start keys. Use a client certificate. If the node waits with a join \
    token, take `join_token` out of its configuration and start it again. Otherwise another machine may answer in its place";
const NOT_AUTHENTIC: &str = "the reply does not match the start code, and may be forged. Read the start code again, and \
    repeat the command. If the code is the same, another machine may answer in place of the node: delete nothing";

/// The options that supply start codes.
#[derive(Clone, Debug, Args)]
pub(crate) struct StartCodes {
    /// A node's start code, from the file start-code on its machine; repeat for each node. Never use a code from a log or a
    /// message: an attacker may have written the text.
    #[arg(long = "start-code", value_name = "NAME=CODE")]
    given: Vec<NamedCode>,
    /// Files with a line NAME CODE for each node, separated by colons, or by semicolons on Windows.
    #[arg(
        long = "start-code-files",
        env = "CONCLAVE_START_CODES",
        value_name = "FILE:…",
        value_delimiter = if cfg!(windows) { ';' } else { ':' },
        default_value = NODE_FILE,
        hide_env_values = true
    )]
    files: Vec<PathBuf>,
    /// The files are read once, because a file may be a pipe.
    #[arg(skip)]
    saved: OnceLock<SavedCodes>,
}

/// The content of the files with start codes.
#[derive(Clone, Debug, Default)]
struct SavedCodes {
    /// A later line overrides an earlier line, so people can append after a restart.
    codes: BTreeMap<NodeName, StartCode>,
    /// The unusable files and lines. A command goes on, because other nodes' codes may suffice.
    problems: Vec<String>,
}

impl SavedCodes {
    fn read(files: &[PathBuf]) -> Self {
        let mut saved = Self::default();
        for file in files {
            match read_text(file, FILE) {
                Ok(text) => saved.add(file, &text),
                // The default is absent or closed unless the command runs on a node.
                Err(InputError::Io { .. }) if file == Path::new(NODE_FILE) => {}
                Err(error) => saved.problems.push(error.to_string()),
            }
        }
        saved.problems.iter().for_each(|problem| skipped::warn(problem));
        saved
    }

    fn add(&mut self, file: &Path, text: &str) {
        let mut wrong_lines = Vec::new();
        for (number, line) in (1..).zip(printed_json_as_lines(text).lines().map(str::trim)) {
            match line.parse() {
                Ok(NamedCode { name, code }) => {
                    self.codes.insert(name, code);
                }
                Err(_) if line.is_empty() || line.starts_with('#') => {}
                Err(_) => wrong_lines.push(number),
            }
        }
        if let Some(first) = wrong_lines.first() {
            self.problems.push(format!(
                "{}: line {first} is not NAME CODE, and is ignored (such lines: {})",
                file.display(),
                wrong_lines.len()
            ));
        }
    }
}

/// Converts the output of `conclave node start-code --output json`, and keeps any other text.
fn printed_json_as_lines(text: &str) -> String {
    #[derive(Deserialize)]
    struct Printed {
        name: String,
        start_code: String,
    }
    let objects = serde_json::Deserializer::from_str(text).into_iter::<Printed>();
    let lines = objects.map(|object| object.map(|it| format!("{} {}\n", it.name, it.start_code)));
    lines.collect::<Result<_, _>>().unwrap_or_else(|_| text.to_owned())
}

/// `NAME=CODE` from the command line, or `NAME CODE` from a node's file.
#[derive(Clone, Debug)]
pub(crate) struct NamedCode {
    pub(crate) name: NodeName,
    pub(crate) code: StartCode,
}

impl NamedCode {
    /// Reads the file that a node writes at each start.
    ///
    /// # Errors
    /// If the file is absent, or has another content. The error never quotes the file.
    pub(crate) fn read(file: &Path) -> Result<Self, CliError> {
        const HINT: &str = "give --file with the start_code_file of the node's configuration";
        let path = file.display();
        let text = match read_text(file, FILE.with_hint(HINT)) {
            Err(error) if error.is_not_found() => {
                return Err(CliError::NotDone(format!(
                    "{path} does not exist: the node has not started, or waits with a join token. Otherwise {HINT}"
                )));
            }
            read => read?,
        };
        text.trim()
            .parse()
            .map_err(|_| CliError::Usage(format!("{path} holds no start code; {HINT}")))
    }
}

impl FromStr for NamedCode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, code) = text.split_once(['=', ' ', '\t', '\u{a0}']).ok_or("write NAME=CODE")?;
        let name = name.parse().map_err(|error: conclave_pki::NameError| error.to_string())?;
        let code = code.trim_start().trim_start_matches('=').parse();
        Ok(Self {
            name,
            code: code
                .map_err(|error: conclave_seal::start_code::StartCodeError| error.to_string())?,
        })
    }
}

impl StartCodes {
    pub(crate) fn from_files(files: Vec<PathBuf>) -> Self {
        Self { given: Vec::new(), files, saved: OnceLock::new() }
    }

    /// Returns all start codes by node name. `--start-code` overrides the files.
    pub(crate) fn all(&self) -> BTreeMap<NodeName, StartCode> {
        let mut codes = self.saved().codes.clone();
        codes.extend(self.given.iter().map(|it| (it.name.clone(), it.code.clone())));
        codes
    }

    fn saved(&self) -> &SavedCodes {
        self.saved.get_or_init(|| SavedCodes::read(&self.files))
    }

    /// Returns the start code of the node `name`.
    ///
    /// # Errors
    /// If neither the options nor the files contain the code.
    pub(crate) fn get(&self, name: &str) -> Result<StartCode, CliError> {
        let found = self.all().into_iter().find(|(known, _)| known.as_ref() == name);
        found.map(|(_, code)| code).ok_or_else(|| {
            let problems: String =
                self.saved().problems.iter().map(|problem| format!(". Also: {problem}")).collect();
            CliError::Usage(format!(
                "the start code of {name} is not known here; read it on that machine, in /run/conclave/start-code or the configured start_code_file, and give --start-code {name}=CODE{problems}"
            ))
        })
    }

    /// Checks the node that `client` calls against its start code, and returns the node's start
    /// key.
    ///
    /// # Errors
    /// If the node's public keys do not match the start code.
    pub(crate) async fn check(&self, client: &Client) -> Result<StartKey, CliError> {
        // Take the name from the certificate. In a response, an impostor could claim the name of
        // another node whose start key was stolen.
        let name = client.fetch_node_name().await?;
        let code = self.get(&name)?;
        let keys = client.get_start_keys(GetStartKeysRequest {}).await;
        let keys = keys
            .map_err(|error| {
                error.keep_verified(|name, _| explain_throttling(name), NO_START_KEYS)
            })?
            .value;
        let [start_key, enrolment_key] =
            [&keys.start_key, &keys.enrolment_key].map(|key| HpkePublicKey::from_bytes(key));
        match (start_key, enrolment_key) {
            (Ok(start_key), Ok(enrolment_key))
                if code.matches_keys((&start_key, &enrolment_key), &keys.encrypted_salt) =>
            {
                Ok(StartKey(start_key))
            }
            _ => Err(CliError::NotDone(format!(
                "this is not the start code of {name}. The code changes at each start: read it again on that machine, in /run/conclave/start-code or the configured start_code_file. If it is the same, another machine answers in place of {name}. Nothing secret was sent"
            ))),
        }
    }
}

/// The verified public start key of a node process. The methods encrypt requests to the key.
pub(crate) struct StartKey(HpkePublicKey);

impl StartKey {
    /// Prepares a new *domain* (one Raft group with its keys), and returns the operator shares.
    pub(crate) async fn prepare_init(
        &self,
        client: &Client,
        plan: &InitPlan,
    ) -> Result<InitShares, CliError> {
        let call = async |encrypted| {
            Ok(client.prepare_init(PrepareInitRequest { encrypted }).await?.map(|it| it.encrypted))
        };
        Ok(self.call_encrypted(Method::PrepareInit, &plan.encode_to_vec(), call).await?.value)
    }

    /// Creates the prepared domain `id`. The caller must have saved the operator shares.
    pub(crate) async fn commit_init(
        &self,
        client: &Client,
        id: &[u8],
    ) -> Result<Reply<()>, CliError> {
        // An attempt uses up the prepared domain, so a second error would hide the cause.
        let client = client.with_retries(false);
        let call = async |encrypted| {
            Ok(client.commit_init(CommitInitRequest { encrypted }).await?.map(|it| it.encrypted))
        };
        self.call_encrypted(Method::CommitInit, id, call).await
    }

    /// Generates new operator shares, which are not valid until the commit.
    pub(crate) async fn prepare_operator_shares(
        &self,
        client: &Client,
        plan: &OperatorSharesPlan,
    ) -> Result<NewOperatorShares, CliError> {
        let call = async |encrypted| {
            let request = PrepareOperatorSharesRequest { encrypted };
            Ok(client.prepare_operator_shares(request).await?.map(|it| it.encrypted))
        };
        Ok(self
            .call_encrypted(Method::PrepareOperatorShares, &plan.encode_to_vec(), call)
            .await?
            .value)
    }

    /// Activates the prepared operator shares `id`. The caller must have saved the shares.
    pub(crate) async fn commit_operator_shares(
        &self,
        client: &Client,
        id: &[u8],
    ) -> Result<DealtOperatorShares, CliError> {
        // An attempt uses up the prepared shares, so a second error would hide the cause.
        let client = client.with_retries(false);
        let call = async |encrypted| {
            let request = CommitOperatorSharesRequest { encrypted };
            Ok(client.commit_operator_shares(request).await?.map(|it| it.encrypted))
        };
        Ok(self.call_encrypted(Method::CommitOperatorShares, id, call).await?.value)
    }

    /// Submits operator shares, so that the node can decrypt its own share of the root key.
    pub(crate) async fn unseal(
        &self,
        client: &Client,
        shares: &[Zeroizing<String>],
    ) -> Result<Reply<UnsealProgress>, CliError> {
        let call = async |encrypted| {
            Ok(client.unseal(UnsealRequest { encrypted }).await?.map(|it| it.encrypted))
        };
        self.call_encrypted(Method::Unseal, join(shares).as_bytes(), call).await
    }

    /// Restores the root key on the node from operator shares alone, without the shares of other
    /// nodes.
    pub(crate) async fn recover(
        &self,
        client: &Client,
        shares: &[Zeroizing<String>],
    ) -> Result<Reply<RecoveredNode>, CliError> {
        let call = async |encrypted| {
            Ok(client.recover(RecoverRequest { encrypted }).await?.map(|it| it.encrypted))
        };
        self.call_encrypted(Method::Recover, join(shares).as_bytes(), call).await
    }

    /// Encrypts a request and decrypts the response. Only the owner of the start key can read the
    /// request, or produce a valid response or error.
    async fn call_encrypted<A: Message + Default>(
        &self,
        method: Method,
        request: &[u8],
        call: impl AsyncFnOnce(Vec<u8>) -> Result<Reply<Vec<u8>>, ClientError>,
    ) -> Result<Reply<A>, CliError> {
        let impostor =
            |_| CliError::NotDone("another machine answers in place of the node".to_owned());
        let (encrypted, reply_key) =
            encrypt_request(method, request, &self.0, &mut SystemEntropy).map_err(impostor)?;
        let reply = call(encrypted).await.map_err(|error| {
            let verify = |name: &str, tagged: &str| {
                reply_key.verify_error(name, tagged).or_else(|| explain_throttling(name))
            };
            error.keep_verified(verify, NOT_AUTHENTIC)
        })?;
        let response = A::decode(reply_key.decrypt(&reply.value).map_err(impostor)?.expose())
            .map_err(|error| {
                CliError::NotDone(format!("cannot decode the response of the node: {error}"))
            })?;
        Ok(reply.map(|_| response))
    }
}

/// Our own text for throttling. A node throttles before it decrypts a request, so this error has no tag.
fn explain_throttling(name: &str) -> Option<String> {
    (name == Exception::Throttling.name())
        .then(|| "too many requests; retry in a moment".to_owned())
}

fn join(shares: &[Zeroizing<String>]) -> Zeroizing<String> {
    let texts: Vec<_> = shares.iter().map(|share| share.as_str()).collect();
    Zeroizing::new(texts.join(SHARE_SEPARATOR))
}
