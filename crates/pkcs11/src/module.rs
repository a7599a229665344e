//! The sessions of an initialized library. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use conclave_pkcs11_wire::{Object, Value};
use cryptoki_sys::*;

use crate::derived_key::DerivedKey;
use crate::idle_connections::IdleConnections;
use crate::info::{self, SESSIONS_MAX, SessionCounts};
use crate::operation::{Function, Operation, RequestedMechanism};
use crate::search::{TemplateEntry, meets_criteria};
use crate::slots::Slots;

/// Stops a host that never destroys a shared secret.
const DERIVED_KEYS_MAX: usize = 16_384;
/// The handles of derived keys follow this one, far above those of the tokens' objects.
const DERIVED_HANDLES_START: CK_OBJECT_HANDLE = 1 << 30;

pub(crate) struct Module {
    pub(crate) socket: Arc<Path>,
    /// The process that has called `C_Initialize`.
    pub(crate) process_id: u32,
    pub(crate) connections: IdleConnections,
    pub(crate) slots: Slots,
    /// When the library last asked the agent for its slots.
    pub(crate) last_inquiry: Option<Instant>,
    /// Changes only what `C_GetSessionInfo` reports.
    logins: BTreeSet<CK_SLOT_ID>,
    sessions: BTreeMap<CK_SESSION_HANDLE, Session>,
    last_session: CK_SESSION_HANDLE,
    derived: BTreeMap<CK_OBJECT_HANDLE, SessionObject>,
    last_derived: CK_OBJECT_HANDLE,
}

/// Visible to all sessions of its token, until its owner closes.
struct SessionObject {
    owner: CK_SESSION_HANDLE,
    slot: CK_SLOT_ID,
    key: DerivedKey,
}

struct Session {
    slot: CK_SLOT_ID,
    is_read_write: bool,
    /// The objects that a running search has yet to return.
    found: Option<VecDeque<CK_OBJECT_HANDLE>>,
    operation: Option<Operation>,
}

/// Slots and tokens.
impl Module {
    pub(crate) fn new(socket: Arc<Path>, process_id: u32) -> Self {
        Self {
            socket,
            process_id,
            connections: IdleConnections::default(),
            slots: Slots::default(),
            last_inquiry: None,
            logins: BTreeSet::new(),
            sessions: BTreeMap::new(),
            last_session: 0,
            derived: BTreeMap::new(),
            last_derived: DERIVED_HANDLES_START,
        }
    }

    /// Ends the parent's sessions in the child of a `fork`. The socket and the slots stay, because
    /// a worker of nginx has lost its environment, and goes on with the parent's slot ids.
    pub(crate) fn restart_in_child(&mut self, process_id: u32) {
        self.process_id = process_id;
        self.close_sessions(|_, _| true);
    }

    pub(crate) fn describe_slot(&self, slot: CK_SLOT_ID) -> Result<CK_SLOT_INFO, CK_RV> {
        Ok(info::describe_slot(self.slots.token(slot)?, self.slots.keys(slot).is_ok()))
    }

    pub(crate) fn describe_token(&self, slot: CK_SLOT_ID) -> Result<CK_TOKEN_INFO, CK_RV> {
        self.slots.keys(slot)?;
        let mut counts = SessionCounts { all: 0, read_write: 0 };
        for session in self.sessions.values().filter(|session| session.slot == slot) {
            counts.all += 1;
            counts.read_write += CK_ULONG::from(session.is_read_write);
        }
        Ok(info::describe_token(self.slots.token(slot)?, &counts))
    }
}

/// Sessions.
impl Module {
    /// Grants a read-write session although the token is write-protected, because OpenSSH opens no
    /// other kind.
    pub(crate) fn open_session(
        &mut self,
        slot: CK_SLOT_ID,
        flags: CK_FLAGS,
    ) -> Result<CK_SESSION_HANDLE, CK_RV> {
        self.slots.keys(slot)?;
        if flags & CKF_SERIAL_SESSION == 0 {
            return Err(CKR_SESSION_PARALLEL_NOT_SUPPORTED);
        }
        if self.sessions.len() as CK_ULONG >= SESSIONS_MAX {
            return Err(CKR_SESSION_COUNT);
        }
        let session = Session {
            slot,
            is_read_write: flags & CKF_RW_SESSION != 0,
            found: None,
            operation: None,
        };
        self.last_session = self.last_session.checked_add(1).ok_or(CKR_SESSION_COUNT)?;
        self.sessions.insert(self.last_session, session);
        Ok(self.last_session)
    }

