//! The names that people know from other programs, and the names that are safe to suggest.

/// Verbs with the same effect. An unknown verb leads to the first one that its group has.
pub(super) const SAME_VERBS: [&[&str]; 5] = [
    &[
        "show", "describe", "get", "inspect", "settings", "status", "list", "info", "view", "read",
        "cat",
    ],
    &["create", "add", "register", "new", "generate", "make"],
    &["delete", "remove", "rm", "del", "destroy", "unregister"],
    &["set", "update", "put", "edit", "change", "modify"],
    &["enroll", "enrol"],
];

const REKEY: &str = "`conclave operator deal` replaces the operator shares, and `conclave operator rotate-root` the root key";
const DRAIN: &str = "no command does only that; `conclave node drain` hands over the leadership and takes the node out of service, until `conclave node undrain`";

/// Rows of a group, the unknown commands in it, and the advice. These rows precede [`SAME_VERBS`].
pub(super) const OTHER_COMMANDS: &[(&str, &str, &str)] = &[
    ("", "unseal", "use `conclave operator unseal`"),
    ("", "seal", "use `conclave operator seal`"),
    ("", "init initialize bootstrap", "use `conclave operator init`"),
    (
        "",
        "restore",
        "`conclave backup restore` restores a backup, and `conclave drill restore` only rehearses that",
    ),
    ("", "snapshot", "see `conclave backup`"),
    ("", "rekey", REKEY),
    (
        "",
        "rotate",
        "`conclave key rotate` rotates a key; for the cluster's own keys, see `conclave operator`",
    ),
    ("", "sign", "use `conclave key sign`"),
    (
        "",
        "verify",
        "use `conclave key verify`, `conclave audit verify` or `conclave backup verify`",
    ),
    ("", "import", "use `conclave key import`"),
    ("", "rewrap", "use `conclave re-encrypt`"),
    ("", "generate-data-key", "use `conclave data-key`"),
    ("", "kms transit", "see `conclave key` and `conclave encrypt`"),
    ("", "user users", "see `conclave principal`"),
    ("", "cert certs", "see `conclave certificate`"),
    ("", "member members peers", "see `conclave node`"),
    ("", "join", "use `conclave node add`"),
    ("", "health info", "use `conclave status` or `conclave doctor`"),
    ("", "log logs", "`conclave audit list` shows the audit log"),
    (
        "",
        "start run serve",
        "`conclave server` runs a node, and `conclave dev` a throw-away cluster",
    ),
    ("", "ui", "use `conclave console`"),
    ("", "version", "pass --version"),
    (
        "",
        "list ls create add delete remove rm list-keys",
        "the noun comes first, as in `conclave key list`",
    ),
    ("", "show describe get describe-key", "the noun comes first, as in `conclave key describe`"),
    ("", "create-key", "use `conclave key create`"),
    ("", "diff plan", "use `conclave apply` with --plan"),
    ("", "logout", "a session has no logout; delete its file"),
    (
        "key",
        "delete remove rm del destroy",
        "`conclave key disable` stops all use of a key and can be undone; `conclave key schedule-deletion` destroys the key after a waiting period",
    ),
    ("key", "restore undelete recover", "use `conclave key cancel-deletion`"),
    ("key", "encrypt", "use `conclave encrypt`"),
    ("key", "decrypt", "use `conclave decrypt`"),
    (
        "key",
        "export",
        "key material never leaves the cluster; `conclave key public-key` prints a public key",
    ),
    ("key", "versions", "use `conclave key rotation list`"),
    ("key", "rename", "an alias names a key; see `conclave alias`"),
    ("key policy", "check validate", "use `conclave policy check`"),
    ("grant", "delete remove rm", "use `conclave grant revoke` or `conclave grant retire`"),
    (
        "principal",
        "set update edit",
        "use `conclave principal set-roles` or `conclave principal set-tags`",
    ),
    ("role", "set update edit", "use `conclave role attach-policy`"),
    ("policy", "show describe get list", "use `conclave key policy get` or `conclave role show`"),
    (
        "policy",
        "create put set write",
        "use `conclave key policy put` or `conclave role attach-policy`",
    ),
    ("policy", "validate lint", "use `conclave policy check`"),
    ("schedule", "create add", "use `conclave schedule set`"),
    ("approval", "deny cancel withdraw", "use `conclave approval reject`"),
    ("certificate", "delete remove rm", "use `conclave certificate revoke`"),
    (
        "certificate",
        "create issue",
        "use `conclave certificate token`, or `conclave pki issue` with the CA's key",
    ),
    (
        "certificate",
        "show describe get inspect",
        "use `conclave certificate list`, or `conclave pki inspect` for a file",
    ),
    ("cluster", "show describe get status health list", "use `conclave status`"),
    (
        "cluster",
        "init create",
        "`conclave cluster configure` writes the setup files, and `conclave operator init` initializes the running nodes",
    ),
    ("operator", "rekey rotate", REKEY),
    ("operator", "restore", "use `conclave backup restore`"),
    (
        "operator",
        "raft members",
        "`conclave status` lists the members, and `conclave backup create` saves a snapshot",
    ),
    ("operator", "step-down", DRAIN),
    ("operator", "seal-status", "use `conclave operator status`"),
    ("node", "unseal", "use `conclave operator unseal`"),
    ("node", "join", "use `conclave node add`"),
    ("node", "uncordon resume", "use `conclave node undrain`"),
    ("node", "cordon", DRAIN),
    ("node", "start stop restart", "use the service manager on that machine"),
    (
        "node",
        "restore recover",
        "`conclave node undrain` ends a drain; after the loss of a disk, see `conclave node replace`",
    ),
    ("backup", "save", "use `conclave backup create`"),
    ("backup", "check validate", "use `conclave backup verify`"),
    (
        "backup",
        "delete remove rm prune",
        "`conclave backup create` with --keep deletes old backups",
    ),
    ("audit", "show get search query", "use `conclave audit list`"),
    ("audit", "tail follow", "use `conclave audit export` with --follow"),
    ("drill", "stop cancel", "use `conclave drill abort`"),
    ("recover", "start", "begin with `conclave recover inspect`, which changes nothing"),
    ("recover", "restore", "use `conclave backup restore`"),
];

