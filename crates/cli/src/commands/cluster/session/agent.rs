//! The agent on a machine with the package.

use std::path::Path;

use conclave_client::settings::variables;
use conclave_pki::create_request_for;

use super::messages::{AgentIdentity, AgentState};
use super::programs;
use crate::commands::cluster::env_file;
use crate::commands::cluster::install::read_if_present;
use crate::commands::cluster::machine::{Machine, MachineArgs};
use crate::commands::cluster::request;
use crate::{error::CliError, files};

/// Also the name of the service's user.
const UNIT: &str = "conclave-agent";
const STATE_DIR: &str = "/var/lib/conclave-agent";
const ENV_FILE: &str = "/etc/conclave/agent.env";
const CA_FILE: &str = "ca.pem";
const CERTIFICATE_FILE: &str = "client.pem";
const KEY_FILE: &str = "client.key";

pub(super) fn read() -> Result<AgentState, CliError> {
    let read = |name: &str| read_if_present(&Path::new(STATE_DIR).join(name));
    let key = Path::new(STATE_DIR).join(KEY_FILE);
    let key = key.exists().then(|| files::read_pem_text(&key)).transpose()?;
    let env = read_if_present(Path::new(ENV_FILE))?.unwrap_or_default();
    Ok(AgentState {
        certificate: read(CERTIFICATE_FILE)?,
        ca: read(CA_FILE)?,
        request: key.map(|key| create_request_for(&key)).transpose()?,
        endpoints: env_file::parse(&env).remove(variables::ENDPOINTS),
        is_enabled: programs::is_enabled(UNIT)?,
        is_running: programs::is_running(UNIT)?,
    })
}

pub(super) fn provide_key() -> Result<String, CliError> {
    let machine = Machine::open(&MachineArgs::new(STATE_DIR, UNIT))?;
    let request = request::provide_key(&machine.path(KEY_FILE))?;
    machine.hand_over(&machine.path(KEY_FILE))?;
    Ok(request)
}

/// A first certificate comes last, so that a repeated run can tell from it that the rest is there.
pub(super) fn restart(endpoints: &str, first: Option<AgentIdentity>) -> Result<(), CliError> {
    let machine = Machine::open(&MachineArgs::new(STATE_DIR, UNIT))?;
    let put = |name: &str, text: &str| {
        let staged = machine.stage(text)?;
        machine.hand_over(staged.path())?;
        machine.commit(staged, &machine.path(name))
    };
    let first = first.filter(|_| !machine.path(CERTIFICATE_FILE).exists());
    let env = read_if_present(Path::new(ENV_FILE))?.unwrap_or_default();
    let mut env = env_file::set(&env, variables::ENDPOINTS, endpoints);
    if let Some(AgentIdentity { ca, domain_id, .. }) = &first {
        put(CA_FILE, ca)?;
        env = env_file::set(&env, variables::DOMAIN_ID, domain_id);
        env = env_file::set(&env, variables::CA_CERT, &format!("{STATE_DIR}/{CA_FILE}"));
    }
    files::write_output(Some(Path::new(ENV_FILE)), env.as_bytes(), files::PUBLIC)?;
    if let Some(AgentIdentity { certificate, .. }) = &first {
        put(CERTIFICATE_FILE, certificate)?;
    }
    programs::enable_and_restart(UNIT)
}
