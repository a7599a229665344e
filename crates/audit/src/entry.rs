//! The canonical encoding of an audit entry (the report of one operation), and the entry's
//! *commitment*: a salted hash that represents the entry in the audit log's hash chain.
//!
//! An auditor recomputes the commitment from the exported fields, so an entry must have exactly one
//! encoding.
//!
//! The encoding is prost's: fields in numerical order, defaults omitted, no maps. Writing is
//! therefore canonical. A reader enforces the canonical form by encoding again and comparing.

use conclave_crypto::sha256;
use conclave_proto::audit::{ConditionValue, Entry, Outcome, Pair};
use prost::Message;

use crate::Hash;

/// Maximum size of an encoded entry, in bytes. Leaves room for salt, framing and encryption
/// overhead within [`MAX_ENCRYPTED`](crate::MAX_ENCRYPTED).
pub const MAX_ENTRY: usize = 63 * 1024;

/// Maximum size of a string (name, id, address or reason), in bytes. The values of parameters,
/// of the encryption context and of conditions are exempt: a parameter can be a whole key policy,
/// and a replay of the decision needs exact values.
pub const MAX_TEXT: usize = 2048;

/// Maximum length of a list, far above the needs of any request. The condition keys of all checks
/// count as one list. Only [`MAX_ENTRY`] limits the values of a condition key.
pub const MAX_ITEMS: usize = 256;

/// The only condition key of a check whose condition values did not fit into the entry. The
/// decision of such a check cannot be replayed.
pub const VALUES_OMITTED: &str = "(omitted)";

/// Length of the salt, which prevents guessing an entry from its commitment.
pub const SALT_LEN: usize = 32;

/// Normalizes and checks a new entry: truncates strings to [`MAX_TEXT`] and sorts the pairs.
/// Clients choose some of the strings. If a long string were an error, a client could keep a
/// request out of the audit log. For the same reason, an entry that exceeds a limit loses its
/// condition values ([`VALUES_OMITTED`]).
///
/// # Errors
/// See [`check_entry`].
pub fn new_entry(mut entry: Entry) -> Result<Entry, EntryError> {
    truncate_strings(&mut entry);
    for pairs in [&mut entry.parameters, &mut entry.encryption_context, &mut entry.temporary_roles]
    {
        pairs.sort_by(|a, b| a.name.cmp(&b.name));
    }
    if check_entry(&entry).is_err() {
        for check in entry.checks.iter_mut().filter(|check| !check.values.is_empty()) {
            check.values = vec![ConditionValue { key: VALUES_OMITTED.to_owned(), values: vec![] }];
        }
        check_entry(&entry)?;
    }
    Ok(entry)
}

/// Truncates every string longer than [`MAX_TEXT`] and appends the original length.
pub fn truncate_strings(entry: &mut Entry) {
    let single = [
        &mut entry.request_id,
        &mut entry.retry_of,
        &mut entry.principal,
        &mut entry.certificate_serial,
        &mut entry.access_key_id,
        &mut entry.source_address,
        &mut entry.node,
        &mut entry.region,
        &mut entry.action,
        &mut entry.reason,
    ];
    let listed = entry.resources.iter_mut().chain(&mut entry.decided_by).chain(&mut entry.roles);
    single.into_iter().chain(listed).for_each(truncate_text);
    for pair in entry.parameters.iter_mut().chain(&mut entry.encryption_context) {
        truncate_text(&mut pair.name);
    }
    for role in &mut entry.temporary_roles {
        truncate_text(&mut role.name);
        truncate_text(&mut role.value);
    }
    for check in &mut entry.checks {
        let keys = check.values.iter_mut().map(|value| &mut value.key);
        let texts = [&mut check.action, &mut check.resource, &mut check.explanation];
        keys.chain(texts).for_each(truncate_text);
    }
    for signature in entry.approval.iter_mut().flat_map(|approval| &mut approval.signatures) {
        truncate_text(&mut signature.approver);
    }
}

