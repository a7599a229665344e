//! All key derivations, and all contexts that ciphertexts and signatures are bound to.
//! `docs/formats.md` quotes the tables below. No other module of the crate defines a label.
//!
//! The *root key* wraps the *domain keys*, which encrypt the records. A *dealing* splits one root
//! key into Shamir shares (x, y) for the nodes (*holders*), and `epoch` numbers the dealings. A
//! *plan* is a signed dealing. People hold shares of the *operator key*, and `generation` numbers
//! its versions. `domain` is the id of the Raft group. The module that uses a label explains its
//! purpose.
//!
//! Keys are derived with HKDF-Expand (RFC 5869, SHA-256) from uniformly random keys. The info is the
//! label, followed by big-endian fields of fixed length: 16 bytes for `domain`, 8 bytes for `epoch`,
//! `generation` and Raft ids, 4 bytes for key numbers, and 1 byte for `x` and `kind`. A field of
//! variable length, written `len·field`, has a 4-byte length prefix. No label is a prefix of another.
//!
//! | derived | from | info |
//! |---|---|---|
//! | share coefficients, 32·(t−1) bytes | root key | `conclave/share/v1` domain epoch |
//! | share verification seed (Ed25519) | the share's y | `conclave/share-verify/v1` domain epoch x |
//! | disk secret of a holder | root key | `conclave/disk-secret/v1` domain epoch raft-id |
//! | key that encrypts the disk keys | the disk secret; in a recovered data directory the root key | `conclave/disk-key/v1` domain epoch |
//! | key of the MAC that binds a plan to a share | the share's y | `conclave/plan-code/v1` |
//! | key that encrypts a share under the seal `file` | the key in the file | `conclave/file-seal-wrap/v1` domain epoch |
//! | check of that file's key, first 16 bytes | the key in the file | `conclave/file-seal-check/v1` |
//! | root check | root key | `conclave/root-check/v1` domain epoch |
//! | domain wrap key | root key | `conclave/domain-wrap/v1` domain epoch |
//! | key that encrypts the complete root key | pending root key | `conclave/complete-root/v1` domain pending-epoch complete-epoch |
//! | key that encrypts an escrowed share | complete root key | `conclave/escrow-key/v1` domain pending-epoch raft-id |
//! | operator check | operator key | `conclave/operator-check/v1` domain generation |
//! | recovery private key (X25519) | operator key | `conclave/recovery/v1` domain generation |
//! | hybrid recovery private key (X-Wing seed) | operator key | `conclave/hybrid-recovery/v1` domain generation |
//! | identity key (Ed25519 seed) | operator key | `conclave/identity/v1` generation |
//! | key that encrypts the identity key | root key | `conclave/identity-wrap/v1` domain epoch |
//! | operator signing seed (Ed25519) | an operator share's y | `conclave/operator-sign/v1` domain generation x |
//! | key of the proof of being open | root key | `conclave/open/v1` |
//! | idempotency secret | index key | `conclave/token-key/v1` domain |
//! | term key of the audit index | index key | `conclave/audit-term-key/v1` domain |
//!
//! | context (associated data, HPKE info or signed message) | content |
//! |---|---|
//! | record, AAD | `conclave/record/v1` domain kind id(16) format(4) |
//! | idempotency record, AAD | `conclave/answer/v1` domain domain-key-epoch(4) idempotency-key(32) |
//! | import token, AAD | `conclave/import-token/v1` domain domain-key-epoch(4) key-id(16) |
//! | domain key wrap, AAD | `conclave/domain-key/v1` domain domain-key-epoch(4) epoch |
//! | root wrap, HPKE info | `conclave/root-wrap/v1` domain generation epoch |
//! | wrapped share, AAD | `conclave/wrapped-share/v1` domain epoch x generation len·seal len·name |
//! | delivery, HPKE info | `conclave/share-delivery/v1` domain epoch raft-id |
//! | delivery, AAD | SHA-256 of the signed plan message |
//! | escrowed share, HPKE info; the associated data is the dealing | `conclave/escrowed-share/v1` domain pending-epoch raft-id |
//! | root key for a new node, HPKE info | `conclave/root-key/v1` domain raft-id join-kind(1) |
//! | share request, signed | `conclave/share-ask/v1` len·role len·domain len·epoch len·requester len·releaser len·nonce len·hpke-key |
//! | share response, HPKE info | `conclave/share-answer/v1` SHA-256(signed message) |
//! | audit entry, AAD | `conclave/audit-entry/v1` domain key-number(4) |
//! | salt of a packed audit entry, MAC under the entry key | `conclave/audit-salt/v1` nonce(24) |
//! | part of the audit index, AAD | `conclave/audit-index/v1` domain format(1) level(1) span(8) chain-hash(32) run-id(16) part(4) |
//! | proof of being open, MAC | from-client(1) exporter(32) name |
//! | proof of a member, signed by the identity key | `conclave/member/v1` from-client(1) exporter(32) name |
//! | root key for a new node, signed by the identity key | the HPKE info, then the encrypted key |
//! | plan, signed by the identity key | `conclave/plan/v1` domain len·dealing len·operator-key |
//! | salt of a start code, AAD | `conclave/start-code-salt/v1` |
//! | disk keys, AAD | Raft id, then SHA-256 of the signed plan message; in a recovered data directory the Raft id, then `Recovered` without its disk keys |
//! | identity key, AAD | operator generation |
//! | next identity key, signed by the previous key | `conclave/next-identity/v1` public-key(32) |
//! | response to a request to a start key, AAD | `conclave/start-request/v1` |
//! | stored share, signed by the holder | `conclave/share-stored/v1` domain epoch raft-id seal |
//! | approval, signed | `conclave/approval/v1` domain approval |
//! | request to a start key, HPKE info; the associated data is one byte for the method | `conclave/start-request/v1` |
//!
//! | identifier | how |
//! |---|---|
//! | record id of a name | HMAC(index key, len·domain len·account len·kind len·name), first 16 bytes |
//! | start code | SHA-256(`conclave/start-code/v1` start-key(32) enrolment-key(32) salt(32)), first 125 bits |
//! | key that encrypts the salt of a start code | SHA-256(`conclave/start-code-key/v1` code) |
//! | idempotency key | HMAC(idempotency secret, len·principal len·request-id) |
//! | key id | SHA-256(`conclave/key-id/v1` domain idempotency-key), first 16 bytes, shaped as a UUID of version 4 |
//! | grant id | SHA-256(`conclave/grant-id/v1` domain idempotency-key), first 16 bytes |
//!
//! The input of the name HMAC begins with the bytes 0,0,0,16, unlike any label. So the HMAC and a
//! derivation can safely share the index key.

