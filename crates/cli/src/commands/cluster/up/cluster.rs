//! The calls of `conclave cluster up` to the cluster. Each change runs the command that a person would type.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use clap::Subcommand;
use conclave_inspect::enrolments::fetch_principals;
use conclave_inspect::health::query_open_nodes;
use conclave_kms::journal::JournalMode;
use conclave_pki::domain::DomainId;
use conclave_proto::v1::{self, NodeStatus, StatusRequest, StatusResponse};
use conclave_proto::{Exception, Feature};
use conclave_seal::SealKind;
use conclave_setup::initial_values;
use conclave_setup::up::{ClusterFacts, FIRST_ALIAS, InitProgress, MemberFacts, administrator};

use super::directory::Directory;
use crate::commands::{backup, key, node, operator};
use crate::{app::App, error::CliError, output::printable};

/// After a restart, the nodes unseal each other and elect a leader.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(120);
/// How long running nodes may take to show a quorum, before the cluster counts as down.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A new node may have many records to copy.
const ADDITION_TIMEOUT: Duration = Duration::from_secs(900);

/// The cluster of a directory, at the given API addresses.
pub(super) struct Cluster<'a> {
    pub(super) app: &'a App,
    pub(super) directory: &'a Directory,
    pub(super) endpoints: Vec<String>,
}

impl Cluster<'_> {
    /// Runs commands as the administrator.
    pub(super) fn administrator(&self) -> Result<App, CliError> {
        let (name, _) = administrator(&self.directory.workspace.description);
        self.directory.app_of(self.app, name, &self.endpoints, Duration::ZERO)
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
            let (name, _) = administrator(&directory.workspace.description);
            let safe = directory.safe.display();
            CliError::Usage(format!(
                "{error}\nTo get a new certificate, move any pki/{name}.* away, and run:\n  conclave pki issue client {name} --dir {safe} --out pki && cp {safe}/ca.pem pki/"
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
        // An older node does not tell which nodes were removed.
        if answering_node(status).is_none_or(|node| node.feature_level < Feature::LEVEL_MAX) {
            return Err(CliError::NotDone(
                "the nodes run an older version than this command; upgrade them first (guides/upgrade.md)".to_owned(),
            ));
        }
        if Some(domain_id_of(status)?) != self.directory.domain_id()? {
            return Err(CliError::NotDone(format!(
                "the operator shares were replaced, and the domain id with them. Put the new file domain-id into {}, with the new shares if you keep them there. Do not take the id from the nodes: a thief of the old shares could pose as them",
                self.directory.safe.display()
            )));
        }
        let member = |node: &NodeStatus| {
            let seal = SealKind::parse(&node.seal);
            (node.id.clone(), MemberFacts { is_voter: node.is_voter(), seal })
        };
        let principals = fetch_principals(&self.administrator()?.client()?).await?;
        let journal = status.restart_readiness.as_ref().and_then(|it| it.journal.as_ref());
        let shares = self.directory.current_share_files(status.operator_generation)?;
        Ok(ClusterFacts {
            members: status.nodes.iter().map(member).collect(),
            removed_nodes: status.removed_nodes.iter().cloned().collect(),
            principals: principals.into_iter().map(|principal| principal.name).collect(),
            has_journal: journal.is_some_and(|it| it.mode != JournalMode::Off.name()),
            can_approve: shares.len() >= status.operator_threshold as usize,
        })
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

    /// Needs the start codes in their file. A client of several endpoints would give up on the first too early.
    pub(super) async fn add_nodes(&self, names: &[String]) -> Result<(), CliError> {
        let status = self.require_status().await?;
        let description = &self.directory.workspace.description;
        let mut nodes = description.nodes.iter().zip(&self.endpoints);
        let called = nodes.find(|(node, _)| node.name.as_ref() == status.answered_by);
        let endpoint = Vec::from_iter(called.map(|(_, endpoint)| endpoint.clone()));
        let app = self.directory.app_of(
            self.app,
            administrator(description).0,
            &endpoint,
            ADDITION_TIMEOUT,
        )?;
        let mut words = words(&["add"]);
        words.extend(self.name_peers(names).into_iter().map(OsString::from));
        words.extend(self.share_options(&status)?);
        words.push(option("--start-code-files", &self.directory.start_codes_path()));
        node::run(&app, parse(words)?).await
    }

    /// The error with which a run ends if it cannot approve nodes itself.
    pub(super) fn request_approvals(&self, names: &[String], threshold: u32) -> CliError {
        let approve = |name| {
            format!(
                "  conclave operator approve --add-node {name} --start-code {name}=CODE --share-file FILE >> approval\n"
            )
        };
        CliError::NotDone(format!(
            "the new nodes are running, but {} lacks the operator shares that must approve them. If the shares are in a safe, name it with --safe.\n\
             Otherwise the holders of {threshold} of them each read /run/conclave/start-code on the new machines themselves, and run:\n{}\
             With their files, run this, and then `conclave cluster up` again:\n  \
             conclave node add {} --approval FILE … --timeout 900",
            self.directory.safe.display(),
            names.iter().map(approve).collect::<String>(),
            self.name_peers(names).join(" ")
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
            ..Default::default()
        };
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