/// Checks that `entry` is within the limits, has an outcome, and has sorted pairs with distinct
/// names.
///
/// # Errors
/// The error names the invalid field.
pub fn check_entry(entry: &Entry) -> Result<(), EntryError> {
    let texts = [
        ("request_id", &entry.request_id),
        ("retry_of", &entry.retry_of),
        ("principal", &entry.principal),
        ("certificate_serial", &entry.certificate_serial),
        ("access_key_id", &entry.access_key_id),
        ("source_address", &entry.source_address),
        ("node", &entry.node),
        ("region", &entry.region),
        ("action", &entry.action),
        ("reason", &entry.reason),
    ];
    for (field, text) in texts {
        check_text(field, text)?;
    }
    for (field, list) in [
        ("resources", &entry.resources),
        ("decided_by", &entry.decided_by),
        ("roles", &entry.roles),
    ] {
        check_count(field, list.len())?;
        list.iter().try_for_each(|text| check_text(field, text))?;
    }
    check_pairs("parameters", &entry.parameters)?;
    check_pairs("encryption_context", &entry.encryption_context)?;
    check_access_fields(entry)?;
    match Outcome::try_from(entry.outcome) {
        Ok(Outcome::Success | Outcome::Denied | Outcome::Refused) => {}
        Ok(Outcome::Unspecified) | Err(_) => {
            return Err(EntryError::Outcome { found: entry.outcome });
        }
    }
    match entry.encoded_len() {
        len if len > MAX_ENTRY => Err(EntryError::TooLong { field: "entry", len, max: MAX_ENTRY }),
        _ => Ok(()),
    }
}

/// The canonical encoding of `entry`.
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    entry.encode_to_vec()
}

/// Decodes an entry.
///
/// # Errors
/// Fails if the encoding is not canonical or the entry does not pass [`check_entry`].
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, EntryError> {
    if bytes.len() > MAX_ENTRY {
        return Err(EntryError::TooLong { field: "entry", len: bytes.len(), max: MAX_ENTRY });
    }
    let entry = Entry::decode(bytes).map_err(|_| EntryError::NotAnEntry)?;
    if encode_entry(&entry) != bytes {
        return Err(EntryError::NotCanonical);
    }
    check_entry(&entry)?;
    Ok(entry)
}

/// The commitment to an encoded entry: `SHA-256(salt ‖ entry)`.
pub fn commitment(salt: &[u8; SALT_LEN], entry: &[u8]) -> Hash {
    sha256(&[salt, entry])
}

fn truncate_text(text: &mut String) {
    let len = text.len();
    if len > MAX_TEXT {
        let note = format!("… ({len} bytes)");
        text.truncate(text.floor_char_boundary(MAX_TEXT - note.len()));
        text.push_str(&note);
    }
}

/// Checks the temporary roles, the access checks and the approval.
fn check_access_fields(entry: &Entry) -> Result<(), EntryError> {
    check_pairs("temporary_roles", &entry.temporary_roles)?;
    entry.temporary_roles.iter().try_for_each(|role| check_text("temporary_roles", &role.value))?;
    check_count("checks", entry.checks.len())?;
    check_count("checks.values", entry.checks.iter().map(|check| check.values.len()).sum())?;
    for check in &entry.checks {
        let keys = check.values.iter().map(|value| &value.key);
        for text in keys.chain([&check.action, &check.resource, &check.explanation]) {
            check_text("checks", text)?;
        }
    }
    let Some(approval) = &entry.approval else { return Ok(()) };
    check_count("approval", approval.signatures.len())?;
    approval.signatures.iter().try_for_each(|signature| check_text("approval", &signature.approver))
}

fn check_pairs(field: &'static str, pairs: &[Pair]) -> Result<(), EntryError> {
    check_count(field, pairs.len())?;
    pairs.iter().try_for_each(|pair| check_text(field, &pair.name))?;
    match pairs.windows(2).all(|two| two[0].name < two[1].name) {
        true => Ok(()),
        false => Err(EntryError::Order { field }),
    }
}

fn check_count(field: &'static str, count: usize) -> Result<(), EntryError> {
    match count {
        0..=MAX_ITEMS => Ok(()),
        _ => Err(EntryError::TooMany { field, count }),
    }
}

fn check_text(field: &'static str, text: &str) -> Result<(), EntryError> {
    match text.len() {
        0..=MAX_TEXT => Ok(()),
        len => Err(EntryError::TooLong { field, len, max: MAX_TEXT }),
    }
}

/// The reason why an audit entry is invalid. Reveals sizes and field names, never content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum EntryError {
    /// A string is too long, or the whole entry if `field` is "entry".
    #[error("audit entry: {field} has {len} bytes, at most {max} are allowed")]
    TooLong { field: &'static str, len: usize, max: usize },
    #[error("audit entry: {field} has {count} items, at most {MAX_ITEMS} are allowed")]
    TooMany { field: &'static str, count: usize },
    #[error("audit entry: the names in {field} are not sorted and distinct; give each name once")]
    Order { field: &'static str },
    #[error("audit entry: {found} is not a valid outcome")]
    Outcome { found: i32 },
    #[error("audit entry: invalid protobuf encoding")]
    NotAnEntry,
    #[error("audit entry: the encoding is not canonical, or is from a newer version")]
    NotCanonical,
}