#![expect(
    clippy::disallowed_methods,
    reason = "derives the coefficients that split a key into shares"
)]

use conclave_crypto::ed25519::SigningKey;
use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::{hkdf, sharing};
use conclave_planted_bugs::Bug;

use crate::ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};

/// The coefficients of a dealing, in the layout of [`sharing::deal`].
pub(crate) fn share_coefficients(
    root: &Key,
    domain: DomainId,
    epoch: EpochNumber,
    threshold: u8,
) -> Secret {
    let mut bytes = vec![0; sharing::coefficients_len(threshold)];
    hkdf::expand(root, &[b"conclave/share/v1", &domain.0, &epoch.bytes()], &mut bytes)
        .expect("a threshold of at most 255 takes 254 times 32 bytes, one digest below the most");
    Secret::from_vec(bytes)
}

/// The signing key of a share's holder. The public key also verifies the share.
pub(crate) fn share_signing_key(
    y: &Key,
    domain: DomainId,
    epoch: EpochNumber,
    x: u8,
) -> SigningKey {
    let info: [&[u8]; 4] = [b"conclave/share-verify/v1", &domain.0, &epoch.bytes(), &[x]];
    SigningKey::from_seed(&hkdf::derive(y, &info))
}

/// The secret that protects a holder's disk keys: the MAC keys of its Raft log and snapshot. The
/// secret derives from the root key and not from the share, because an attacker with access to the
/// holder's HSM has the share.
pub(crate) fn disk_secret(root: &Key, domain: DomainId, epoch: EpochNumber, holder: RaftId) -> Key {
    let label: &[u8] = b"conclave/disk-secret/v1";
    hkdf::derive(root, &[label, &domain.0, &epoch.bytes(), &holder.bytes()])
}

pub(crate) fn plan_mac_key(y: &Key) -> Key {
    hkdf::derive(y, &[b"conclave/plan-code/v1"])
}

/// Encrypts a node's share under the seal `file`.
pub(crate) fn file_wrap_key(file_key: &Key, domain: DomainId, epoch: EpochNumber) -> Key {
    hkdf::derive(file_key, &[b"conclave/file-seal-wrap/v1", &domain.0, &epoch.bytes()])
}

