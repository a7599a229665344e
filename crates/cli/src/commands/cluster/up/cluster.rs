//! The calls of `conclave cluster up` to the cluster. Each change runs the command that a person would type.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Subcommand;
use conclave_input::time::{DAY_MS, now_ms};
use conclave_inspect::enrolments::{fetch_inventory_if_any, fetch_principals};
use conclave_inspect::health::query_open_nodes;
use conclave_kms::journal::JournalMode;
use conclave_pki::{PrincipalName, domain::DomainId};
use conclave_proto::seal::{Approval, SignedApproval};
use conclave_proto::v1::{self, NodeStatus, StatusRequest, StatusResponse};
use conclave_proto::{CaState, CertificateState, Exception, Feature};
use conclave_seal::SealKind;
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_setup::initial_values;
use conclave_setup::up::{ClusterFacts, FIRST_ALIAS, InitProgress, MemberFacts};
use prost::Message;

use super::directory::Directory;
use crate::commands::cluster_workspace::find_client_certificate;
use crate::commands::operator::{approvals, shares::parse_share};
use crate::commands::{backup, key, node, operator};
use crate::{app::App, error::CliError, output::printable};

/// After a restart, the nodes unseal each other and elect a leader.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(120);
/// How long running nodes may take to show a quorum, before the cluster counts as down.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A new node may have many records to copy.
const ADDITION_TIMEOUT: Duration = Duration::from_secs(900);
/// The inventory keeps a certificate for this long after its end, and so has all those of a younger principal.
const INVENTORY_MEMORY_MS: u64 = 30 * DAY_MS;

/// The cluster of a directory, at the given API addresses.
pub(super) struct Cluster<'a> {
    pub(super) app: &'a App,
    pub(super) directory: &'a Directory,
    pub(super) endpoints: Vec<String>,
    /// The administrator, or `safe` while it stands in.
    pub(super) caller: &'a PrincipalName,
    /// The files of `--approval`.
    pub(super) approval_files: &'a [PathBuf],
}

