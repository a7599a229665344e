//! The workloads: which operations the clients call, and how often.

use clap::ValueEnum;
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::model::Op;

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Workload {
    /// Reads and writes of key descriptions.
    Register,
    /// Key rotation against encryption and decryption.
    Rotation,
    /// Disabled keys, scheduled deletions and revoked roles against use.
    Revocation,
    /// Moving aliases and disabled keys against use and listings.
    Aliases,
    /// The first four workloads, while the operator removes and adds the last node. Needs four nodes or more.
    Membership,
    /// The first four workloads, while the operator replaces the root key and the domain key.
    Rekeying,
    /// Disconnected key stores and disabled keys against use, with slow devices.
    KeyStores,
}

impl Workload {
    /// A random operation. The client turns half of the encryptions into decryptions.
    pub(crate) fn draw(self, rng: &mut Rng) -> Op {
        let (key, permits) = (rng.usize(..2), rng.u8(..3) > 0);
        match (self, rng.u8(..100)) {
            (Self::Register, ..40) => Op::Write { key, value: rng.u32(..).into() },
            (Self::Register, _) => Op::Read { key },
            (Self::Rotation, ..2) => Op::Rotate { key },
            (Self::Revocation | Self::Aliases, ..15) => Op::SetEnabled { key, enabled: permits },
            (Self::Revocation, 15..30) => Op::SetAccess { allowed: permits },
            (Self::Revocation, 30..38) => Op::SetDeletion { key, pending: rng.u8(..5) == 0 },
            (Self::Rotation, 2..4) | (Self::Aliases, 15..40) => Op::MoveAlias { key },
            (Self::Aliases, 40..60) => Op::List,
            // A connect starts a process at each voter, so it is rare, and a disconnect is rarer still.
            (Self::KeyStores, ..6) => Op::SetConnected { connected: permits },
            (Self::KeyStores, 6..12) => Op::SetEnabled { key, enabled: rng.u8(..5) > 0 },
            (Self::KeyStores, 12..16) => Op::Read { key },
            (Self::Rotation | Self::Revocation | Self::Aliases | Self::KeyStores, _) => Op::Encrypt,
            (Self::Membership | Self::Rekeying, _) => {
                [Self::Register, Self::Rotation, Self::Revocation, Self::Aliases][rng.usize(..4)]
                    .draw(rng)
            }
        }
    }
}
