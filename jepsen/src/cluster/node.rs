//! One node: its files, its process and its clock.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use conclave_faults::{Clock, Disk};
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use conclave_input::time::unix_time;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::dns::DnsRecords;
use super::key_store::{self, Device, Original};
use super::network::{Network, command_in};
use super::topology::{Placement, REGIONS};
use crate::system::retry;

const PIN: &str = "throw-away";

/// How a node opens after a start.
#[derive(Clone, Copy, PartialEq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Seal {
    /// With a SoftHSM token.
    Hsm,
    /// With operator shares, which the harness enters.
    Operator,
}

/// The kind of cluster to start.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    pub(crate) conclave: &'a Path,
    /// The directory for the logs of the nodes.
    pub(crate) logs: &'a Path,
    /// The name of the domain.
    pub(crate) domain: &'a str,
    /// The directory of a cluster whose CA this cluster shares. `None`: a new CA.
    pub(crate) ca_from: Option<&'a Path>,
    pub(crate) nodes: usize,
    /// The regions of the `nodes`. `None`: the nodes have neither regions nor zones.
    pub(crate) placement: Option<Placement>,
    pub(crate) disk_gib: u64,
    pub(crate) ipv6: bool,
    /// Gets a name for each node. A cluster with regions starts the name servers, and a further cluster relies on these.
    /// `None`: all parties use addresses.
    pub(crate) dns: Option<&'a DnsRecords>,
    pub(crate) seal: Seal,
    /// Whether the nodes' configuration has [`key_store::STORES`].
    pub(crate) has_key_stores: bool,
    /// Whether [`Node::shift_clock`] works. libfaketime slows the nodes down.
    pub(crate) fake_clocks: bool,
    /// Log entries between two snapshots.
    pub(crate) snapshot_entries: u64,
}

pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) api: SocketAddr,
    /// `HOST:PORT` for users and for the other nodes. The checks of the harness use `api`, and so need no name server.
    pub(crate) advertised_api: String,
    pub(crate) advertised_peer: String,
    /// The names and addresses in the node's certificate.
    pub(crate) hosts: Vec<String>,
    pub(crate) peer: SocketAddr,
    pub(crate) disk: Disk,
    pub(crate) data: PathBuf,
    pub(crate) log: PathBuf,
    /// Whether the current fault allows the process to end by itself.
    pub(crate) may_exit: bool,
    /// Whether the current fault has changed the data directory, so that healing must replace the node.
    pub(crate) is_damaged: bool,
    /// The token of the key stores.
    pub(crate) device: Option<Device>,
    probe: SocketAddr,
    clock: Clock,
    hsm: Option<SoftHsm>,
    conclave: PathBuf,
    config: PathBuf,
    namespace: String,
    environment: Vec<(OsString, OsString)>,
    process: Option<Child>,
}

impl Node {
    /// Writes the files of a node under `root`, where the certificates are expected too.
    pub(super) fn create(
        setup: Setup,
        root: &Path,
        index: usize,
        network: &Network,
        token: Option<&Original>,
    ) -> Result<Self> {
        let name = format!("n{}", index + 1);
        let dir = root.join(&name);
        let disk = Disk::create_with_size(&dir.join("disk"), setup.disk_gib)?;
        let address = network.address(index);
        let [api, peer, probe] = [7400, 7401, 7402].map(|port| SocketAddr::new(address, port));
        let mut hosts = vec![address.to_string()];
        let mut advertised = [api, peer].map(|socket| socket.to_string());
        if let Some(records) = setup.dns {
            let host = format!("{name}.{}.example.test", setup.domain);
            records.insert(&host, address)?;
            advertised = [api, peer].map(|socket| format!("{host}:{}", socket.port()));
            hosts.push(host);
        }
        let [advertised_api, advertised_peer] = advertised;
        let mut config = format!(
            "data_dir = 'disk/data'
             cache_dir = 'disk/cache'
             start_code_file = 'start-code'
             worker_threads = 1
             api = {{ listen = '{api}', advertise = '{advertised_api}' }}
             peer = {{ listen = '{peer}', advertise = '{advertised_peer}' }}
             probe = {{ listen = '{probe}', metrics = true, allow_remote = true }}
             tls = {{ ca = '../ca.pem', cert = '../{name}.pem', key = '../{name}.key' }}
             log.level = 'info,openraft=error,conclave_server::monitoring::probe=debug'
             drill.pause_secs = 0
             raft.snapshot_entries = {}\n",
            setup.snapshot_entries
        );
        if let Some(Placement { topology, .. }) = setup.placement {
            config += &format!("zone = '{}-{name}'\n", REGIONS[topology.region_of(index)]);
        }
        let mut environment: Vec<(OsString, OsString)> = Vec::new();
        let hsm = (setup.seal == Seal::Hsm || token.is_some()).then(|| SoftHsm::create(&dir));
        environment
            .extend(hsm.iter().map(|it| ("SOFTHSM2_CONF".into(), it.configuration().into())));
        if let Some(hsm) = hsm.as_ref().filter(|_| setup.seal == Seal::Hsm) {
            hsm.add_token(&name, PIN);
            environment.push(("PIN".into(), PIN.into()));
            config += &format!(
                "seal.type = 'pkcs11'
                 seal.pkcs11 = {{ module = {:?}, token_label = '{name}', pin_env = 'PIN' }}\n",
                softhsm::module()
            );
        }
        let device = token.map(|token| token.clone_into(&dir)).transpose()?;
        if device.is_some() {
            config += &key_store::settings();
        }
        fs::write(dir.join("conclave.toml"), config)?;
        let clock = Clock::create(dir.join("clock"))?;
        if setup.fake_clocks {
            environment.extend(clock.env().map(|(name, value)| (name.into(), value.into())));
        }
        let log = setup.logs.join(format!("{name}.log"));
        File::create(&log)?;
        let data = dir.join("disk/data");
        let (may_exit, is_damaged, process) = (false, false, None);
        Ok(Self {
            name,
            api,
            advertised_api,
            advertised_peer,
            hosts,
            peer,
            disk,
            data,
            log,
            may_exit,
            is_damaged,
            device,
            probe,
            clock,
            hsm,
            conclave: setup.conclave.to_owned(),
            config: dir.join("conclave.toml"),
            namespace: network.namespace(index),
            environment,
            process,
        })
    }

