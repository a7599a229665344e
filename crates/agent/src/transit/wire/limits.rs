//! The sizes of requests. Whatever the agent encrypts or signs must fit into a later request.

/// The limit of Vault, and of the agents up to 0.3, for a body.
const VAULT_BODY_BYTES_MAX: usize = 32 << 20;

/// A quarter more than in Vault. That leaves room for clients that escape `+` and `/` in JSON or
/// break lines, and for the largest ciphertexts of earlier agents.
pub(crate) const BODY_BYTES_MAX: usize = VAULT_BODY_BYTES_MAX / 4 * 5;

/// The most bytes to sign or verify. Their base64 fills a body of Vault.
pub(crate) const INPUT_BYTES_MAX: usize = VAULT_BODY_BYTES_MAX / 4 * 3;

/// The most bytes that one request encrypts. With the envelope and the longest context, the
/// ciphertext still fits into a body of Vault, so an earlier agent can decrypt it too.
pub(crate) const PLAINTEXTS_BYTES_MAX: usize = INPUT_BYTES_MAX - (8 << 10);