/// Depends on nothing else in the share file, whose damage would then look like a wrong key.
pub(crate) fn file_key_check(file_key: &Key) -> Key {
    hkdf::derive(file_key, &[b"conclave/file-seal-check/v1"])
}

/// Encrypts the disk keys of a node.
pub(crate) fn disk_wrap_key(secret: &Key, domain: DomainId, epoch: EpochNumber) -> Key {
    hkdf::derive(secret, &[b"conclave/disk-key/v1", &domain.0, &epoch.bytes()])
}

/// The check value of a root key. The type is [`Key`] to get a constant-time comparison.
pub(crate) fn root_check(root: &Key, domain: DomainId, epoch: EpochNumber) -> Key {
    hkdf::derive(root, &[b"conclave/root-check/v1", &domain.0, &epoch.bytes()])
}

pub(crate) fn domain_wrap_key(root: &Key, domain: DomainId, epoch: EpochNumber) -> Key {
    hkdf::derive(root, &[b"conclave/domain-wrap/v1", &domain.0, &epoch.bytes()])
}

/// Encrypts the root key of the dealing `complete` under `root`, the root key of `pending`.
pub(crate) fn complete_root_key(
    root: &Key,
    domain: DomainId,
    pending: EpochNumber,
    complete: EpochNumber,
) -> Key {
    let label: &[u8] = b"conclave/complete-root/v1";
    hkdf::derive(root, &[label, &domain.0, &pending.bytes(), &complete.bytes()])
}

/// Encrypts a member's share of the dealing `pending` under `root`, the complete root key.
pub(crate) fn escrow_key(root: &Key, domain: DomainId, pending: EpochNumber, to: RaftId) -> Key {
    hkdf::derive(root, &[b"conclave/escrow-key/v1", &domain.0, &pending.bytes(), &to.bytes()])
}

pub(crate) fn escrow_info(domain: DomainId, pending: EpochNumber, to: RaftId) -> Vec<u8> {
    [&b"conclave/escrowed-share/v1"[..], &domain.0, &pending.bytes(), &to.bytes()].concat()
}

pub(crate) fn open_proof_key(root: &Key) -> Key {
    hkdf::derive(root, &[b"conclave/open/v1"])
}

/// The channel binding of a [`proof`](crate::proof) frame.
#[derive(Debug, Clone, Copy)]
pub struct Binding<'a> {
    /// 32 bytes of the connection's TLS exporter.
    pub exporter: &'a [u8; 32],
    /// Whether the sender of the frame is the TLS client.
    pub from_client: bool,
    /// The name in the sender's certificate.
    pub name: &'a str,
}

/// The MAC input of a proof of being open, with which a peer shows that it has the root key. The
/// name comes last, so no length prefix is needed.
pub(crate) fn open_proof<'a>(binding: &'a Binding<'a>) -> [&'a [u8]; 3] {
    let from_client: &[u8] = if binding.from_client { &[1] } else { &[0] };
    let exporter = if Bug::ProofReplayed.is_active() { &[0; 32] } else { binding.exporter };
    [from_client, exporter, binding.name.as_bytes()]
}

/// The message that the identity key signs, for nodes without a common root key.
pub(crate) fn member_proof(binding: &Binding<'_>) -> Vec<u8> {
    [b"conclave/member/v1", &open_proof(binding).concat()[..]].concat()
}

pub(crate) fn operator_check(key: &Key, domain: DomainId, generation: OperatorGeneration) -> Key {
    hkdf::derive(key, &[b"conclave/operator-check/v1", &domain.0, &generation.bytes()])
}

/// The key that signs an operator's approvals.
pub(crate) fn operator_signing_key(
    y: &Key,
    domain: DomainId,
    generation: OperatorGeneration,
    x: u8,
) -> SigningKey {
    let label: &[u8] = b"conclave/operator-sign/v1";
    SigningKey::from_seed(&hkdf::derive(y, &[label, &domain.0, &generation.bytes(), &[x]]))
}

/// The seed of the identity key. The info omits the domain id, because the id is a hash of the
/// first identity key.
pub(crate) fn identity_key(key: &Key, generation: OperatorGeneration) -> Key {
    hkdf::derive(key, &[b"conclave/identity/v1", &generation.bytes()])
}

