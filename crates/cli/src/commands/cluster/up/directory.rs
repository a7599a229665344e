//! The operator's directory and the safe.
//!
//! ```text
//! cluster.toml         the description
//! pki/                 the certificates, and the keys of the people on this machine
//! setup/               settings for the command line, and the notes of unfinished runs
//! setup/changes/       the files of certificates that are not issued yet
//! safe/                ca.key, the operator shares, and copies of all else that a restore needs
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use conclave_client::settings::variables;
use conclave_input::time::DAY_SECS;
use conclave_input::{Limit, read_text};
use conclave_pki::domain::DomainId;
use conclave_pki::{CertificateAuthority, IssueError, PrincipalName, TlsFiles, create_ca, inspect};
use conclave_setup::up::{InitProgress, SAFE, administrator};

use crate::commands::cluster::certificates::{CA_DAYS, NewFile};
use crate::commands::cluster::configure::{START_CODES_FILE, tool_files};
use crate::commands::cluster::install::read_if_present;
use crate::commands::cluster::machine::failed;
use crate::commands::cluster_workspace::{
    DESCRIPTION_FILE, DOMAIN_ENV_FILE, UNFINISHED_INIT_FILE, Workspace, refuse,
};
use crate::commands::operator::shares::{DOMAIN_ID_FILE, parse_share};
use crate::{app::App, error::CliError, files, time::now_secs};

/// The file in `setup` that exists from before `operator init` until the first setup has ended.
const FIRST_SETUP_FILE: &str = "unfinished-up";
const SAFE_CERTIFICATE_FILE: &str = "safe.pem";
/// The directory in `setup` with the files `NAME.csr`, `NAME.json` and `NAME.unfinished`.
const CHANGES_DIR: &str = "changes";
/// The extension of the file that exists from before a client's principal until its certificate is saved.
const UNFINISHED: &str = "unfinished";
const DOMAIN_ENV: Limit = Limit::new("the variables of a domain", 4096);

/// The files of `conclave cluster up` on this machine.
pub(super) struct Directory {
    pub(super) workspace: Workspace,
    pub(super) pki: PathBuf,
    /// Need not exist.
    pub(super) safe: PathBuf,
}

/// The CA of `conclave pki init`, with its key.
pub(super) struct Root {
    pub(super) authority: CertificateAuthority,
    /// No certificate may outlast it.
    pub(super) days_left: u32,
}

impl Directory {
    /// Refuses the safe of another cluster.
    pub(super) fn open(workspace: Workspace, safe: PathBuf) -> Result<Self, CliError> {
        let directory = Self { pki: workspace.beside("pki"), workspace, safe };
        let cas = [&directory.pki, &directory.safe].map(|dir| dir.join("ca.pem"));
        if cas.iter().all(|path| path.exists()) {
            let [own, in_safe] = [files::read_pem_text(&cas[0])?, files::read_pem_text(&cas[1])?];
            if !own.contains(in_safe.trim()) {
                let problem = format!(
                    "has another CA than {}; name this cluster's safe with --safe",
                    cas[0].display()
                );
                return Err(refuse(&directory.safe, problem));
            }
        }
        Ok(directory)
    }