    pub(crate) fn close_session(&mut self, handle: CK_SESSION_HANDLE) -> Result<(), CK_RV> {
        self.session(handle)?;
        self.close_sessions(|other, _| other == handle);
        Ok(())
    }

    pub(crate) fn close_all_sessions(&mut self, slot: CK_SLOT_ID) -> Result<(), CK_RV> {
        self.slots.token(slot)?;
        self.close_sessions(|_, session| session.slot == slot);
        Ok(())
    }

    pub(crate) fn describe_session(
        &self,
        handle: CK_SESSION_HANDLE,
    ) -> Result<CK_SESSION_INFO, CK_RV> {
        let session = self.session(handle)?;
        let state = match (session.is_read_write, self.logins.contains(&session.slot)) {
            (false, false) => CKS_RO_PUBLIC_SESSION,
            (false, true) => CKS_RO_USER_FUNCTIONS,
            (true, false) => CKS_RW_PUBLIC_SESSION,
            (true, true) => CKS_RW_USER_FUNCTIONS,
        };
        let flags = CKF_SERIAL_SESSION | if session.is_read_write { CKF_RW_SESSION } else { 0 };
        Ok(CK_SESSION_INFO { slotID: session.slot, state, flags, ulDeviceError: 0 })
    }

    /// Needs no PIN. Some hosts log in although the token does not ask for it.
    pub(crate) fn log_in(
        &mut self,
        handle: CK_SESSION_HANDLE,
        user: CK_USER_TYPE,
    ) -> Result<(), CK_RV> {
        let session = self.session(handle)?;
        let slot = session.slot;
        match user {
            CKU_CONTEXT_SPECIFIC if session.operation.is_some() => Ok(()),
            CKU_CONTEXT_SPECIFIC => Err(CKR_OPERATION_NOT_INITIALIZED),
            CKU_USER if self.logins.contains(&slot) => Err(CKR_USER_ALREADY_LOGGED_IN),
            CKU_USER => {
                self.logins.insert(slot);
                Ok(())
            }
            _ => Err(CKR_USER_TYPE_INVALID),
        }
    }

    pub(crate) fn log_out(&mut self, handle: CK_SESSION_HANDLE) -> Result<(), CK_RV> {
        let slot = self.session(handle)?.slot;
        let was_logged_in = self.logins.remove(&slot);
        if was_logged_in { Ok(()) } else { Err(CKR_USER_NOT_LOGGED_IN) }
    }

    /// A login ends with the last session of its token.
    fn close_sessions(&mut self, is_closed: impl Fn(CK_SESSION_HANDLE, &Session) -> bool) {
        self.sessions.retain(|handle, session| !is_closed(*handle, session));
        self.logins.retain(|slot| self.sessions.values().any(|session| session.slot == *slot));
        self.derived.retain(|_, object| self.sessions.contains_key(&object.owner));
    }

    fn session(&self, handle: CK_SESSION_HANDLE) -> Result<&Session, CK_RV> {
        self.sessions.get(&handle).ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    fn session_mut(&mut self, handle: CK_SESSION_HANDLE) -> Result<&mut Session, CK_RV> {
        self.sessions.get_mut(&handle).ok_or(CKR_SESSION_HANDLE_INVALID)
    }
}

/// Objects.
impl Module {
    pub(crate) fn object(
        &self,
        session: CK_SESSION_HANDLE,
        handle: CK_OBJECT_HANDLE,
    ) -> Result<&Object, CK_RV> {
        let slot = self.session(session)?.slot;
        if let Some(derived) = self.derived.get(&handle).filter(|derived| derived.slot == slot) {
            return Ok(derived.key.object());
        }
        self.slots.object(slot, handle).map(|(_, object)| object).ok_or(CKR_OBJECT_HANDLE_INVALID)
    }

    pub(crate) fn check_room_for_key(&self) -> Result<(), CK_RV> {
        if self.derived.len() < DERIVED_KEYS_MAX { Ok(()) } else { Err(CKR_DEVICE_MEMORY) }
    }

    pub(crate) fn add_key(
        &mut self,
        owner: CK_SESSION_HANDLE,
        key: DerivedKey,
    ) -> Result<CK_OBJECT_HANDLE, CK_RV> {
        let slot = self.session(owner)?.slot;
        self.check_room_for_key()?;
        self.last_derived = self.last_derived.checked_add(1).ok_or(CKR_DEVICE_MEMORY)?;
        self.derived.insert(self.last_derived, SessionObject { owner, slot, key });
        Ok(self.last_derived)
    }

