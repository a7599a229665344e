//! The numbers in `reference/limits.md` and `formats.md` equal the constants in the code.
//!
//! Most constants are private, so the tests read the source. A line of a table has the form
//! `TEXT => PATH CODE`. In `TEXT`, `#` stands for a number on the page. `PATH` is a file or a
//! folder under `crates`. `CODE` is the name of a constant, or source text with a `#` for each number.

use regex::{Regex, escape};

use super::reference::{page, source};

const LIMITS: &str = r#"
`operator init` | # => server/src INITIAL_MEMBERS_MAX
`node add` | # => server/src ADDED_MAX
in a cluster | # => seal/src MEMBERS_MAX
operator shares | # => seal/src OPERATOR_SHARES_MAX
`limits.keys`, by default # => server/src raw.keys, #,
further accounts | #, each => kms/src/model/account ACCOUNTS_MAX
each with # principals => kms/src/model/account ACCOUNT_PRINCIPALS_MAX
principals and # roles => kms/src/model/account ACCOUNT_ROLES_MAX
a managed key | # => kms/src SERVICES_MAX
key stores of an account | #, => kms/src/model/key_store KEY_STORES_MAX
whose name has up to # bytes => kms/src/model/key_store NAME_BYTES_MAX
whose PIN has up to # => kms/src/model/key_store PIN_BYTES_MAX
objects in use in a key store | #, => kms/src/model/key_store OBJECTS_MAX
a label of # bytes => kms/src/model/key_store LABEL_BYTES_MAX
stored keys of a key | #, => kms/src/model/stored_key STORED_KEYS_MAX
a stored key | # bytes => kms/src/params/payload.rs PLAINTEXT_BYTES_MAX
a name of # bytes => kms/src/params/stored_key.rs STORED_NAME_BYTES_MAX
pinned clients has up to # entries => agent/src/kmip/server/pins.rs DIRECTORY_ENTRIES_MAX
reads responses of up to # => agent/src/kmip/import/channel.rs RESPONSE_BYTES_MAX
and # of attributes => kms/src/model/stored_key ATTRIBUTES_BYTES_MAX
a key from Vault | # => kms/src/model/spec.rs VERSIONS_MAX
an old ciphertext of # => kms/src TRANSIT_CIPHERTEXT_BYTES_MAX
a change of workload identity | # => cli/src/commands/operator IDENTITY_CHANGE_BYTES_MAX
key set | #, => kms/src/model/identity KEY_SET_BYTES_MAX
# signature keys => kms/src/model/identity KEYS_MAX
at most # certificates in => kms/src/model/identity/key_source.rs CAS_MAX
certificates in #. => kms/src/model/identity/key_source.rs CA_BYTES_MAX
at least every #, => server/src/issuers/schedule.rs REFRESH_INTERVAL
retries # after => server/src/issuers/schedule.rs RETRY_AFTER
leaves # between => server/src/issuers/schedule.rs FETCH_GAP
waits up to #. => server/src/issuer_table.rs FETCH_WAIT_MAX
remembers # keys => kms/src/model/identity DEPARTED_KEYS_MAX
at most once in #. => server/src/node/cause_log.rs LINE_INTERVAL
an OIDC token | # => kms/src/model/identity TOKEN_BYTES_MAX
# names of issuers => kms/src/engine/reads ISSUERS_MAX
# trusts for a role => kms/src/model/identity TRUSTS_MAX
`conclave login` | # => client/src/settings/session_file.rs BYTES_MAX
of the transit API | # => agent/src/transit/token.rs FILE_BYTES_MAX
agent serves # keys => pkcs11-wire/src KEYS_MAX
a chain of # certificates => agent/src/pkcs11 CERTIFICATES_MAX
certificates and #, and => agent/src/pkcs11 CHAIN_BYTES_MAX
# simultaneous requests => agent/src/pkcs11 CONNECTIONS_MAX
library opens # sessions => pkcs11/src SESSIONS_MAX
holds # shared secrets => pkcs11/src DERIVED_KEYS_MAX
hashes # in one call => pkcs11/src/ffi PART_BYTES_MAX
waits # for a result => pkcs11/src PERFORM_TIMEOUT
A KMIP request has up to #, => agent/src/kmip/wire/request.rs REQUEST_BYTES_MAX
# levels of structures => agent/src/kmip/wire/ttlv.rs DEPTH_MAX
structures and # operations => agent/src/kmip/wire/request.rs BATCH_ITEMS_MAX
its response up to #. => agent/src/kmip/wire/response.rs RESPONSE_BYTES_MAX
KMIP's Encrypt takes #, => agent/src/kmip/operations/encryption.rs PLAINTEXT_BYTES_MAX
# connections of pinned => agent/src/kmip/server/connection.rs CONNECTIONS_MAX
# unfinished handshakes => agent/src/kmip/server/listener.rs HANDSHAKES_MAX
allows # for a handshake => agent/src/kmip/server/connection.rs TRANSFER_TIMEOUT
after # without a request => agent/src/kmip/server/connection.rs IDLE_TIMEOUT
an XKS call | # => kms/src/operations/xks.rs XKS_PLAINTEXT_BYTES_MAX
# of authenticated data => kms/src/operations/xks.rs XKS_AAD_BYTES_MAX
# in each field => kms/src/operations/xks.rs FACT_BYTES_MAX
to the console | # => console/src/console.rs SIGN_IN_BYTES_MAX
sign-in, then # => console/src/console.rs CALL_BYTES_MAX
a drill, in the console | # => console/src/api REPORT_BYTES_MAX
OpenID provider | # => console/src/sign_in response_bytes_max: #,
console keeps # => console/src/sign_in SESSIONS_MAX
# for each person => console/src/sign_in SESSIONS_PER_PRINCIPAL_MAX
and # open connections => console/src/web strangers_max: #,
residency rules | #, => kms/src/model/residency RULES_MAX
# listed keys => kms/src/model/residency LISTED_KEYS_MAX
listed keys and # together => kms/src/model/residency RULES_BYTES_MAX
one certificate | # => kms/src/model/certificate_family.rs MEMBERS_MAX
hosts in a node's certificate | # => pki/src/issue.rs HOSTS_MAX
signing request | # => pki/src/issuing/mod.rs REQUEST_BYTES_MAX
issuing CA | # => pki/src/issuing/mod.rs CHAIN_BYTES_MAX
description of a cluster | #, => setup/src DESCRIPTION_BYTES_MAX
# clients and => setup/src CLIENTS_MAX
# addresses of balancers => setup/src BALANCER_ADDRESSES_MAX
a setup file | # => setup/src SETUP_BYTES_MAX
recovery or `doctor --before` | # => server/src/config/mod.rs CONFIG_BYTES_MAX
recovery or `doctor --before` | # => input/src PEM_BYTES_MAX
a file with an HSM secret | # => cli/src/commands/hsm SECRET_FILE_BYTES_MAX
a PIN file | # => input/src PIN_FILE_BYTES_MAX
a seal's key file | # => server/src/config/seal/file.rs KEY_FILE_BYTES_MAX
recovery or `doctor --before` | # => remote-kms/src/files.rs FILE_BYTES_MAX
recovery or `doctor --before` | # => agent/src/aws/credentials.rs FILE_BYTES_MAX
a file of profiles | # => client/src/settings/profiles.rs FILE_BYTES_MAX
a policy file | #, => cli/src/files POLICY_FILE_BYTES_MAX
the policy has # => policy/src/limits.rs POLICY_BYTES_MAX
of a directory, together | # => cli/src/files TOML_BYTES_MAX
each key or role | # => cli/src/files POLICIES_BYTES_MAX
a second alias | # => cli/src/commands/access/budget.rs PLAN_MEMORY_BYTES_MAX
compressed or not | # => audit/src/archive/mod.rs FILE_BYTES_MAX
entries of a directory | #, in => input/src FOLDER_ENTRIES_MAX
in # levels => input/src FOLDER_DEPTH_MAX
a share file | # => cli/src/commands/operator/shares.rs SHARE_BYTES_MAX
a file of approvals | # => cli/src/commands/operator/approvals.rs APPROVAL_BYTES_MAX
recovery or `doctor --before` | # => cli/src/start_codes.rs FILE_BYTES_MAX
with its approvals | # => seal/src/join_token.rs FILE_LEN_MAX
an enrolment token | # => client/src/enrolment/mod.rs BYTES_MAX
# times the size of the rules => kms/src/model/residency CHANGE_TEXT_BYTES_MAX: usize = # * RULES_BYTES_MAX
# times the material => cli/src/commands/key/import.rs TEXT_BYTES_MAX: usize = # * MATERIAL_BYTES_MAX
the material, which has # => cli/src/commands/key/import.rs MATERIAL_BYTES_MAX
or for a MAC | # => client/src/limits.rs PLAINTEXT_BYTES_MAX
signature or MAC file | # => cli/src/commands/key/signing.rs SIGNATURE_BYTES_MAX
is an envelope message | # => cli/src/commands/crypto/decrypt.rs CIPHERTEXT_BYTES_MAX
a file of events | # => audit/src/export/mod.rs MAX_LINE
# such lines => audit/src/receipt.rs MAX_RECEIPT: usize = # * MAX_LINE
recovery or `doctor --before` | # => cli/src/commands/doctor.rs FILE_BYTES_MAX
recovery or `doctor --before` | # => client/src/settings/recovery_file.rs FILE_BYTES_MAX
a typed line | # => input/src TYPED_BYTES_MAX
an encoded request | # => client/src/limits.rs REQUEST_BYTES_MAX
an encoded request | # => aws/src/exchange.rs REQUEST_BYTES_MAX
`re-encrypt --lines` | # => kms/src/ciphertext LINE_BYTES_MAX
takes # items => api/src BATCH_ITEMS_MAX
takes # items => client/src BATCH_ITEMS_MAX
items, with # together => api/src BATCH_BYTES_MAX
items, with # together => client/src BATCH_BYTES_MAX
# for each item => aws/src/exchange.rs REQUEST_BYTES_MAX
runs # items at once => api/src RUNNING_ITEMS_MAX
not begun # after => api/src BEGIN_WITHIN
cut after # bytes => api/src/grpc MESSAGE_BYTES_MAX
in KiB | # | # => server/src new("KiB of batches", #, #)
runs at once | # | # => server/src new("places for batch items", #, #)
takes # entries => server/src/config/balancer.rs NETWORKS_MAX
wider than /#, => transport/src/proxy IPV4_PREFIX_MIN
or /# for IPv6 => transport/src/proxy IPV6_PREFIX_MIN
header has at most # bytes => transport/src/proxy HEADER_BYTES_MAX
must arrive within #. => transport/src/proxy HEADER_TIMEOUT
# connections may wait => transport/src/proxy WAITING_MAX
# concurrent TLS handshakes => transport/src HANDSHAKES_MAX
# from one address => transport/src HANDSHAKES_PER_SOURCE_MAX
reserves # descriptors => transport/src RESERVED
request body | # => transport/src HANDSHAKE_TIMEOUT
request body | # => transport/src HEAD_TIMEOUT
request body | # => transport/src BODY_TIMEOUT
# of silence => transport/src/connection_task.rs PING_INTERVAL
of silence | # => transport/src/connection_task.rs PING_INTERVAL
read a response | # => transport/src STALL_TIMEOUT
is idle, with HTTP/1.1 | # => transport/src IDLE_TIMEOUT
# at once, then => server/src UNSEALS_BURST
then # per second => server/src UNSEALS_PER_SECOND
Every #, a node writes => server/src SUMMARY_INTERVAL
API listener | # | # => server/src new("open requests", #, #)
quorum | # | # => server/src new("requests", #, #)
half of the processors | # => server/src new("costly requests", processors.div_ceil(2), #)
several decisions | # | # => server/src new("searches of keys", #, #)
all processors | # => server/src new("RSA operations", processors, #)
key generations | # | # => server/src new("RSA keys to generate", #, #)
exports | # | # => server/src new("open audit listings or exports", #, #)
from disk | # | # => server/src new("reads of the audit log", #, #)
running backups | # | # => server/src new("running backups", #, #)
deciding | # => transport/src CLIENT_SHARE
but # of the time => transport/src GROUP_SHARE
credentials share # | => transport/src STRANGERS_SHARE
unread responses | # => transport/src UNREAD_BYTES_MAX
connections | # of => transport/src/permits.rs self.connections # }
credentials share #. => transport/src/permits.rs self.connections.# }
"#;

