//! The library's only global: the [`Module`] between `C_Initialize` and `C_Finalize`.
#![expect(
    clippy::disallowed_types,
    reason = "after a fork, parking_lot could hand the lock to a thread that the child lacks"
)]

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::process;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use conclave_pkcs11_wire::Request;
use cryptoki_sys::{CK_RV, CKR_CRYPTOKI_ALREADY_INITIALIZED, CKR_CRYPTOKI_NOT_INITIALIZED};
use zeroize::Zeroizing;

use crate::agent;
use crate::idle_connections::IdleConnections;
use crate::module::Module;

/// In the runtime directory of conclave-agent.service.
const DEFAULT_SOCKET: &str = "/run/conclave-agent/pkcs11.sock";
/// The agent answers from memory.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// As often as the agent reads its chains.
const CATCH_UP_INTERVAL: Duration = Duration::from_secs(2);
/// Short, because the host can go on with the description that it has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

type Guard = MutexGuard<'static, Option<Module>>;

static MODULE: Mutex<Option<Module>> = Mutex::new(None);

thread_local! {
    /// The lock, while this thread forks. A destructor would keep the host from unloading the library.
    static FORK_GUARD: Cell<Option<ManuallyDrop<Guard>>> = const { Cell::new(None) };
}

/// `socket` is the host's choice, if it has made one.
pub(crate) fn initialize(socket: Option<PathBuf>) -> Result<(), CK_RV> {
    let mut state = lock();
    if let Some(module) = state.as_mut() {
        if module.process_id == process::id() {
            return Err(CKR_CRYPTOKI_ALREADY_INITIALIZED);
        }
        if socket.as_deref().is_none_or(|path| *path == *module.socket) {
            module.restart_in_child(process::id());
            return Ok(());
        }
    }
    let socket = socket.unwrap_or_else(|| DEFAULT_SOCKET.into());
    *state = Some(Module::new(socket.into(), process::id()));
    drop(state);
    refresh_slots()
}

pub(crate) fn finalize() -> Result<(), CK_RV> {
    lock().take().map(drop).ok_or(CKR_CRYPTOKI_NOT_INITIALIZED)
}

/// Runs `action` under the lock, so `action` must not wait.
pub(crate) fn with_module<T>(
    action: impl FnOnce(&mut Module) -> Result<T, CK_RV>,
) -> Result<T, CK_RV> {
    action(lock().as_mut().ok_or(CKR_CRYPTOKI_NOT_INITIALIZED)?)
}

/// Asks the agent for one operation of the cluster.
pub(crate) fn call_agent(request: &Request) -> Result<Zeroizing<Vec<u8>>, CK_RV> {
    let (socket, mut idle) =
        with_module(|module| Ok((Arc::clone(&module.socket), module.connections.take())))?;
    let result = agent::perform(&socket, &mut idle, request);
    // The host may have finalized the library meanwhile.
    if let Some(module) = lock().as_mut().filter(|module| module.socket == socket) {
        idle.into_iter().for_each(|connection| module.connections.put(connection));
    }
    result
}

/// Without an agent, the slots stay as they are. An error would hide the host's other tokens too,
/// because p11-kit loads this library into every program that lists tokens.
pub(crate) fn refresh_slots() -> Result<(), CK_RV> {
    let socket = with_module(|module| {
        module.last_inquiry = Some(Instant::now());
        Ok(Arc::clone(&module.socket))
    })?;
    let Some(slots) = agent::describe(&socket, DESCRIBE_TIMEOUT) else { return Ok(()) };
    with_module(|module| {
        module.slots.replace(slots);
        Ok(())
    })
}

/// Fetches renewed chains and late keys, for a host that lists the slots only when it starts.
pub(crate) fn catch_up() -> Result<(), CK_RV> {
    let socket = with_module(|module| {
        if module.last_inquiry.is_some_and(|time| time.elapsed() < CATCH_UP_INTERVAL) {
            return Ok(None);
        }
        module.last_inquiry = Some(Instant::now());
        Ok(Some(Arc::clone(&module.socket)))
    })?;
    let Some(socket) = socket else { return Ok(()) };
    let Some(slots) = agent::describe(&socket, CATCH_UP_TIMEOUT) else { return Ok(()) };
    with_module(|module| {
        module.slots.merge(slots);
        Ok(())
    })
}

/// Otherwise the child could inherit the lock from a thread that it does not have.
pub(crate) extern "C" fn lock_before_fork() {
    FORK_GUARD.set(Some(ManuallyDrop::new(lock())));
}

pub(crate) extern "C" fn unlock_after_fork() {
    drop(take_fork_guard());
}

/// The child may give up its privileges, and must not keep the parent's way to the agent.
pub(crate) fn disconnect_and_unlock_child() {
    if let Some(module) = lock().as_mut() {
        module.connections = IdleConnections::default();
    }
}

/// A fork handler of the host may call the library before [`unlock_after_fork`] has run.
fn lock() -> Guard {
    take_fork_guard().unwrap_or_else(|| MODULE.lock().unwrap_or_else(PoisonError::into_inner))
}

fn take_fork_guard() -> Option<Guard> {
    FORK_GUARD.take().map(ManuallyDrop::into_inner)
}
