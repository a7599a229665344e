//! The limits of the replicated state.
//!
//! A *txn* is a transaction: *guards* (preconditions), writes and *record uses* (updates of a
//! record's last-use time). Each node's *proposer* task sends txns in batches, one batch per Raft
//! entry.
//!
//! The limits are part of the state machine. Replicas with different limits would diverge, so
//! changing a limit requires a new feature level (version of the state machine).

/// Txns per batch. A batch must fit in a Raft entry, and the outcomes in a single response to the
/// proposer.
pub const MAX_TXNS_PER_BATCH: usize = 1024;

/// Encoded size of a batch, in bytes. Keeps a Raft entry well below the size limit of peer
/// messages.
pub const MAX_BATCH_BYTES: usize = 1 << 20;

/// Size of a record's blob, in bytes. The largest records are policies, with a few tens of KiB.
pub const MAX_BLOB_BYTES: usize = 64 << 10;

/// Size of the encrypted response stored with an idempotency key, in bytes.
/// [`MAX_IDEMPOTENCY_KEYS`] responses must fit in memory.
pub const MAX_RESPONSE_BYTES: usize = 256;

/// Guards per txn. A decision depends on the principal, policies, the key and grants.
pub const MAX_GUARDS_PER_TXN: usize = 64;

/// Writes per txn. Initializing a domain writes about twenty records.
pub const MAX_WRITES_PER_TXN: usize = 64;

/// Record uses per txn. ReEncrypt uses two keys.
pub const MAX_USES_PER_TXN: usize = 8;

/// Groups of counters per txn: one for each role of the caller, and one for each key.
pub const MAX_GROUPS_PER_TXN: usize = 64;

/// Limits on uses per key or role, and so counters per group.
pub const MAX_LIMITS_PER_GROUP: usize = 4;

/// Difference between the time at which a node decided a txn and the cluster time at which the txn
/// is applied, in milliseconds. Beyond the limit, the txn conflicts and must be decided again.
pub const MAX_DECISION_SKEW_MS: u64 = 5_000;

/// Outcomes retained per client session. No proposer has more txns in flight.
pub const MAX_OUTCOMES_PER_SESSION: usize = 65_536;

/// Idempotency keys retained: two minutes at 1,000 mutations a second. Clients stop retrying after
/// 30 s.
pub const MAX_IDEMPOTENCY_KEYS: usize = 131_072;

/// Client sessions retained. A Raft id has at most one session; a full table evicts the oldest
/// session.
pub const MAX_SESSIONS: usize = 256;

/// Size at which the audit log rolls over to a new segment file, in bytes.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// Outcomes per snapshot item. A larger session spans several items, so no item exceeds 2 MiB.
pub const OUTCOMES_PER_ITEM: usize = 4_096;
