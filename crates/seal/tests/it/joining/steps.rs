//! The steps of the model, and the strategy that generates random steps.

use proptest::prelude::*;

pub(super) const NODES: u64 = 5;

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// Abandon the current plan, if any, and deal to the nodes in the bit mask.
    Plan {
        members: u8,
    },
    /// A message arrives. The message may be duplicated, and the acknowledgement may be lost.
    Deliver {
        message: usize,
        again: bool,
        ack_lost: bool,
    },
    /// A message arrives, and the node crashes before the disk write.
    DeliverAndCrash {
        message: usize,
    },
    Lose {
        message: usize,
    },
    /// The planner commits, if a majority has acknowledged.
    Commit,
    /// A node with the newest root key repeats a delivery of the pending dealing.
    DeliverPending {
        node: u64,
    },
    /// A node acknowledges a stored share of the pending dealing in a txn.
    Acknowledge {
        node: u64,
    },
    Exclude {
        node: u64,
    },
    Complete,
    Apply {
        node: u64,
    },
    Crash {
        node: u64,
    },
    Unseal {
        node: u64,
    },
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let node = || 1..=NODES;
    let message = any::<usize>();
    prop_oneof![
        1 => (1..32u8).prop_map(|members| Step::Plan { members }),
        12 => (message, any::<bool>(), prop::bool::weighted(0.2))
            .prop_map(|(message, again, ack_lost)| Step::Deliver { message, again, ack_lost }),
        1 => message.prop_map(|message| Step::DeliverAndCrash { message }),
        1 => message.prop_map(|message| Step::Lose { message }),
        3 => Just(Step::Commit),
        4 => node().prop_map(|node| Step::DeliverPending { node }),
        6 => node().prop_map(|node| Step::Acknowledge { node }),
        1 => node().prop_map(|node| Step::Exclude { node }),
        3 => Just(Step::Complete),
        8 => node().prop_map(|node| Step::Apply { node }),
        2 => node().prop_map(|node| Step::Crash { node }),
        2 => node().prop_map(|node| Step::Unseal { node }),
    ]
}
