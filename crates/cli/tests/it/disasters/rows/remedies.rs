//! The cells in which people must act, and the patterns of cells that several rows share.

use crate::disasters::row::{ENDS, Fate, SURVIVES};

pub(super) const ALWAYS: [Fate; 5] = [SURVIVES; 5];

/// State that only the theft of a node affects.
pub(super) const fn after_theft(fate: Fate) -> [Fate; 5] {
    [SURVIVES, SURVIVES, SURVIVES, fate, SURVIVES]
}

/// State that belongs to a generation of operator shares.
pub(super) const fn after_new_shares(fate: Fate) -> [Fate; 5] {
    [SURVIVES, SURVIVES, SURVIVES, fate, fate]
}

/// State that a restore, a recovery and a promotion affect alike.
pub(super) const fn after_recovery(fate: Fate) -> [Fate; 5] {
    [fate, fate, fate, SURVIVES, SURVIVES]
}

/// State that older records could revive, or that an attacker could have copied.
pub(super) const fn after_recovery_or_theft(fate: Fate) -> [Fate; 5] {
    [fate, fate, fate, fate, SURVIVES]
}

pub(super) const ADD_NODES: Fate =
    ENDS.named("`conclave node add`", "[add nodes](../guides/nodes.md#add-a-node)");
pub(super) const HAND_OUT_SHARES: Fate = ENDS.named(
    "give each share to a different person",
    "[hand out the new shares](../guides/rekeying.md#hand-out-the-shares)",
);
pub(super) const PROVE_SHARES: Fate = ENDS.named(
    "`conclave operator prove`",
    "[prove the new shares](../guides/rekeying.md#hand-out-the-shares)",
);
pub(super) const BACK_UP: Fate =
    ENDS.named("`conclave backup create", "[back up](../guides/backup.md)");
pub(super) const ADMIT_CLIENTS: Fate = SURVIVES.named(
    "`conclave recover admit-clients`",
    "[admit clients](../guides/recover.md#hold-clients)",
);
pub(super) const PASS_ON_AUDIT_KEY: Fate = ENDS.named(
    "Give it to the auditors yourself",
    "[give the new key to the auditors](../guides/audit.md#replace-the-audit-key)",
);
pub(super) const REPLACE_KEYS: Fate = SURVIVES.named(
    "Replace each key",
    "[replace the keys](../guides/stolen-node.md#4-replace-the-applications-keys)",
);
pub(super) const CHANGE_PIN: Fate = SURVIVES.named(
    "change the PIN in the HSM",
    "[change the PIN](../guides/stolen-node.md#keys-in-a-key-store)",
);
pub(super) const ADD_LINK: Fate =
    ENDS.named("`conclave link add`", "[link again](../guides/lose-a-domain.md#after-a-restore)");
pub(super) const ENABLE_CA: Fate = ENDS.named(
    "`conclave certificate ca request`",
    "[enable a new CA](../guides/certificates.md#renew-certificates-automatically)",
);
pub(super) const CREATE_ACCESS_KEY: Fate = ENDS.named(
    "`conclave access-key create`",
    "[create a new key](../guides/aws-clients.md#or-create-an-access-key)",
);
pub(super) const RESTART_WORKLOADS: Fate =
    ENDS.named("restart the workloads", "restart the workload");
pub(super) const CREATE_TOKEN: Fate = ENDS.named(
    "`conclave certificate token`",
    "[create a new token](../guides/certificates.md#enrol-a-new-client)",
);
pub(super) const APPROVE_AGAIN: Fate = ENDS.named("approve again", "approve again");
pub(super) const RESET_MFA: Fate = SURVIVES
    .named("`conclave mfa reset`", "[reset it](../guides/approvals.md#add-a-second-factor)");
pub(super) const REVOKE: Fate = SURVIVES.named(
    "`conclave certificate revoke`",
    "[revoke it](../guides/certificates.md#revoke-a-certificate)",
);
pub(super) const DISTRIBUTE_ID: Fate = SURVIVES
    .named("export CONCLAVE_DOMAIN_ID=", "[replace it](../guides/rekeying.md#finish-the-switch)");
