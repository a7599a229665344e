//! The terms of an entry, and their keyed hashes.

use std::hash::Hasher;

use conclave_crypto::Key;
use siphasher::sip::SipHasher13;

use crate::accounts::key_account_bytes;
use crate::packed::{is_packed, unpack};
use crate::parameters::{ACCOUNT, CALLER_ACCOUNT};
use crate::wire::{Value, for_each_field};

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

/// Passes the terms of an encoded `Opening` or a packed entry to `visit`. `None` if the encoding is
/// malformed.
///
/// Every node does this for every entry. Decoding the entry would cost dozens of allocations.
pub(super) fn visit_terms(opening: &[u8], visit: &mut impl FnMut(Term<'_>)) -> Option<()> {
    if is_packed(opening) {
        return visit_entry(&unpack(opening)?, visit);
    }
    for_each_field(opening, |number, value| match (number, value) {
        (field::OPENING_ENTRY, Value::Bytes(entry)) => visit_entry(entry, visit),
        _ => Some(()),
    })
}

fn visit_entry(entry: &[u8], visit: &mut impl FnMut(Term<'_>)) -> Option<()> {
    for_each_field(entry, |number, value| {
        match (number, value) {
            (field::REQUEST_ID, Value::Bytes(id)) => visit(Term::RequestId(id)),
            (field::PRINCIPAL | field::ACCESS_KEY_ID, Value::Bytes(name)) => {
                visit(Term::Caller(name));
            }
            (field::ACTION, Value::Bytes(name)) => visit(Term::Action(name)),
            (field::RESOURCES, Value::Bytes(name)) => visit_resource(name, visit),
            (field::PARAMETERS, Value::Bytes(pair)) => visit_parameter(pair, visit)?,
            (field::OUTCOME, Value::Number(outcome)) => visit(Term::Outcome(outcome)),
            (field::TEMPORARY_ROLES, _) => visit(Term::TemporaryRole),
            (field::CHECKS, Value::Bytes(check)) => for_each_field(check, |number, value| {
                if let (field::CHECK_RESOURCE, Value::Bytes(name)) = (number, value) {
                    visit_resource(name, visit);
                }
                Some(())
            })?,
            _ => {}
        }
        Some(())
    })
}

fn visit_resource(name: &[u8], visit: &mut impl FnMut(Term<'_>)) {
    visit(Term::Resource(name));
    if let Some(account) = key_account_bytes(name) {
        visit(Term::Account(account));
    }
}

fn visit_parameter(pair: &[u8], visit: &mut impl FnMut(Term<'_>)) -> Option<()> {
    let mut names_account = false;
    for_each_field(pair, |number, value| {
        match (number, value) {
            (field::PAIR_NAME, Value::Bytes(name)) => {
                names_account = name == CALLER_ACCOUNT.as_bytes() || name == ACCOUNT.as_bytes();
            }
            (field::PAIR_VALUE, Value::Bytes(id)) if names_account => visit(Term::Account(id)),
            _ => {}
        }
        Some(())
    })
}
