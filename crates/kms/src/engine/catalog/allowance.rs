//! The limit on the work of one turn.
//!
//! A decision holds up the applying of the log, so work over all keys is split into *turns*. The
//! crate has no clock, and counts *steps* instead: the unit of the policy evaluator, a few
//! nanoseconds each.

/// A few milliseconds.
const STEPS_PER_TURN: usize = 1_000_000;

/// The steps that are left in a turn. The last piece of work may exceed them.
pub(crate) struct Allowance(usize);

impl Allowance {
    /// Comparing a key's outline with the records, in memory.
    pub(crate) const LOOKUP: usize = 250;
    /// Reading and decrypting a record, without the cost of its bytes.
    pub(crate) const DECRYPTION: usize = 2_500;
    /// Parsing one byte of a policy.
    pub(crate) const POLICY_BYTE: usize = 10;
    /// Parsing and checking a key pair, as for RSA.
    pub(crate) const KEY_PAIR: usize = 250_000;

    pub(crate) fn of_turn() -> Self {
        Self(STEPS_PER_TURN)
    }

    pub(crate) fn spend(&mut self, steps: usize) {
        self.0 = self.0.saturating_sub(steps);
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.0 == 0
    }
}