/// Rows of unknown flags, and the flags with the same effect. The first one that the command has
/// is suggested.
pub(super) const OTHER_FLAGS: &[(&str, &[&str])] = &[
    (
        "--input --input-file --infile --file --in -i -f",
        &["in", "file", "files", "policy", "config"],
    ),
    ("--output-file --outfile --out-file -o", &["out"]),
    ("--policy --policy-document --policy-file", &["policy", "in"]),
    ("-c --conf --config-file", &["config"]),
    ("-y --assume-yes --auto-approve --no-confirm", &["yes"]),
    ("-k --key-id --key-arn", &["key"]),
    ("--key-spec --type", &["spec"]),
    ("--key-usage", &["usage"]),
    ("--alias-name --name", &["alias"]),
    ("--encryption-context", &["context"]),
    ("--signing-algorithm --mac-algorithm", &["algorithm"]),
    ("--pending-window-in-days --rotation-period-in-days", &["days"]),
    ("--number-of-bytes --length", &["bytes"]),
    ("--user", &["principal"]),
    ("--endpoint-url --address --addr --server", &["endpoints"]),
    ("--cacert --ca --ca-bundle", &["ca-cert"]),
    ("--cert", &["client-cert"]),
];

/// The flags that ask for a run without changes.
pub(super) const DRY_RUN_FLAGS: &str =
    "--dry-run --dryrun --noop --what-if --preview --plan --check";
/// The flags that ask for another format of the output.
pub(super) const FORMAT_FLAGS: &str = "--json --format -o";

/// The commands that a similar spelling may suggest: they destroy nothing, and stop nothing. A new
/// command is never suggested until it is listed here.
pub(super) const HARMLESS_COMMANDS: &str = "add agent cancel-deletion check completions configure console create \
    data-key decrypt describe dev doctor enable encrypt enrol enroll events explain export gaps get \
    help history import inspect inventory issue journal list login lost-changes mac options prove public-key \
    random re-encrypt receipt register renew replay report request server settings show sign simulate \
    start-code status tag tags token tombstone undrain unseal unused unusual usage verify verify-mac \
    verify-receipt who-can";

/// The switches that a similar spelling may suggest. Most other switches override a safeguard.
pub(super) const HARMLESS_SWITCHES: &str = "check console csv der dry-run envelope external follow help \
    hold-clients ids-only if-due jwks jwt lines multi-region offline plan stored strict version watch";

/// The flags with a value that a similar spelling never suggests, because they accept or approve a
/// loss.
pub(super) const RISKY_FLAGS: &str =
    "add-region deal forget-target keep remove-link replace switched-off";
