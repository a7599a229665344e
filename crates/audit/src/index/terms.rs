//! The terms of an entry, and their keyed hashes.

#![expect(clippy::disallowed_methods, reason = "keys the hash of search terms")]

use std::hash::Hasher;

use conclave_crypto::Key;
use siphasher::sip::SipHasher13;

use crate::accounts::key_account_bytes;
use crate::packed::{is_packed, visit_packed};
use crate::parameters::{ACCOUNT, ALERT, CALLER_ACCOUNT};
use crate::wire::{FieldVisitor, Value, for_each_field};

/// The first 32 bits of a term's SipHash. A collision only adds a block to a search: one block in
/// four searches of a billion entries. The key keeps callers from choosing collisions.
pub(super) type TermHash = u32;

/// The numbers of the fields in `audit.proto`.
mod field {
    pub(super) const OPENING_ENTRY: u32 = 2;
    pub(super) const REQUEST_ID: u32 = 2;
    pub(super) const PRINCIPAL: u32 = 4;
    pub(super) const ACTION: u32 = 9;
    pub(super) const RESOURCES: u32 = 10;
    pub(super) const PARAMETERS: u32 = 11;
    pub(super) const OUTCOME: u32 = 13;
    pub(super) const ACCESS_KEY_ID: u32 = 16;
    pub(super) const CHECKS: u32 = 18;
    pub(super) const TEMPORARY_ROLES: u32 = 20;
    pub(super) const CHECK_RESOURCE: u32 = 2;
    pub(super) const PAIR_NAME: u32 = 1;
    pub(super) const PAIR_VALUE: u32 = 2;
}