impl Cluster<'_> {
    /// Runs commands as [`Self::caller`].
    pub(super) fn administrator(&self) -> Result<App, CliError> {
        self.directory.app_of(self.app, self.caller, &self.endpoints, Duration::ZERO)
    }

    /// The status of a node that has a quorum and has proved the domain id. `waits` allows for an election.
    pub(super) async fn find_status(
        &self,
        waits: bool,
    ) -> Result<Option<StatusResponse>, CliError> {
        if self.directory.init_progress() != InitProgress::Finished {
            return Ok(None);
        }
        let client = self.administrator()?.client()?;
        let deadline = Instant::now() + if waits { QUORUM_WAIT_MAX } else { Duration::ZERO };
        loop {
            let status = query_open_nodes(&client, StatusRequest { local_only: false }).await;
            let status = status.filter(|it| answering_node(it).is_some_and(|node| node.has_quorum));
            if status.is_some() || Instant::now() >= deadline {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks the administrator's certificate, and follows a replacement of the operator shares if the
    /// safe has the new domain id.
    pub(super) async fn prepare(&self) -> Result<(), CliError> {
        let directory = self.directory;
        if directory.init_progress() != InitProgress::Finished {
            return Ok(());
        }
        let app = self.administrator()?;
        let tls = app.tls().map_err(|error| {
            CliError::Usage(format!(
                "{error}\nTo get a new certificate, move any pki/{}.* away, and name the safe with --safe", self.caller
            ))
        })?;
        let Some(id) = directory
            .id_in_safe()?
            .filter(|id| directory.domain_id().is_ok_and(|saved| saved != Some(*id)))
        else {
            return Ok(());
        };
        let endpoints = app.step_endpoints()?.unwrap_or_default();
        let client = app.client_options().create(endpoints, Some(id), tls)?;
        match query_open_nodes(&client, StatusRequest { local_only: true }).await {
            Some(status) if domain_id_of(&status)? == id => {
                directory.save_domain(id, &status.audit_verifier_key)
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn require_status(&self) -> Result<StatusResponse, CliError> {
        let lost =
            || CliError::NoQuorum("run `source setup/client.env` and `conclave doctor`".to_owned());
        self.find_status(true).await?.ok_or_else(lost)
    }

    pub(super) async fn read_facts(
        &self,
        status: &StatusResponse,
    ) -> Result<ClusterFacts, CliError> {
        // A node from before this feature's release does not tell which nodes were removed.
        if answering_node(status).is_none_or(|node| !Feature::FileSeal.is_in(node.feature_level)) {
            return Err(CliError::NotDone(
                "the nodes run an older version than this command; upgrade them first (guides/upgrade.md)".to_owned(),
            ));
        }
        if Some(domain_id_of(status)?) != self.directory.domain_id()? {
            return Err(CliError::NotDone(format!(
                "the operator shares were replaced, and the domain id with them. Put the new file domain-id into {}, with the new shares if you keep them there. Do not take the id from the nodes: whoever has the old shares could pose as them",
                self.directory.safe.display()
            )));
        }
        let member = |node: &NodeStatus| {
            let seal = SealKind::parse(&node.seal);
            (
                node.id.clone(),
                MemberFacts { is_voter: node.is_voter(), is_open: node.is_open(), seal },
            )
        };
        let principals = fetch_principals(&self.administrator()?.client()?).await?;
        let journal = status.restart_readiness.as_ref().and_then(|it| it.journal.as_ref());
        let lost_nodes: BTreeSet<_> = status.lost_nodes.iter().cloned().collect();
        let removed = status.removed_nodes.iter().filter(|name| !lost_nodes.contains(*name));
        let removed_nodes = removed.cloned().collect();
        Ok(ClusterFacts {
            members: status.nodes.iter().map(member).collect(),
            removed_nodes,
            lost_nodes,
            unused_principals: self.find_unused(&principals).await?,
            principals: principals.into_iter().map(|principal| principal.name).collect(),
            has_journal: journal.is_some_and(|it| it.mode != JournalMode::Off.name()),
            can_approve: self.can_approve(status)?,
            approved_nodes: self.find_approved_nodes(status)?,
        })
    }

    /// The unfinished clients that have never had a used or a revoked certificate.
    async fn find_unused(
        &self,
        principals: &[v1::PrincipalInfo],
    ) -> Result<BTreeSet<String>, CliError> {
        let mut names = self.directory.unfinished_clients();
        let since_ms = now_ms().saturating_sub(INVENTORY_MEMORY_MS);
        names.retain(|name| {
            principals.iter().any(|it| it.name == *name && it.created_ms > since_ms)
        });
        if !names.is_empty() {
            for entry in self.fetch_inventory().await? {
                if entry.first_use_ms != 0 || entry.is_in(CertificateState::Revoked) {
                    names.remove(&entry.name);
                }
            }
        }
        Ok(names)
    }

    /// The cluster checks the start codes and the signatures later.
    fn find_approved_nodes(&self, status: &StatusResponse) -> Result<BTreeSet<String>, CliError> {
        let mut approved = BTreeSet::new();
        for action in self.read_approvals()?.iter().filter_map(action_of) {
            if let Action::AddNode(node) = &action
                && count_signers(&self.collect_approvals(status, &action)?)
                    >= status.operator_threshold as usize
            {
                approved.insert(node.name.clone());
            }
        }
        Ok(approved)
    }

    /// Whether the safe has enough of the present shares.
    pub(super) fn can_approve(&self, status: &StatusResponse) -> Result<bool, CliError> {
        let shares = self.directory.current_share_files(status.operator_generation)?;
        Ok(shares.len() >= status.operator_threshold as usize)
    }

    /// The holders' approvals of `action`, and those of the shares in the safe.
    pub(super) fn collect_approvals(
        &self,
        status: &StatusResponse,
        action: &Action,
    ) -> Result<Vec<SignedApproval>, CliError> {
        let mut signed = self.read_approvals()?;
        signed.retain(|it| action_of(it).as_ref() == Some(action));
        for path in self.directory.current_share_files(status.operator_generation)? {
            signed.push(approval::sign(action, &parse_share(&path)?, now_ms(), VALID_MS_DEFAULT));
        }
        Ok(signed)
    }

    fn read_approvals(&self) -> Result<Vec<SignedApproval>, CliError> {
        let mut signed = Vec::new();
        for file in self.approval_files {
            signed.extend(approvals::read(file)?);
        }
        Ok(signed)
    }

    pub(super) async fn fetch_inventory(&self) -> Result<Vec<v1::CertificateInfo>, CliError> {
        Ok(fetch_inventory_if_any(&self.administrator()?.client()?).await?)
    }

    /// `None` unless the cluster has an active issuing CA.
    pub(super) async fn find_issuing_ca(
        &self,
        status: &StatusResponse,
    ) -> Result<Option<v1::GetIssuingCaResponse>, CliError> {
        if !Feature::Certificates.is_in(status.feature_level) {
            return Ok(None);
        }
        let client = self.administrator()?.client()?;
        let ca = client.get_issuing_ca(v1::GetIssuingCaRequest {}).await?.value;
        Ok(ca.is_in(CaState::Active).then_some(ca))
    }

    /// Waits until the node can be restarted: all others serve, and its own seal works.
    pub(super) async fn wait_until_spare(&self, name: &str) -> Result<(), CliError> {
        self.wait_for_voters(Some(name)).await?;
        let readiness = self.require_status().await?.restart_readiness.unwrap_or_default();
        let mut shares = readiness.node_shares.iter();
        match shares.any(|it| it.node == name && it.state() == v1::NodeShareState::HsmFailed) {
            true => Err(CliError::NotDone(format!(
                "the seal of {name} fails, so keep the node running, and see `conclave doctor`"
            ))),
            false => Ok(()),
        }
    }

    pub(super) async fn wait_until_open(&self) -> Result<(), CliError> {
        self.wait_for_voters(None).await
    }

    /// Waits until every voter but `except` is open and has a quorum.
    async fn wait_for_voters(&self, except: Option<&str>) -> Result<(), CliError> {
        let deadline = Instant::now() + OPENING_WAIT_MAX;
        loop {
            let status = self.find_status(false).await?;
            let mut voters = status.iter().flat_map(|it| &it.nodes).filter(|node| node.is_voter());
            let waiting = voters.find(|node| {
                Some(node.id.as_str()) != except && !(node.is_open() && node.has_quorum)
            });
            let problem = match (waiting, &status) {
                (Some(node), _) => {
                    printable(&format!("{} is {}: {}", node.id, node.state, node.detail))
                }
                (None, None) => "no node serves".to_owned(),
                (None, Some(_)) => return Ok(()),
            };
            if Instant::now() >= deadline {
                return Err(CliError::NotDone(format!(
                    "{problem}. No further node was restarted; run `source setup/client.env` and `conclave doctor`"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Needs the start codes in their file.
    pub(super) async fn initialize(&self) -> Result<(), CliError> {
        let directory = self.directory;
        if directory.init_progress() == InitProgress::NotBegun {
            directory.begin_first_setup()?;
        }
        let mut words = words(&["init"]);
        for (flag, path) in [
            ("--in", directory.workspace.path.as_path()),
            ("--pki", directory.ca_dir()),
            ("--shares-out", &directory.safe),
            ("--start-code-files", &directory.start_codes_path()),
        ] {
            words.push(option(flag, path));
        }
        let operator = &directory.workspace.description.operator;
        let app = directory.app_of(self.app, operator, &self.endpoints, Duration::ZERO)?;
        operator::run(&app, parse(words)?).await?;
        directory.save_settings(true).map(drop)
    }

    pub(super) async fn prove_shares(&self) -> Result<(), CliError> {
        let words = [words(&["prove"]), self.share_options(&self.require_status().await?)?];
        operator::run(&self.administrator()?, parse(words.concat())?).await
    }

    pub(super) async fn start_journal(&self) -> Result<(), CliError> {
        let words = words(&["journal", "set", JournalMode::Follow.name()]);
        backup::run(&self.administrator()?, parse(words)?).await
    }

    /// Keeps the journal's mode.
    pub(super) async fn adopt_backups(&self) -> Result<(), CliError> {
        let readiness = self.require_status().await?.restart_readiness.unwrap_or_default();
        let words =
            words(&["journal", "set", &readiness.journal.unwrap_or_default().mode, "--adopt"]);
        backup::run(&self.administrator()?, parse(words)?).await
    }

    pub(super) async fn create_key(&self) -> Result<(), CliError> {
        let app = self.administrator()?;
        let request =
            v1::DescribeKeyRequest { key_id: FIRST_ALIAS.to_owned(), ..Default::default() };
        match app.client()?.describe_key(request).await.map_err(CliError::from) {
            Err(error) if error.name() == Exception::NotFound.name() => {
                key::run(&app, parse(words(&["create", "--alias", FIRST_ALIAS]))?).await
            }
            described => described.map(drop),
        }
    }

    /// Needs the start codes in their file.
    pub(super) async fn add_nodes(&self, names: &[String]) -> Result<(), CliError> {
        self.admit("add", names).await
    }

    /// Needs the start code in its file.
    pub(super) async fn replace_node(&self, name: &str) -> Result<(), CliError> {
        self.admit("replace", &[name.to_owned()]).await
    }

    /// Runs `conclave node VERB`. A client of several endpoints would give up on the first too early.
    async fn admit(&self, verb: &str, names: &[String]) -> Result<(), CliError> {
        let status = self.require_status().await?;
        let description = &self.directory.workspace.description;
        let mut nodes = description.nodes.iter().zip(&self.endpoints);
        let called = nodes.find(|(node, _)| node.name.as_ref() == status.answered_by);
        let endpoint = Vec::from_iter(called.map(|(_, endpoint)| endpoint.clone()));
        let app = self.directory.app_of(self.app, self.caller, &endpoint, ADDITION_TIMEOUT)?;
        let mut words = words(&[verb]);
        words.extend(self.name_peers(names).into_iter().map(OsString::from));
        words.extend(self.share_options(&status)?);
        words.extend(self.approval_files.iter().map(|file| option("--approval", file)));
        words.push(option("--start-code-files", &self.directory.start_codes_path()));
        node::run(&app, parse(words)?).await
    }

    /// The error with which a run ends if it cannot approve nodes itself.
    pub(super) fn request_admissions(&self, names: &[String], status: &StatusResponse) -> CliError {
        let threshold = status.operator_threshold;
        let approve = |name| {
            format!(
                "  conclave operator approve --add-node {name} --start-code {name}=CODE --share-file FILE >> approval\n"
            )
        };
        CliError::NotDone(format!(
            "the new nodes are running, but {} lacks the operator shares that must approve them. If the shares are in a safe, name it with --safe.\n\
             Otherwise the holders of {threshold} of them each read /run/conclave/start-code on the new machines themselves, and run:\n{}\
             Then repeat this command, with --approval FILE for each holder's file. Do not restart the nodes meanwhile",
            self.directory.safe.display(),
            names.iter().map(approve).collect::<String>(),
        ))
    }

    /// Creates the principal of a client, and notes it as one that a later run must not bring back.
    pub(super) async fn create_principal(&self, name: &str) -> Result<(), CliError> {
        let workspace = &self.directory.workspace;
        let clients = workspace.description.clients.iter().filter(|it| it.name.as_ref() == name);
        let roles = clients.flat_map(|client| &client.roles).map(|role| role.name().to_owned());
        let request = v1::CreatePrincipalRequest {
            name: name.to_owned(),
            roles: roles.collect(),
            certificate_pem: find_client_certificate(&self.directory.pki, name).unwrap_or_default(),
            ..Default::default()
        };
        self.directory.begin_client(name)?;
        self.administrator()?.client()?.create_principal(request).await?;
        let Some(mut values) = workspace.load_initial_values()? else { return Ok(()) };
        values.extend(
            initial_values(&workspace.description).remove_entry(&format!("clients.{name}")),
        );
        workspace.save_initial_values(&values)
    }

    /// The id that new nodes and agents get. It changes with the operator shares.
    pub(super) async fn current_domain_id(&self) -> Result<DomainId, CliError> {
        domain_id_of(&self.require_status().await?)
    }

    /// `NAME=HOST:PORT` for each of these nodes.
    fn name_peers(&self, names: &[String]) -> Vec<String> {
        let nodes = self.directory.workspace.description.nodes.iter();
        let nodes = nodes.filter(|node| names.contains(&node.name.to_string()));
        nodes
            .map(|node| format!("{}={}", node.name, node.address.with_port(node.ports.peer)))
            .collect()
    }

    pub(super) fn share_options(&self, status: &StatusResponse) -> Result<Vec<OsString>, CliError> {
        let shares = self.directory.current_share_files(status.operator_generation)?;
        Ok(shares.iter().map(|path| option("--share-file", path)).collect())
    }
}

/// The number of different shares behind `approvals`.
pub(super) fn count_signers(approvals: &[SignedApproval]) -> usize {
    approvals.iter().map(|it| it.operator).collect::<BTreeSet<_>>().len()
}

fn action_of(signed: &SignedApproval) -> Option<Action> {
    Approval::decode(&signed.approval[..]).ok()?.action
}

pub(super) fn domain_id_of(status: &StatusResponse) -> Result<DomainId, CliError> {
    hex::encode(&status.domain_id).parse().map_err(|_| CliError::Protocol("no domain id"))
}

fn answering_node(status: &StatusResponse) -> Option<&NodeStatus> {
    status.nodes.iter().find(|node| node.id == status.answered_by)
}

pub(super) fn words(texts: &[&str]) -> Vec<OsString> {
    texts.iter().map(OsString::from).collect()
}

/// `FLAG=PATH`, in which the path cannot be mistaken for a flag.
fn option(flag: &str, path: &std::path::Path) -> OsString {
    let mut word = OsString::from(format!("{flag}="));
    word.push(path);
    word
}

pub(super) fn parse<T: Subcommand>(words: Vec<OsString>) -> Result<T, CliError> {
    let command = T::augment_subcommands(clap::Command::new("conclave").no_binary_name(true));
    let parsed = command.try_get_matches_from(words).and_then(|it| T::from_arg_matches(&it));
    parsed.map_err(|error| CliError::Usage(printable(&error.to_string())))
}