const FORMATS: &str = r#"
After # labels => kms/src/operations/keys/erase_key.rs LABELS_MAX
segments of #, filled => replica/src/log/format SEGMENT_BYTES
sectors of # bytes => replica/src SECTOR
pages of # sectors => replica/src PAGE_SECTORS
| # entry | => replica/src ENTRY
| # truncate | => replica/src TRUNCATE
| # purge | => replica/src PURGE
| # vote | => replica/src VOTE
| # committed | => replica/src COMMITTED
| # prologue | => replica/src OPENING
| # MAC | => replica/src TAG
| # MAC | the same => replica/src BLAKE3_TAG
`raft.v1.Entry`, at most # => replica/src ENTRY_BYTES_MAX
# transactions and => store/src MAX_TXNS_PER_BATCH
# a batch => store/src MAX_BATCH_BYTES
# a blob => store/src MAX_BLOB_BYTES
# guards, => store/src MAX_GUARDS_PER_TXN
# writes and => store/src MAX_WRITES_PER_TXN
# record uses => store/src MAX_USES_PER_TXN
# bytes an idempotency record => store/src MAX_RESPONSE_BYTES
# outcomes => store/src MAX_OUTCOMES_PER_SESSION
# sessions => store/src MAX_SESSIONS
# idempotency keys => store/src MAX_IDEMPOTENCY_KEYS
# between a decision => store/src MAX_DECISION_SKEW_MS
last # removed names => seal/src FORMER_MAX
newest # verified backups => server/src BACKUPS_MAX
last # results => server/src RESULTS_PER_KIND_MAX
(C2SP): nonce [#] => crypto/src/symmetric/aead.rs NONCE_LEN
tag [#]; the nonce => crypto/src/symmetric/aead.rs TAG_LEN
up to # if imported => kms/src MAC_KEY_BYTES_MAX
k ≤ m ≤ # => seal/src OPERATOR_SHARES_MAX
text, at most # bytes => seal/src TEXT_LEN_MAX
WrappedShare`, at most # => seal/src WRAPPED_SHARE_LEN_MAX
within # of `signed_ms` => seal/src CLOCK_SKEW_MS
a MAC, valid for # => seal/src NONCE_VALID_MS
encoding only, at most # => audit/src MAX_ENTRY
the whole entry | # => audit/src MAX_ENTRY
of conditions | # => audit/src MAX_TEXT
of all checks | # => audit/src MAX_ITEMS
one condition key | # => audit/src MAX_ITEMS
frames would exceed # => store/src SEGMENT_BYTES
at most # a line => audit/src MAX_LINE
SnapshotItem` of at most # => replica/src ITEM_BYTES_MAX
in chunks of # => replica/src CHUNK_BYTES
encrypts at most # => kms/src PLAINTEXT_BYTES_MAX
and frames of # => envelope/src FRAME_LEN
expires after # => kms/src IMPORT_TOKEN_LIFETIME_MS
a retry's; ≤ # => api/src ATTEMPT_AGE_MAX
# for `Replication` => replica/src MESSAGE_BYTES_MAX
# for `Members` => server/src MEMBERS_REQUEST_BYTES_MAX
log segment header | # => replica/src/log FORMAT
`recovered` | # => server/src/data_dir FORMAT
wrapped share | # => seal/src/shares FORMAT
HSM's token | # => hsm/src FORMAT
or # with RSA => hsm/src RSA_FORMAT
encrypted record | # => seal/src ENCRYPTED_RECORD_FORMAT
import token | # => kms/src [0xC0, 0x4E, 0x49, 0x#]
snapshot header | # => store/src FORMAT
audit segment header | # => audit/src/segment.rs FORMAT
| export | # => audit/src/export FORMAT
| receipt | # => audit/src/receipt.rs FORMAT
backup manifest | # => backup/src FORMAT
journal object | # => backup/src JOURNAL_FORMAT
journal_object.proto), up to # => backup/src OBJECT_BYTES_MAX
grant token | # => kms/src/params FORMAT
share text | # => seal/src/operator/share.rs = "conclave-operator-share-#:";
| ciphertext | # => kms/src/ciphertext/mod.rs PLAIN_FORMAT: [u8; 4] = [0xC0, 0x4E, 0x56, 0x#]
| ciphertext under a key store | # => kms/src/ciphertext/mod.rs STORE_FORMAT: [u8; 4] = [0xC0, 0x4E, 0x56, 0x#]
"#;

#[test]
fn every_figure_in_the_limits_equals_its_constant() {
    let rest = compare_numbers("reference/limits.md", LIMITS);
    let no_limits =
        Regex::new(r"HTTP[/ ][\d.]+|IPv6|PKCS#11|UTF-\d+|base64|\[decision [^)]*").unwrap();
    let rest = no_limits.replace_all(&rest, "");
    assert!(!rest.contains(|c: char| c.is_ascii_digit()), "a figure is not in `LIMITS`: {rest}");
}

#[test]
fn the_sizes_and_versions_in_the_formats_equal_their_constants() {
    compare_numbers("formats.md", FORMATS);
}

/// Returns the page without the compared numbers.
fn compare_numbers(name: &str, table: &str) -> String {
    let one_line = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let page = one_line(page(name));
    let mut rest = page.clone();
    for line in table.trim().lines() {
        let (text, code) = line.split_once(" => ").unwrap();
        let (path, code) = code.split_once(' ').unwrap();
        let number = r"\b(\d+(?:[,/]\d+)*(?: %| (?:KiB|MiB|s|minutes|hours)\b)?)";
        let text = Regex::new(&escape(text).replace(r"\#", number)).unwrap();
        let code = match code.contains('#') {
            true => escape(code).replace(r"\#", r"((?:div_ceil)?[\d_/*()< ]+?)"),
            false => format!(r"const {code}: \w+ = ([^;]+);"),
        };
        let source = one_line(source(path));
        let code = Regex::new(&code).unwrap();
        let definitions: Vec<_> = code.captures_iter(&source).collect();
        assert_eq!(definitions.len(), 1, "the code needs exactly one match: {line}");
        let documented = text.captures(&page).unwrap_or_else(|| panic!("not in {name}: {line}"));
        assert_eq!(documented.len(), definitions[0].len(), "{line}");
        for (number, defined) in documented.iter().zip(definitions[0].iter()).skip(1) {
            let (number, defined) = (number.unwrap(), defined.unwrap().as_str());
            let difference = evaluate(number.as_str()) - evaluate(defined);
            assert!(
                difference.abs() < 1e-6,
                "{name} has {}, not {defined}: {line}",
                number.as_str()
            );
            rest.replace_range(number.range(), &"#".repeat(number.len()));
        }
    }
    rest
}

/// The value of a product such as `64 MiB`, `64 << 20` or `3/4`. Durations are in milliseconds.
fn evaluate(product: &str) -> f64 {
    let product = product.replace("Duration::from_secs", "s").replace("div_ceil(", "/");
    let product = product.replace("<< ", "<").replace("/ ", "/").replace('/', " /");
    let product = product.replace([',', '_'], "");
    let value = |factor: &str| match factor {
        "KiB" | "<10" => 1024.0,
        "MiB" | "<20" => 1024.0 * 1024.0,
        "s" => 1000.0,
        "minutes" => 60_000.0,
        "hours" => 3_600_000.0,
        "DAYMS" => 86_400_000.0,
        "%" => 0.01,
        _ => match factor.strip_prefix('/') {
            Some(divisor) => 1.0 / divisor.parse::<f64>().expect(&product),
            None => factor.parse().expect(&product),
        },
    };
    product.split([' ', '*', '(', ')']).filter(|factor| !factor.is_empty()).map(value).product()
}