    pub(crate) fn destroy_object(
        &mut self,
        session: CK_SESSION_HANDLE,
        handle: CK_OBJECT_HANDLE,
    ) -> Result<(), CK_RV> {
        self.object(session, handle)?;
        self.derived.remove(&handle).map(drop).ok_or(CKR_TOKEN_WRITE_PROTECTED)
    }

    pub(crate) fn begin_search(
        &mut self,
        handle: CK_SESSION_HANDLE,
        criteria: &[TemplateEntry],
    ) -> Result<(), CK_RV> {
        let session = self.session(handle)?;
        if session.found.is_some() {
            return Err(CKR_OPERATION_ACTIVE);
        }
        let mut found = VecDeque::new();
        for (object_handle, object) in self.objects(session.slot) {
            if meets_criteria(object, criteria) {
                found.push_back(object_handle);
            }
        }
        self.session_mut(handle)?.found = Some(found);
        Ok(())
    }

    pub(crate) fn continue_search(
        &mut self,
        handle: CK_SESSION_HANDLE,
        count_max: usize,
    ) -> Result<Vec<CK_OBJECT_HANDLE>, CK_RV> {
        let found = self.session_mut(handle)?.found.as_mut();
        let found = found.ok_or(CKR_OPERATION_NOT_INITIALIZED)?;
        let count = count_max.min(found.len());
        Ok(found.drain(..count).collect())
    }

    pub(crate) fn end_search(&mut self, handle: CK_SESSION_HANDLE) -> Result<(), CK_RV> {
        self.session_mut(handle)?.found.take().map(drop).ok_or(CKR_OPERATION_NOT_INITIALIZED)
    }

    fn objects(&self, slot: CK_SLOT_ID) -> Vec<(CK_OBJECT_HANDLE, &Object)> {
        let mut objects = self.slots.objects(slot);
        let derived = self.derived.iter().filter(|(_, derived)| derived.slot == slot);
        objects.extend(derived.map(|(handle, derived)| (*handle, derived.key.object())));
        objects
    }
}

/// Operations.
impl Module {
    pub(crate) fn begin_operation(
        &mut self,
        handle: CK_SESSION_HANDLE,
        function: Function,
        requested: &RequestedMechanism,
        key: CK_OBJECT_HANDLE,
    ) -> Result<(), CK_RV> {
        if self.session(handle)?.operation.is_some() {
            return Err(CKR_OPERATION_ACTIVE);
        }
        let operation = self.prepare_operation(handle, function, requested, key)?;
        self.resume_operation(handle, operation)
    }

    /// Checks that the key offers the function and the mechanism.
    pub(crate) fn prepare_operation(
        &self,
        handle: CK_SESSION_HANDLE,
        function: Function,
        requested: &RequestedMechanism,
        key: CK_OBJECT_HANDLE,
    ) -> Result<Operation, CK_RV> {
        let slot = self.session(handle)?.slot;
        let (key, object) = self.slots.object(slot, key).ok_or(CKR_KEY_HANDLE_INVALID)?;
        if !key.has_mechanism(requested.kind) {
            return Err(CKR_MECHANISM_INVALID);
        }
        let is_private = object.value(CKA_CLASS) == Some(&Value::Numbers(vec![CKO_PRIVATE_KEY]));
        if !is_private || key.mechanism_flags & function.flag() == 0 {
            return Err(CKR_KEY_FUNCTION_NOT_PERMITTED);
        }
        let mechanism = requested.parsed.filter(|parsed| key.mechanisms.contains(parsed));
        let mechanism = mechanism.ok_or(CKR_MECHANISM_PARAM_INVALID)?;
        Ok(Operation::new(function, key, mechanism))
    }

    /// Removes the operation from its session, so that it can run without the lock.
    pub(crate) fn take_operation(
        &mut self,
        handle: CK_SESSION_HANDLE,
        function: Function,
    ) -> Result<Operation, CK_RV> {
        let operation = &mut self.session_mut(handle)?.operation;
        operation.take_if(|it| it.function == function).ok_or(CKR_OPERATION_NOT_INITIALIZED)
    }

    pub(crate) fn resume_operation(
        &mut self,
        handle: CK_SESSION_HANDLE,
        operation: Operation,
    ) -> Result<(), CK_RV> {
        self.session_mut(handle)?.operation = Some(operation);
        Ok(())
    }
}