/// A value that a search can ask for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Term<'a> {
    /// Marks a block whose terms are unknown. Every search includes such a block.
    Any,
    RequestId(&'a [u8]),
    /// A principal or an access key id, in any case.
    Caller(&'a [u8]),
    /// In any case.
    Action(&'a [u8]),
    /// Only the text after the last colon counts, so a search needs no whole ARN.
    Resource(&'a [u8]),
    Outcome(u64),
    TemporaryRole,
    /// The account of a key, of an alias or of a further account's caller, or a changed account.
    /// The runs of older versions lack the term, so never ask for the first account.
    Account(&'a [u8]),
    Alert,
}

/// Hashes terms under the domain's term key.
pub(super) struct TermHasher<'a>(pub(super) &'a Key);

impl TermHasher<'_> {
    pub(super) fn hash(&self, term: Term<'_>) -> TermHash {
        let key = self.0.expose().first_chunk().expect("a key has more than 16 bytes");
        let mut hasher = SipHasher13::new_with_key(key);
        let kind = match term {
            Term::Any => 0,
            Term::RequestId(id) => {
                hasher.write(id);
                1
            }
            Term::Caller(name) => {
                write_lowercase(&mut hasher, name);
                2
            }
            Term::Action(name) => {
                write_lowercase(&mut hasher, name);
                3
            }
            Term::Resource(name) => {
                hasher.write(name.rsplit(|byte| *byte == b':').next().unwrap_or(name));
                4
            }
            Term::Outcome(number) => {
                hasher.write(&number.to_be_bytes());
                5
            }
            Term::TemporaryRole => 6,
            Term::Account(id) => {
                hasher.write(id);
                7
            }
            Term::Alert => 8,
        };
        hasher.write(&[kind]);
        (hasher.finish() >> 32) as TermHash
    }
}

fn write_lowercase(hasher: &mut SipHasher13, text: &[u8]) {
    let mut buffer = [0; 64];
    for chunk in text.chunks(buffer.len()) {
        let lower = &mut buffer[..chunk.len()];
        lower.copy_from_slice(chunk);
        lower.make_ascii_lowercase();
        hasher.write(lower);
    }
}

/// Collects the hashes of a block's terms. Neighbouring entries share most terms, so a term that
/// repeats the previous term of its kind is skipped.
pub(super) struct TermSet<'a> {
    hasher: TermHasher<'a>,
    hashes: Vec<TermHash>,
    previous: PreviousTerms,
}

#[derive(Default)]
struct PreviousTerms {
    caller: Option<Vec<u8>>,
    action: Option<Vec<u8>>,
    resource: Option<Vec<u8>>,
    account: Option<Vec<u8>>,
    outcome: Option<u64>,
}

impl<'a> TermSet<'a> {
    pub(super) fn new(key: &'a Key) -> Self {
        Self { hasher: TermHasher(key), hashes: Vec::new(), previous: PreviousTerms::default() }
    }

    pub(super) fn insert(&mut self, term: Term<'_>) {
        let previous = &mut self.previous;
        let is_repeated = match term {
            Term::Caller(name) => replace_text(&mut previous.caller, name),
            Term::Action(name) => replace_text(&mut previous.action, name),
            Term::Resource(name) => replace_text(&mut previous.resource, name),
            Term::Account(id) => replace_text(&mut previous.account, id),
            Term::Outcome(number) => previous.outcome.replace(number) == Some(number),
            Term::Any | Term::RequestId(_) | Term::TemporaryRole | Term::Alert => false,
        };
        if !is_repeated {
            self.hashes.push(self.hasher.hash(term));
        }
    }

    /// The distinct hashes, in ascending order.
    pub(super) fn into_hashes(mut self) -> Vec<TermHash> {
        self.hashes.sort_unstable();
        self.hashes.dedup();
        self.hashes
    }
}

/// Stores `text` in `previous`. Returns whether it was there already.
fn replace_text(previous: &mut Option<Vec<u8>>, text: &[u8]) -> bool {
    let is_repeated = previous.as_deref() == Some(text);
    if !is_repeated {
        text.clone_into(previous.get_or_insert_default());
    }
    is_repeated
}

/// Passes the terms of an encoded `Opening` or a packed entry to `visit`. `None` if the encoding is
/// malformed.
///
/// Every node does this for every entry. Decoding the entry would cost dozens of allocations.
pub(super) fn visit_terms(opening: &[u8], visit: impl FnMut(Term<'_>)) -> Option<()> {
    let mut picker = TermPicker { visit, parent: Parent::Entry };
    if is_packed(opening) {
        return visit_packed(opening, &mut picker);
    }
    for_each_field(opening, |number, value| match (number, value) {
        (field::OPENING_ENTRY, Value::Bytes(entry)) => visit_canonical(entry, &mut picker),
        _ => Some(()),
    })
}

/// Visits an entry's canonical encoding, and enters only the messages that have terms.
fn visit_canonical(entry: &[u8], visitor: &mut impl FieldVisitor) -> Option<()> {
    for_each_field(entry, |number, value| match (number, value) {
        (field::PARAMETERS | field::CHECKS, Value::Bytes(message)) => {
            visitor.visit_message(number, |visitor| {
                for_each_field(message, |number, value| {
                    visitor.visit_value(number, value);
                    Some(())
                })
            })
        }
        (field::TEMPORARY_ROLES, _) => visitor.visit_message(number, |_| Some(())),
        (_, value) => {
            visitor.visit_value(number, value);
            Some(())
        }
    })
}

/// Picks the terms from the fields of an entry, in either form.
struct TermPicker<F> {
    visit: F,
    parent: Parent,
}

/// The message whose fields are being visited.
#[derive(Clone, Copy)]
enum Parent {
    Entry,
    Parameter { names_account: bool },
    Check,
    Other,
}

impl<F: FnMut(Term<'_>)> FieldVisitor for TermPicker<F> {
    fn visit_value(&mut self, number: u32, value: Value<'_>) {
        let visit = &mut self.visit;
        match (self.parent, number, value) {
            (Parent::Entry, field::REQUEST_ID, Value::Bytes(id)) => visit(Term::RequestId(id)),
            (Parent::Entry, field::PRINCIPAL | field::ACCESS_KEY_ID, Value::Bytes(name)) => {
                visit(Term::Caller(name));
            }
            (Parent::Entry, field::ACTION, Value::Bytes(name)) => visit(Term::Action(name)),
            (Parent::Entry, field::OUTCOME, Value::Number(outcome)) => {
                visit(Term::Outcome(outcome))
            }
            (Parent::Entry, field::RESOURCES, Value::Bytes(name))
            | (Parent::Check, field::CHECK_RESOURCE, Value::Bytes(name)) => {
                visit(Term::Resource(name));
                if let Some(account) = key_account_bytes(name) {
                    visit(Term::Account(account));
                }
            }
            (Parent::Parameter { .. }, field::PAIR_NAME, Value::Bytes(name)) => {
                let names_account = name == CALLER_ACCOUNT.as_bytes() || name == ACCOUNT.as_bytes();
                self.parent = Parent::Parameter { names_account };
                if name == ALERT.as_bytes() {
                    visit(Term::Alert);
                }
            }
            (Parent::Parameter { names_account: true }, field::PAIR_VALUE, Value::Bytes(id)) => {
                visit(Term::Account(id));
            }
            _ => {}
        }
    }

    fn visit_message(
        &mut self,
        number: u32,
        visit_fields: impl FnOnce(&mut Self) -> Option<()>,
    ) -> Option<()> {
        let outer = self.parent;
        self.parent = match (outer, number) {
            (Parent::Entry, field::PARAMETERS) => Parent::Parameter { names_account: false },
            (Parent::Entry, field::CHECKS) => Parent::Check,
            (Parent::Entry, field::TEMPORARY_ROLES) => {
                (self.visit)(Term::TemporaryRole);
                Parent::Other
            }
            _ => Parent::Other,
        };
        visit_fields(self)?;
        self.parent = outer;
        Some(())
    }
}