/// Encrypts the identity key under a root key.
pub(crate) fn identity_wrap_key(root: &Key, domain: DomainId, epoch: EpochNumber) -> Key {
    hkdf::derive(root, &[b"conclave/identity-wrap/v1", &domain.0, &epoch.bytes()])
}

pub(crate) fn recovery_key(key: &Key, domain: DomainId, generation: OperatorGeneration) -> Key {
    hkdf::derive(key, &[b"conclave/recovery/v1", &domain.0, &generation.bytes()])
}

pub(crate) fn hybrid_recovery_key(
    key: &Key,
    domain: DomainId,
    generation: OperatorGeneration,
) -> Key {
    hkdf::derive(key, &[b"conclave/hybrid-recovery/v1", &domain.0, &generation.bytes()])
}

pub(crate) fn idempotency_secret(index_key: &Key, domain: DomainId) -> Key {
    hkdf::derive(index_key, &[b"conclave/token-key/v1", &domain.0])
}

pub(crate) fn record_aad(domain: DomainId, kind: u8, id: &[u8; 16], format: u32) -> Vec<u8> {
    [b"conclave/record/v1", &domain.0[..], &[kind], id, &format.to_be_bytes()].concat()
}

pub(crate) fn idempotency_record_aad(
    domain: DomainId,
    key_epoch: u32,
    idempotency_key: &[u8; 32],
) -> Vec<u8> {
    [b"conclave/answer/v1", &domain.0[..], &key_epoch.to_be_bytes(), idempotency_key].concat()
}

pub(crate) fn import_token_aad(domain: DomainId, key_epoch: u32, key_id: &[u8; 16]) -> Vec<u8> {
    let label: &[u8] = b"conclave/import-token/v1";
    [label, &domain.0, &key_epoch.to_be_bytes(), key_id].concat()
}

pub(crate) fn domain_key_aad(domain: DomainId, key_epoch: u32, epoch: EpochNumber) -> Vec<u8> {
    let label: &[u8] = b"conclave/domain-key/v1";
    [label, &domain.0, &key_epoch.to_be_bytes(), &epoch.bytes()].concat()
}

pub(crate) fn root_wrap_info(
    domain: DomainId,
    operator: OperatorGeneration,
    root: EpochNumber,
) -> Vec<u8> {
    let label: &[u8] = b"conclave/root-wrap/v1";
    [label, &domain.0, &operator.bytes(), &root.bytes()].concat()
}

pub(crate) fn wrapped_share_aad(
    domain: DomainId,
    epoch: EpochNumber,
    x: u8,
    generation: OperatorGeneration,
    seal: &str,
    name: &str,
) -> Vec<u8> {
    let mut aad = b"conclave/wrapped-share/v1".to_vec();
    aad.extend_from_slice(&domain.0);
    aad.extend_from_slice(&epoch.bytes());
    aad.push(x);
    aad.extend_from_slice(&generation.bytes());
    push_field(&mut aad, seal.as_bytes());
    push_field(&mut aad, name.as_bytes());
    aad
}

pub(crate) fn delivery_info(domain: DomainId, epoch: EpochNumber, to: RaftId) -> Vec<u8> {
    let label: &[u8] = b"conclave/share-delivery/v1";
    [label, &domain.0, &epoch.bytes(), &to.bytes()].concat()
}

pub(crate) fn root_key_info(domain: DomainId, to: RaftId, join_kind: u8) -> Vec<u8> {
    [b"conclave/root-key/v1", &domain.0[..], &to.bytes(), &[join_kind]].concat()
}

/// The message that the requester of a share signs. Even fixed-length fields have a length prefix.
pub(crate) fn share_request_message(fields: [&[u8]; 7]) -> Vec<u8> {
    let mut message = b"conclave/share-ask/v1".to_vec();
    fields.iter().for_each(|field| push_field(&mut message, field));
    message
}

pub(crate) fn share_response_info(share_request_message: &[u8]) -> Vec<u8> {
    let label: &[u8] = b"conclave/share-answer/v1";
    [label, &conclave_crypto::sha256(&[share_request_message])].concat()
}

pub(crate) fn audit_aad(domain: DomainId, key_number: u32) -> Vec<u8> {
    let label: &[u8] = b"conclave/audit-entry/v1";
    [label, &domain.0, &key_number.to_be_bytes()].concat()
}