    /// The command `conclave WORDS --config FILE` on the node's host.
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = command_in(&self.namespace, &self.conclave);
        command.args(words.split_whitespace()).arg("--config").arg(&self.config);
        command.envs(self.environment.clone());
        command
    }

    /// Starts the process, unless the process runs.
    pub(crate) fn start(&mut self) -> Result<()> {
        if self.process.is_none() {
            if let Some(hsm) = &self.hsm {
                hsm.repair_tokens();
            }
            let log = File::options().append(true).open(&self.log)?;
            self.process = Some(self.command("server").stderr(log).spawn()?);
        }
        Ok(())
    }

    /// Sends `signal`, and waits for the end of the process.
    pub(crate) fn stop(&mut self, signal: Signal) -> Result<ExitStatus> {
        self.check_running()?;
        self.signal(signal)?;
        self.wait_for_exit()
    }

    pub(crate) fn wait_for_exit(&mut self) -> Result<ExitStatus> {
        let process = self.process.as_mut().context("the node does not run")?;
        let status = retry(|| process.try_wait()?.context(format!("{} still runs", self.name)))?;
        self.process = None;
        Ok(status)
    }

    /// Suspends the process with SIGSTOP.
    pub(crate) fn pause(&mut self) -> Result<()> {
        self.signal(Signal::STOP)?;
        let pid = self.process.as_ref().context("the node does not run")?.id();
        retry(|| {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
            ensure!(stat.contains(") T "), "{} is not paused", self.name);
            Ok(())
        })
    }

    /// Shifts the wall clock, and waits until the node's log shows the shifted time.
    pub(crate) fn shift_clock(&self, seconds: i64) -> Result<()> {
        self.clock.shift(seconds)?;
        retry(|| {
            // The node logs a malformed request.
            self.get("not a path")?;
            let log = fs::read_to_string(&self.log)?;
            let stamp = log.lines().last().and_then(|line| line.split(' ').next());
            let logged = OffsetDateTime::parse(stamp.context("the log is empty")?, &Rfc3339)?;
            let now = OffsetDateTime::UNIX_EPOCH + unix_time();
            let shift = (logged - now).whole_seconds();
            ensure!(
                shift.abs_diff(seconds) <= 1,
                "the clock of {} is shifted by {shift} s",
                self.name
            );
            Ok(())
        })
    }

    /// The whole HTTP response of the probe listener.
    pub(crate) fn get(&self, path: &str) -> Result<String> {
        let mut stream = TcpStream::connect(self.probe)?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    /// Whether the node leads with a quorum.
    pub(crate) fn leads(&self) -> bool {
        self.get("/metrics").is_ok_and(|metrics| metrics.contains("\nconclave_leader_bool 1"))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.get("/readyz").is_ok_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    /// Starts the node again with an empty data directory.
    pub(crate) fn wipe(&mut self) -> Result<()> {
        if self.process.is_some() {
            self.stop(Signal::KILL)?;
        }
        fs::remove_dir_all(&self.data)?;
        self.start()?;
        retry(|| self.get("/healthz")).map(drop)
    }

    /// Ends all faults of process, disk and clock.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.check_running()?;
        self.clock.shift(0)?;
        self.signal(Signal::CONT)?;
        if self.is_damaged {
            self.wipe()?;
        }
        if self.process.is_some() && (self.disk.has_failed() || self.exit_status()?.is_some()) {
            self.stop(Signal::KILL)?;
        }
        self.disk.heal()?;
        self.may_exit = false;
        // A disconnect ends the process of a store, maybe in the middle of its login.
        if let Some(hsm) = self.hsm.as_ref().filter(|_| self.device.is_some()) {
            hsm.repair_tokens();
        }
        self.start()
    }

    /// Fails if the process has ended without a cause in the current fault.
    pub(super) fn check_running(&mut self) -> Result<()> {
        let is_expected = self.exit_status()?.is_none() || self.may_exit;
        ensure!(is_expected, "{} ended by itself; see {}", self.name, self.log.display());
        Ok(())
    }

    fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.process.as_mut().map(Child::try_wait).transpose()?.flatten())
    }

    fn signal(&mut self, signal: Signal) -> Result<()> {
        if let (None, Some(process)) = (self.exit_status()?, &self.process) {
            kill_process(Pid::from_child(process), signal)?;
        }
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A process that writes to a frozen disk cannot end. After an error, the end of the PID namespace kills the process.
        let _ = self.disk.heal();
        let _ = self.stop(Signal::KILL);
    }
}
