//! *Annotations*: the parameters of an entry that do not describe the request.
//!
//! | name | value |
//! |---|---|
//! | `Result.NAME` | a result of the operation, such as the id of a new grant |
//! | `PolicyText.DIGEST` | the text of a policy that another parameter names by its SHA-256 |
//! | `UserAgent` | the client's header `User-Agent` |
//!
//! A policy's text lies in the entries that begin and end the policy's use. So the text is
//! encrypted, chained, exported, backed up and archived with the entries that name the policy.
//!
//! A node adds annotations after the decision, so no policy and no approval depends on them. An
//! annotation that exceeds the limits of the entry is left out, and never fails the request.

use conclave_crypto::sha256;
use conclave_proto::audit::{Entry, Pair};

use crate::entry::check_entry;
use crate::parameters::CALLER_REASON;

pub(crate) const RESULT_PREFIX: &str = "Result.";
pub(crate) const POLICY_TEXT_PREFIX: &str = "PolicyText.";
pub(crate) const USER_AGENT: &str = "UserAgent";

/// The AWS SDKs send up to about 400 bytes.
const USER_AGENT_BYTES_MAX: usize = 512;

/// The annotations of a successful operation.
#[derive(Debug, Default)]
pub struct Annotations {
    results: Vec<Pair>,
    new_policies: Vec<Pair>,
    replaced_policies: Vec<Pair>,
}

impl Annotations {
    /// Adds `Result.<name>`.
    pub fn add_result(&mut self, name: &str, value: String) {
        self.results.push(Pair { name: format!("{RESULT_PREFIX}{name}"), value });
    }

    /// Adds the text of a policy whose digest is a parameter of the request.
    pub fn add_policy(&mut self, text: &str) {
        self.new_policies.push(text_pair(text, &policy_digest(text)));
    }

    /// Adds the policy that a new key gets if the request has none, as `Result.PolicySha256`.
    /// `digest` is the [`policy_digest`] of `text`, which the caller keeps for all new keys.
    pub fn add_default_policy(&mut self, text: &str, digest: &str) {
        self.add_result("PolicySha256", digest.to_owned());
        self.new_policies.push(text_pair(text, digest));
    }

    /// Adds a policy that the operation replaces or deletes, as `Result.ReplacedPolicySha256`. The
    /// entry that has set the policy may be archived, or from a version without annotations.
    pub fn add_replaced_policy(&mut self, name_in_role: Option<&str>, text: &str) {
        let suffix = name_in_role.map(|name| format!(".{name}")).unwrap_or_default();
        let digest = policy_digest(text);
        self.replaced_policies.push(text_pair(text, &digest));
        self.add_result(&format!("ReplacedPolicySha256{suffix}"), digest);
    }

    /// Adds the annotations to a valid entry, as far as they fit. The replaced texts come last,
    /// because an earlier entry usually has them too.
    pub fn attach(self, entry: &mut Entry) {
        for pair in [self.results, self.new_policies, self.replaced_policies].into_iter().flatten()
        {
            insert_if_valid(entry, pair);
        }
    }
}

/// Adds the start of the client's `User-Agent` to a valid entry.
pub fn attach_user_agent(entry: &mut Entry, user_agent: &str) {
    let value = user_agent[..user_agent.floor_char_boundary(USER_AGENT_BYTES_MAX)].to_owned();
    if !value.is_empty() {
        insert_if_valid(entry, Pair { name: USER_AGENT.to_owned(), value });
    }
}

/// Adds the reason that the caller has given to a valid entry, if it fits. Unlike an annotation, it
/// appears in every shape of event.
pub fn attach_reason(entry: &mut Entry, reason: &str) {
    insert_if_valid(entry, Pair { name: CALLER_REASON.to_owned(), value: reason.to_owned() });
}

/// Whether a parameter is an annotation.
pub fn is_annotation(parameter: &Pair) -> bool {
    let name = &parameter.name;
    name.starts_with(RESULT_PREFIX) || name.starts_with(POLICY_TEXT_PREFIX) || name == USER_AGENT
}

/// Whether a parameter is a result of the operation.
pub fn is_result(parameter: &Pair) -> bool {
    parameter.name.starts_with(RESULT_PREFIX)
}

/// The SHA-256 of a policy's exact text, in lower-case hex.
pub fn policy_digest(text: &str) -> String {
    hex::encode(sha256(&[text.as_bytes()]))
}

/// The text of the policy with `digest`, if `entry` has the text.
pub fn find_policy_text<'a>(entry: &'a Entry, digest: &str) -> Option<&'a str> {
    let is_text = |pair: &&Pair| pair.name.strip_prefix(POLICY_TEXT_PREFIX) == Some(digest);
    entry.parameters.iter().find(is_text).map(|pair| pair.value.as_str())
}

fn text_pair(text: &str, digest: &str) -> Pair {
    Pair { name: [POLICY_TEXT_PREFIX, digest].concat(), value: text.to_owned() }
}

/// Keeps the parameters sorted, and each name once.
fn insert_if_valid(entry: &mut Entry, pair: Pair) {
    let Err(at) = entry.parameters.binary_search_by(|it| it.name.cmp(&pair.name)) else { return };
    entry.parameters.insert(at, pair);
    if check_entry(entry).is_err() {
        entry.parameters.remove(at);
    }
}
