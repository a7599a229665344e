//! The slots and sessions of an initialized library. Does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use conclave_pkcs11_wire::{OBJECTS_MAX, Object, Token, Value};
use cryptoki_sys::{
    CK_FLAGS, CK_OBJECT_HANDLE, CK_RV, CK_SESSION_HANDLE, CK_SESSION_INFO, CK_SLOT_ID,
    CK_SLOT_INFO, CK_TOKEN_INFO, CK_ULONG, CK_USER_TYPE, CKA_CLASS, CKF_RW_SESSION,
    CKF_SERIAL_SESSION, CKO_PRIVATE_KEY, CKR_KEY_FUNCTION_NOT_PERMITTED, CKR_KEY_HANDLE_INVALID,
    CKR_MECHANISM_INVALID, CKR_MECHANISM_PARAM_INVALID, CKR_OBJECT_HANDLE_INVALID,
    CKR_OPERATION_ACTIVE, CKR_OPERATION_NOT_INITIALIZED, CKR_SESSION_COUNT,
    CKR_SESSION_HANDLE_INVALID, CKR_SESSION_PARALLEL_NOT_SUPPORTED, CKR_SLOT_ID_INVALID,
    CKR_TOKEN_NOT_PRESENT, CKR_USER_ALREADY_LOGGED_IN, CKR_USER_NOT_LOGGED_IN,
    CKR_USER_TYPE_INVALID, CKS_RO_PUBLIC_SESSION, CKS_RO_USER_FUNCTIONS, CKS_RW_PUBLIC_SESSION,
    CKS_RW_USER_FUNCTIONS, CKU_CONTEXT_SPECIFIC, CKU_USER,
};

use crate::info::{self, SESSIONS_MAX, SessionCounts};
use crate::operation::{Function, Operation, RequestedMechanism};
use crate::search::{Criterion, meets_criteria};

pub(crate) struct Module {
    pub(crate) socket: Arc<Path>,
    /// The process that has called `C_Initialize`.
    pub(crate) process_id: u32,
    /// A slot's id is its index. No slot is removed or given to another key, so a handle always
    /// means the key that the host has seen.
    slots: Vec<Slot>,
    sessions: BTreeMap<CK_SESSION_HANDLE, Session>,
    last_session: CK_SESSION_HANDLE,
}

struct Slot {
    token: Token,
    /// Whether the agent's last description had the token.
    is_present: bool,
    /// Changes only what `C_GetSessionInfo` reports.
    is_logged_in: bool,
}

struct Session {
    slot: usize,
    is_read_write: bool,
    /// The objects that a running search has yet to return.
    found: Option<VecDeque<CK_OBJECT_HANDLE>>,
    operation: Option<Operation>,
}

/// Slots and tokens.
impl Module {
    pub(crate) fn new(socket: Arc<Path>, process_id: u32) -> Self {
        Self { socket, process_id, slots: Vec::new(), sessions: BTreeMap::new(), last_session: 0 }
    }

    /// Ends the parent's sessions in the child of a `fork`. The socket and the slots stay, because
    /// a worker of nginx has lost its environment, and goes on with the parent's slot ids.
    pub(crate) fn restart_in_child(&mut self, process_id: u32) {
        self.process_id = process_id;
        self.close_sessions(|_, _| true);
    }

    pub(crate) fn update_slots(&mut self, tokens: Vec<Token>) {
        for slot in &mut self.slots {
            slot.is_present = false;
        }
        for token in tokens {
            match self.slots.iter_mut().find(|slot| slot.token.name == token.name) {
                Some(slot) => {
                    slot.token = token;
                    slot.is_present = true;
                }
                None => self.slots.push(Slot { token, is_present: true, is_logged_in: false }),
            }
        }
    }

    /// Leaves out empty slots, because many hosts just take the first one.
    pub(crate) fn list_slots(&self) -> Vec<CK_SLOT_ID> {
        (0..).zip(&self.slots).filter(|(_, slot)| slot.is_present).map(|(id, _)| id).collect()
    }

    pub(crate) fn describe_slot(&self, id: CK_SLOT_ID) -> Result<CK_SLOT_INFO, CK_RV> {
        let slot = &self.slots[self.slot_index(id)?];
        Ok(info::describe_slot(&slot.token, slot.is_present))
    }

    pub(crate) fn token(&self, id: CK_SLOT_ID) -> Result<&Token, CK_RV> {
        let slot = &self.slots[self.slot_index(id)?];
        if slot.is_present { Ok(&slot.token) } else { Err(CKR_TOKEN_NOT_PRESENT) }
    }

    pub(crate) fn describe_token(&self, id: CK_SLOT_ID) -> Result<CK_TOKEN_INFO, CK_RV> {
        let slot = self.slot_index(id)?;
        let mut counts = SessionCounts { all: 0, read_write: 0 };
        for session in self.sessions.values().filter(|session| session.slot == slot) {
            counts.all += 1;
            counts.read_write += CK_ULONG::from(session.is_read_write);
        }
        Ok(info::describe_token(self.token(id)?, &counts))
    }