    /// Refuses a safe that is needed or was named, but is not there.
    pub(super) fn check_safe(&self, is_named: bool) -> Result<(), CliError> {
        let is_needed = match self.init_progress() {
            InitProgress::NotBegun => false,
            InitProgress::Begun | InitProgress::Committed => true,
            InitProgress::Finished => is_named,
        };
        match ["ca.key", DOMAIN_ID_FILE].iter().any(|name| self.safe.join(name).exists()) {
            false if is_needed => Err(refuse(
                &self.safe,
                "has neither ca.key nor domain-id, and so is no safe; name the right directory with --safe",
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn init_progress(&self) -> InitProgress {
        let is_unfinished = self.workspace.setup_dir().join(UNFINISHED_INIT_FILE).exists();
        match (self.domain_env_path().is_some(), is_unfinished) {
            (false, false) => InitProgress::NotBegun,
            (false, true) => InitProgress::Begun,
            (true, true) => InitProgress::Committed,
            (true, false) => InitProgress::Finished,
        }
    }

    pub(super) fn is_first_setup(&self) -> bool {
        self.first_setup_path().exists()
    }

    pub(super) fn begin_first_setup(&self) -> Result<(), CliError> {
        NewFile::public(self.first_setup_path(), "", String::new()).write()
    }

    pub(super) fn end_first_setup(&self) -> Result<(), CliError> {
        let path = self.first_setup_path();
        fs::remove_file(&path).map_err(failed("delete", &path))
    }

    fn first_setup_path(&self) -> PathBuf {
        self.workspace.setup_dir().join(FIRST_SETUP_FILE)
    }

    fn domain_env_path(&self) -> Option<PathBuf> {
        let paths = [self.workspace.setup_dir(), self.safe.clone()];
        paths.into_iter().map(|dir| dir.join(DOMAIN_ENV_FILE)).find(|path| path.exists())
    }

    /// The lines with the domain id and the audit key. Empty before `operator init`.
    fn read_domain_env(&self) -> Result<String, CliError> {
        let text = self.domain_env_path().map(|path| read_text(&path, DOMAIN_ENV)).transpose()?;
        Ok(text.map(|text| text.to_string()).unwrap_or_default())
    }

    /// The id that belongs to the operator shares in the safe, even if they were handed out.
    pub(super) fn id_in_safe(&self) -> Result<Option<DomainId>, CliError> {
        let path = self.safe.join(DOMAIN_ID_FILE);
        let text = read_if_present(&path)?;
        text.map(|text| text.trim().parse().map_err(|error| refuse(&path, error))).transpose()
    }

    /// Whether the safe belongs to another cluster, or to shares that were replaced.
    pub(super) fn is_safe_outdated(&self) -> Result<bool, CliError> {
        Ok(self.id_in_safe()?.is_some() && self.id_in_safe()? != self.domain_id()?)
    }

    pub(super) fn save_domain(&self, id: DomainId, audit_key: &str) -> Result<(), CliError> {
        let text = files::export_line(variables::DOMAIN_ID, &id.to_string())
            + &files::export_line("CONCLAVE_AUDIT_KEY", audit_key);
        NewFile::public(self.workspace.setup_dir().join(DOMAIN_ENV_FILE), "", text).write()
    }

    /// The id that the nodes must prove.
    pub(super) fn domain_id(&self) -> Result<Option<DomainId>, CliError> {
        let Some(path) = self.domain_env_path() else { return Ok(None) };
        let text = self.read_domain_env()?;
        let value = text.lines().find_map(|line| line.split_once(variables::DOMAIN_ID));
        let value = value.unwrap_or_default().1.trim_matches(['=', '\'', '"', ' ']);
        value.parse().map(Some).map_err(|error| refuse(&path, error))
    }

    /// The operator shares in the safe, apart from encrypted ones.
    pub(super) fn share_files(&self) -> Result<Vec<PathBuf>, CliError> {
        let mut paths = Vec::new();
        if !self.safe.exists() {
            return Ok(paths);
        }
        for entry in fs::read_dir(&self.safe).map_err(failed("read", &self.safe))? {
            let name = entry.map_err(failed("read", &self.safe))?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix("operator-share-"));
            if number.is_some_and(|number| number.parse::<u8>().is_ok()) {
                paths.push(self.safe.join(name));
            }
        }
        paths.sort();
        Ok(paths)
    }

    /// Those of [`Self::share_files`] that belong to this generation of shares.
    pub(super) fn current_share_files(&self, generation: u64) -> Result<Vec<PathBuf>, CliError> {
        let mut current = Vec::new();
        if self.is_safe_outdated()? {
            return Ok(current);
        }
        for path in self.share_files()? {
            if parse_share(&path)?.generation.0 == generation {
                current.push(path);
            }
        }
        Ok(current)
    }

    /// The directory of the CA's key. A cluster from `conclave cluster configure` has it in `pki`.
    pub(super) fn ca_dir(&self) -> &Path {
        if self.pki.join("ca.key").exists() { &self.pki } else { &self.safe }
    }

    /// Creates the CA in the safe, unless there is a CA. The certificate in `pki` comes last, and
    /// shows that the key is saved.
    pub(super) fn provide_ca(&self) -> Result<(), CliError> {
        let key = self.safe.join("ca.key");
        if !self.certificate_path("ca").exists() && !key.exists() {
            let ca = create_ca(&self.workspace.description.cluster, CA_DAYS, SystemTime::now())?;
            NewFile::public(self.safe.join("ca.pem"), "", ca.certificate_pem).write()?;
            ca.key_pem.write_to(&key)?;
        }
        self.copy_ca_from_safe()
    }

    /// Does nothing if `pki` has the CA's certificate.
    pub(super) fn copy_ca_from_safe(&self) -> Result<(), CliError> {
        let public = self.certificate_path("ca");
        if public.exists() {
            return Ok(());
        }
        let pem = files::read_pem_text(&self.safe.join("ca.pem"))?;
        NewFile::public(public, "", pem.to_string()).write()
    }

    /// `None` without the CA's key, under a company's CA, and while the CA file has two CAs.
    pub(super) fn load_root(&self) -> Result<Option<Root>, CliError> {
        let key = self.ca_dir().join("ca.key");
        let Some(pem) = self.read_certificate("ca")?.filter(|_| key.exists()) else {
            return Ok(None);
        };
        let authority = match CertificateAuthority::load(&pem, &files::read_pem_text(&key)?) {
            Ok(authority) => authority,
            Err(IssueError::CaPem | IssueError::CaKey | IssueError::CaIdentity(_)) => {
                return Ok(None);
            }
            Err(error) => return Err(refuse(&key, error)),
        };
        let summaries =
            inspect(&pem).map_err(|error| refuse(&self.certificate_path("ca"), error))?;
        let end = summaries.first().map_or(0, |it| it.not_after);
        let days_left = u32::try_from((end - now_secs()) / i64::from(DAY_SECS)).unwrap_or(0);
        Ok(Some(Root { authority, days_left }))
    }

    pub(super) fn change_path(&self, name: &str, extension: &str) -> PathBuf {
        self.workspace.setup_dir().join(CHANGES_DIR).join(format!("{name}.{extension}"))
    }

    pub(super) fn begin_client(&self, name: &str) -> Result<(), CliError> {
        NewFile::public(self.change_path(name, UNFINISHED), "", String::new()).write()
    }

    /// The clients of the description between [`Self::begin_client`] and [`Self::finish_change`].
    pub(super) fn unfinished_clients(&self) -> BTreeSet<String> {
        let names = self.workspace.description.clients.iter().map(|it| it.name.to_string());
        names.filter(|name| self.change_path(name, UNFINISHED).exists()).collect()
    }

    /// Notes that the certificate of `name` is saved.
    pub(super) fn finish_change(&self, name: &str) -> Result<(), CliError> {
        for extension in ["csr", "json", UNFINISHED] {
            let path = self.change_path(name, extension);
            if path.exists() {
                fs::remove_file(&path).map_err(failed("delete", &path))?;
            }
        }
        Ok(())
    }

    pub(super) fn certificate_path(&self, name: &str) -> PathBuf {
        self.pki.join(format!("{name}.pem"))
    }

    /// `None` if `pki` has no certificate of that name. The CA's name is `ca`.
    pub(super) fn read_certificate(&self, name: &str) -> Result<Option<String>, CliError> {
        let path = self.certificate_path(name);
        path.exists().then(|| Ok(files::read_pem_text(&path)?.to_string())).transpose()
    }

    pub(super) fn key_path(&self, name: &str) -> PathBuf {
        let dir = if name == SAFE { &self.safe } else { &self.pki };
        dir.join(format!("{name}.key"))
    }

    /// A renewal changes the key of `safe`, so each copy of the safe has the certificate of its own key.
    pub(super) fn tls_files_of(&self, principal: &PrincipalName) -> TlsFiles {
        let name = principal.as_ref();
        let in_safe = self.safe.join(SAFE_CERTIFICATE_FILE);
        let is_in_safe =
            name == SAFE && in_safe.exists() && self.init_progress() == InitProgress::Finished;
        TlsFiles {
            ca: self.certificate_path("ca"),
            cert: if is_in_safe { in_safe } else { self.certificate_path(name) },
            key: self.key_path(name),
        }
    }

    pub(super) fn start_codes_path(&self) -> PathBuf {
        self.workspace.beside(START_CODES_FILE)
    }

    /// Runs commands with the certificate of `principal`, against the nodes at `endpoints`.
    pub(super) fn app_of(
        &self,
        app: &App,
        principal: &PrincipalName,
        endpoints: &[String],
        timeout: Duration,
    ) -> Result<App, CliError> {
        Ok(app.for_steps(endpoints, self.domain_id()?, self.tls_files_of(principal), timeout))
    }

    pub(super) fn save_description(&self) -> Result<(), CliError> {
        let Workspace { path, text, .. } = &self.workspace;
        if path.exists() {
            return Ok(());
        }
        files::write_output(Some(path), text.as_bytes(), files::PUBLIC)
    }

    /// Writes the settings for the command line. If the description `is_complete`, also brings the
    /// copies in the safe up to date, and returns whether the safe was there for that.
    pub(super) fn save_settings(&self, is_complete: bool) -> Result<bool, CliError> {
        let domain_env = self.read_domain_env()?;
        let (operator, _) = administrator(&self.workspace.description);
        let mut written = tool_files(&self.workspace, &self.pki, operator, &domain_env)?;
        let saved = self.workspace.setup_dir().join(DOMAIN_ENV_FILE);
        written.push(NewFile::public(saved, "", domain_env.clone()));
        self.save_description()?;
        let updates_safe =
            is_complete && self.id_in_safe()?.is_some() && !self.is_safe_outdated()?;
        if updates_safe {
            let mut copies = vec![
                (DESCRIPTION_FILE, Some(self.workspace.text.clone())),
                (DOMAIN_ENV_FILE, Some(domain_env)),
            ];
            for (file, name) in [(SAFE_CERTIFICATE_FILE, SAFE), ("ca.pem", "ca")] {
                if !self.safe.join(file).exists() {
                    copies.push((file, self.read_certificate(name)?));
                }
            }
            for (name, text) in copies {
                let path = self.safe.join(name);
                let old = read_if_present(&path)?;
                // The safe may be read-only.
                let text = text.filter(|text| old.as_ref() != Some(text));
                written.extend(text.map(|text| NewFile::public(path, "", text)));
            }
        }
        written.iter().try_for_each(NewFile::write).map(|()| updates_safe)
    }

    /// After `sudo`, gives the files to the owner of the directory, who could not use them otherwise.
    pub(super) fn hand_over(&self) {
        let Ok(owner) = self.workspace.beside(".").metadata() else { return };
        let is_caller = std::env::var("SUDO_UID").is_ok_and(|id| id == owner.uid().to_string());
        if !is_caller || !rustix::process::geteuid().is_root() {
            return;
        }
        let mut paths = vec![self.workspace.path.clone(), self.start_codes_path()];
        let setup = self.workspace.setup_dir();
        for dir in [self.pki.clone(), setup.join(CHANGES_DIR), setup, self.workspace.beside(SAFE)] {
            if dir.symlink_metadata().is_ok_and(|it| it.is_dir()) {
                paths
                    .extend(fs::read_dir(&dir).into_iter().flatten().flatten().map(|it| it.path()));
                paths.push(dir);
            }
        }
        for path in paths {
            // Not every file exists yet, and root can use any of them anyway.
            let _ = lchown(path, Some(owner.uid()), Some(owner.gid()));
        }
    }
}