/// The input of the HMAC, under the entry key, that gives the salt of a packed entry.
pub(crate) fn audit_salt_message(nonce: &[u8]) -> [&[u8]; 2] {
    [b"conclave/audit-salt/v1", nonce]
}

pub(crate) fn audit_term_key(index_key: &Key, domain: DomainId) -> Key {
    hkdf::derive(index_key, &[b"conclave/audit-term-key/v1", &domain.0])
}

pub(crate) fn audit_index_aad(domain: DomainId, context: &[u8]) -> Vec<u8> {
    [b"conclave/audit-index/v1", &domain.0[..], context].concat()
}

/// The context of a request to a start key, and of the response.
pub(crate) const REQUEST_INFO: &[u8] = b"conclave/start-request/v1";

/// The associated data of the tag on an error response to a request to a start key.
pub(crate) fn error_aad(name: &str, message: &str) -> Vec<u8> {
    format!("conclave/start-error/v1\0{name}\0{message}").into_bytes()
}

/// The message that a holder signs after storing a share.
pub(crate) fn stored_message(
    domain: DomainId,
    epoch: EpochNumber,
    holder: RaftId,
    seal: &str,
) -> Vec<u8> {
    let label: &[u8] = b"conclave/share-stored/v1";
    [label, &domain.0, &epoch.bytes(), &holder.bytes(), seal.as_bytes()].concat()
}

/// The message that the identity key signs for a plan: the encoded dealing and operator key record.
pub(crate) fn plan_message(domain: DomainId, dealing: &[u8], operator: &[u8]) -> Vec<u8> {
    let mut message = [b"conclave/plan/v1", &domain.0[..]].concat();
    push_field(&mut message, dealing);
    push_field(&mut message, operator);
    message
}

pub(crate) fn approval_message(domain: DomainId, approval: &[u8]) -> Vec<u8> {
    [b"conclave/approval/v1", &domain.0[..], approval].concat()
}

/// The associated data of a start code's encrypted salt.
pub(crate) const SALT_AAD: &[u8] = b"conclave/start-code-salt/v1";

/// The hash behind a start code, over the start key, the enrolment key and the salt.
pub(crate) fn start_code_digest([start, enrolment]: [&[u8; 32]; 2], salt: &[u8]) -> [u8; 32] {
    conclave_crypto::sha256(&[b"conclave/start-code/v1", start, enrolment, salt])
}

/// The key that encrypts the salt of a start code.
pub(crate) fn start_code_key(code: &str) -> Key {
    let digest = conclave_crypto::sha256(&[b"conclave/start-code-key/v1", code.as_bytes()]);
    Key::from_slice(&digest).expect("a digest has 32 bytes")
}

pub(crate) fn name_message(domain: DomainId, account: &str, kind: u8, name: &str) -> Vec<u8> {
    let mut message = Vec::with_capacity(128);
    push_field(&mut message, &domain.0);
    push_field(&mut message, account.as_bytes());
    push_field(&mut message, &[kind]);
    push_field(&mut message, name.as_bytes());
    message
}

pub(crate) fn idempotency_key_message(principal: &str, request_id: &str) -> Vec<u8> {
    let mut message = Vec::with_capacity(128);
    push_field(&mut message, principal.as_bytes());
    push_field(&mut message, request_id.as_bytes());
    message
}

pub(crate) fn key_id(domain: DomainId, idempotency_key: &[u8; 32]) -> [u8; 16] {
    let digest = conclave_crypto::sha256(&[b"conclave/key-id/v1", &domain.0, idempotency_key]);
    let mut id = [0; 16];
    id.copy_from_slice(&digest[..16]);
    // Set the version and variant bits of a version 4 UUID.
    id[6] = (id[6] & 0x0f) | 0x40;
    id[8] = (id[8] & 0x3f) | 0x80;
    id
}

pub(crate) fn grant_id(domain: DomainId, idempotency_key: &[u8; 32]) -> [u8; 16] {
    let digest = conclave_crypto::sha256(&[b"conclave/grant-id/v1", &domain.0, idempotency_key]);
    let mut id = [0; 16];
    id.copy_from_slice(&digest[..16]);
    id
}

fn push_field(message: &mut Vec<u8>, field: &[u8]) {
    message.extend_from_slice(&length(field));
    message.extend_from_slice(field);
}

fn length(field: &[u8]) -> [u8; 4] {
    u32::try_from(field.len()).expect("no field comes near 4 GiB").to_be_bytes()
}