    fn slot_index(&self, id: CK_SLOT_ID) -> Result<usize, CK_RV> {
        let index = usize::try_from(id).ok();
        index.filter(|index| *index < self.slots.len()).ok_or(CKR_SLOT_ID_INVALID)
    }
}

/// Sessions.
impl Module {
    /// Grants a read-write session although the token is write-protected, because OpenSSH opens no
    /// other kind.
    pub(crate) fn open_session(
        &mut self,
        id: CK_SLOT_ID,
        flags: CK_FLAGS,
    ) -> Result<CK_SESSION_HANDLE, CK_RV> {
        self.token(id)?;
        if flags & CKF_SERIAL_SESSION == 0 {
            return Err(CKR_SESSION_PARALLEL_NOT_SUPPORTED);
        }
        if self.sessions.len() as CK_ULONG >= SESSIONS_MAX {
            return Err(CKR_SESSION_COUNT);
        }
        let session = Session {
            slot: self.slot_index(id)?,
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

    pub(crate) fn close_all_sessions(&mut self, id: CK_SLOT_ID) -> Result<(), CK_RV> {
        let slot = self.slot_index(id)?;
        self.close_sessions(|_, session| session.slot == slot);
        Ok(())
    }

    pub(crate) fn describe_session(
        &self,
        handle: CK_SESSION_HANDLE,
    ) -> Result<CK_SESSION_INFO, CK_RV> {
        let session = self.session(handle)?;
        let state = match (session.is_read_write, self.slots[session.slot].is_logged_in) {
            (false, false) => CKS_RO_PUBLIC_SESSION,
            (false, true) => CKS_RO_USER_FUNCTIONS,
            (true, false) => CKS_RW_PUBLIC_SESSION,
            (true, true) => CKS_RW_USER_FUNCTIONS,
        };
        let flags = CKF_SERIAL_SESSION | if session.is_read_write { CKF_RW_SESSION } else { 0 };
        Ok(CK_SESSION_INFO { slotID: session.slot as CK_SLOT_ID, state, flags, ulDeviceError: 0 })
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
            CKU_USER if self.slots[slot].is_logged_in => Err(CKR_USER_ALREADY_LOGGED_IN),
            CKU_USER => {
                self.slots[slot].is_logged_in = true;
                Ok(())
            }
            _ => Err(CKR_USER_TYPE_INVALID),
        }
    }

    pub(crate) fn log_out(&mut self, handle: CK_SESSION_HANDLE) -> Result<(), CK_RV> {
        let slot = self.session(handle)?.slot;
        let was_logged_in = std::mem::take(&mut self.slots[slot].is_logged_in);
        if was_logged_in { Ok(()) } else { Err(CKR_USER_NOT_LOGGED_IN) }
    }

    /// A login ends with the last session of its token.
    fn close_sessions(&mut self, is_closed: impl Fn(CK_SESSION_HANDLE, &Session) -> bool) {
        self.sessions.retain(|handle, session| !is_closed(*handle, session));
        for (index, slot) in self.slots.iter_mut().enumerate() {
            slot.is_logged_in =
                slot.is_logged_in && self.sessions.values().any(|session| session.slot == index);
        }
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
        let found = self.objects(self.session(session)?.slot).find(|(other, _)| *other == handle);
        found.map(|(_, object)| object).ok_or(CKR_OBJECT_HANDLE_INVALID)
    }

    pub(crate) fn begin_search(
        &mut self,
        handle: CK_SESSION_HANDLE,
        criteria: &[Criterion],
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

    /// Each slot has its own range of handles, so a handle of one token is invalid in another.
    fn objects(&self, slot: usize) -> impl Iterator<Item = (CK_OBJECT_HANDLE, &Object)> {
        let first = (slot * OBJECTS_MAX + 1) as CK_OBJECT_HANDLE;
        (first..).zip(&self.slots[slot].token.objects)
    }
}

/// Signatures and decryptions.
impl Module {
    pub(crate) fn begin_operation(
        &mut self,
        handle: CK_SESSION_HANDLE,
        function: Function,
        requested: &RequestedMechanism,
        key: CK_OBJECT_HANDLE,
    ) -> Result<(), CK_RV> {
        let session = self.session(handle)?;
        if session.operation.is_some() {
            return Err(CKR_OPERATION_ACTIVE);
        }
        let token = &self.slots[session.slot].token;
        let key = self.object(handle, key).map_err(|_| CKR_KEY_HANDLE_INVALID)?;
        if !token.mechanisms.iter().any(|mechanism| mechanism.kind == requested.kind) {
            return Err(CKR_MECHANISM_INVALID);
        }
        let is_private = key.value(CKA_CLASS) == Some(&Value::Numbers(vec![CKO_PRIVATE_KEY]));
        if !is_private || token.mechanism_flags & function.flag() == 0 {
            return Err(CKR_KEY_FUNCTION_NOT_PERMITTED);
        }
        let mechanism = requested.parsed.filter(|parsed| token.mechanisms.contains(parsed));
        let operation = Operation {
            function,
            socket: Arc::clone(&self.socket),
            token: token.name.clone(),
            mechanism: mechanism.ok_or(CKR_MECHANISM_PARAM_INVALID)?,
            output_len: token.output_len,
            undelivered: None,
        };
        self.resume_operation(handle, operation)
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
