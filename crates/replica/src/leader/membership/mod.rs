//! Membership changes on the leader: new learners, new voters, and leftover joint configurations.
//!
//! A new node first becomes a learner and catches up (`add_learner`). A change of voters
//! (`change_members`) then takes two log entries: the joint configuration and the final
//! configuration. The replicated records that describe the members must change together with the
//! voters, so one of the two entries also carries the writes to these records:
//!
//! - A change that removes a voter uses the joint entry, because the removal takes effect there.
//! - A change that only adds voters (an *admission*) uses the final entry.
//!
//! The request has *guards*: the expected digests of the records on which the requester based the
//! change. Apply cannot undo a membership entry, and checks no guards for it. So the leader:
//!
//! 1. takes the write lock of `Core::gate`, which keeps all other commands out of the log;
//! 2. waits until its whole log is applied;
//! 3. checks the guards and the new voters;
//! 4. commits both entries, and releases the lock.
//!
//! If the leader fails between the two entries, the next leader runs `finish_joint`.

mod checks;
mod learners;
mod voters;

pub(crate) use self::checks::is_membership_stable;
pub(crate) use self::voters::is_well_formed;
