//! The past policies of keys and roles, from the annotations of audit entries.

use std::collections::BTreeMap;

use conclave_audit::action::AuditAction;
use conclave_audit::annotation::{find_policy_text, policy_digest};
use conclave_audit::parameters::parameter;
use conclave_kms::{DomainInfo, access::default_key_policy};
use conclave_proto::audit::{Entry, Outcome};
use serde::Serialize;

use crate::table::Table;
use crate::text::{canonical, diff, utc};

/// The name of a key's only policy.
pub const KEY_POLICY_NAME: &str = "default";

/// A fold over the entries that change policies, in the order of the log.
#[derive(Debug, Default)]
pub struct PolicyHistory {
    /// By resource and name, without texts and diffs.
    versions: BTreeMap<(String, String), Vec<PolicyVersion>>,
    /// By digest. Any entry can supply the text for an entry without annotations.
    texts: BTreeMap<String, String>,
}

/// A policy from one change to the next.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs, reason = "the other names are those of audit entries")]
pub struct PolicyVersion {
    /// The ARN of a key, or `role/NAME`.
    pub resource: String,
    /// The name of the policy within the resource.
    pub name: String,
    /// `None` if the log lacks the entry that has set the policy.
    pub time_ms: Option<u64>,
    /// `None` for the present version.
    pub until_ms: Option<u64>,
    pub principal: String,
    pub action: String,
    pub request_id: String,
    /// `None` after the removal of the policy.
    pub sha256: Option<String>,
    /// `None` also if the log has only the digest.
    pub policy: Option<String>,
    /// `None` if one of the two texts is unknown.
    pub diff: Option<String>,
}

impl PolicyHistory {
    /// The actions that can change a key policy. The policy in ReplicateKey is for another domain.
    pub const KEY_ACTIONS: &[AuditAction] = &[
        AuditAction::CreateKey,
        AuditAction::PutKeyPolicy,
        AuditAction::DestroyKey,
        AuditAction::MigrateKey,
        AuditAction::MigrateKeyPolicy,
        AuditAction::SynchronizeMultiRegionKey,
        AuditAction::RestoreKey,
    ];
    /// The actions that can change the policies of a role.
    pub const ROLE_ACTIONS: &[AuditAction] =
        &[AuditAction::CreateRole, AuditAction::UpdateRole, AuditAction::DeleteRole];

    /// Takes any entry.
    pub fn add(&mut self, entry: &Entry) {
        let Some(action) = AuditAction::of(entry) else { return };
        let mark = match entry.outcome() {
            Outcome::Success if Self::KEY_ACTIONS.contains(&action) => ":key/",
            Outcome::Success if Self::ROLE_ACTIONS.contains(&action) => "role/",
            _ => return,
        };
        let Some(resource) = entry.resources.iter().find(|name| name.contains(mark)) else {
            return;
        };
        // A migration names the policy of the old domain, which never held here.
        if action != AuditAction::MigrateKeyPolicy {
            for (name, digest) in self.read_digests(entry, "Result.ReplacedPolicySha256") {
                self.confirm(resource, &name, digest);
            }
        }
        let mut set = self.read_digests(entry, "PolicySha256");
        set.extend(self.read_digests(entry, "Result.PolicySha256"));
        if set.is_empty() && matches!(action, AuditAction::CreateKey | AuditAction::MigrateKey) {
            let account = resource.split(':').nth(4).unwrap_or_default().to_owned();
            let text = default_key_policy(&DomainInfo { name: String::new(), account });
            set.insert(KEY_POLICY_NAME.to_owned(), self.keep_text(&text));
        }
        let removed: Vec<&str> = match action {
            AuditAction::DestroyKey | AuditAction::DeleteRole => {
                let later = self.versions.range((resource.clone(), String::new())..);
                let own = later.take_while(|((owner, _), _)| owner == resource);
                own.map(|((_, name), _)| name.as_str()).collect()
            }
            _ => parameter(entry, "Detach").unwrap_or_default().split_terminator(',').collect(),
        };
        let mut changes: BTreeMap<_, _> =
            removed.into_iter().map(|name| (name.to_owned(), None)).collect();
        changes.extend(set.into_iter().map(|(name, digest)| (name, Some(digest))));
        for (name, sha256) in changes {
            let versions = self.versions_of(resource, &name);
            if sha256.is_some() || versions.last().is_none_or(|last| last.sha256.is_some()) {
                versions.push(PolicyVersion {
                    time_ms: Some(entry.time_ms),
                    principal: entry.principal.clone(),
                    action: entry.action.clone(),
                    request_id: entry.request_id.clone(),
                    sha256,
                    ..PolicyVersion::default()
                });
            }
        }
    }

    /// Adds a policy that was read from the cluster before the log, after the last entry.
    pub fn add_present(&mut self, resource: &str, name: &str, text: &str) {
        let digest = self.keep_text(text);
        if !self.versions.contains_key(&(resource.to_owned(), name.to_owned())) {
            self.confirm(resource, name, digest);
        }
    }

    /// The versions that `selects` accepts, oldest first, each with the diff from its predecessor.
    pub fn versions(&self, selects: impl Fn(&PolicyVersion) -> bool) -> Vec<PolicyVersion> {
        let mut found = Vec::new();
        for ((resource, name), versions) in &self.versions {
            for (at, version) in versions.iter().enumerate() {
                let until_ms = versions[at + 1..].iter().find_map(|next| next.time_ms);
                let mut version = PolicyVersion {
                    resource: resource.clone(),
                    name: name.clone(),
                    until_ms,
                    ..version.clone()
                };
                if selects(&version) {
                    version.policy =
                        version.sha256.as_ref().and_then(|it| self.texts.get(it)).cloned();
                    version.diff = self.compare(versions[..at].last(), Some(&version));
                    found.push(version);
                }
            }
        }
        found.sort_by_key(|version| version.time_ms);
        found
    }

    /// The policies in force at a time that the log covers, each with the diff to the present.
    pub fn in_force_at(&self, time_ms: u64) -> Vec<PolicyVersion> {
        let mut found = self.versions(|it| {
            it.sha256.is_some()
                && it.time_ms.is_none_or(|from| from <= time_ms)
                && it.until_ms.is_none_or(|until| time_ms < until)
        });
        for version in &mut found {
            let policy = (version.resource.clone(), version.name.clone());
            version.diff = self.compare(Some(version), self.versions[&policy].last());
        }
        found
    }

    fn compare(&self, old: Option<&PolicyVersion>, new: Option<&PolicyVersion>) -> Option<String> {
        let text = |version: Option<&PolicyVersion>| match version.and_then(|it| it.sha256.as_ref())
        {
            Some(digest) => self.texts.get(digest).map(|text| canonical(text)),
            None => Some(String::new()),
        };
        let (old, new) = (text(old)?, text(new)?);
        Some(if old == new { String::new() } else { diff(&old, &new) })
    }

    /// Most keys keep their first policy, so a new list has room for only one.
    fn versions_of(&mut self, resource: &str, name: &str) -> &mut Vec<PolicyVersion> {
        let policy = (resource.to_owned(), name.to_owned());
        self.versions.entry(policy).or_insert_with(|| Vec::with_capacity(1))
    }

    /// Records that a policy is in force, even if no entry has set the policy.
    fn confirm(&mut self, resource: &str, name: &str, digest: String) {
        let versions = self.versions_of(resource, name);
        if versions.last().is_none_or(|last| last.sha256.as_ref() != Some(&digest)) {
            versions.push(PolicyVersion { sha256: Some(digest), ..PolicyVersion::default() });
        }
    }

    /// The digests in the parameters `PREFIX` and `PREFIX.NAME`, by name. Keeps their texts.
    fn read_digests(&mut self, entry: &Entry, prefix: &str) -> BTreeMap<String, String> {
        let mut digests = BTreeMap::new();
        for pair in &entry.parameters {
            let Some(rest) = pair.name.strip_prefix(prefix) else { continue };
            digests.insert(
                rest.strip_prefix('.').unwrap_or(KEY_POLICY_NAME).to_owned(),
                pair.value.clone(),
            );
            if let Some(text) = find_policy_text(entry, &pair.value) {
                self.keep_text(text);
            }
        }
        digests
    }

    fn keep_text(&mut self, text: &str) -> String {
        let digest = policy_digest(text);
        self.texts.entry(digest.clone()).or_insert_with(|| text.to_owned());
        digest
    }
}

impl PolicyVersion {
    /// The diff, or the reason for its absence.
    pub fn diff_text(&self) -> &str {
        match self.diff.as_deref() {
            None => "unknown: the log has only the digest of a text",
            Some("") => "no change",
            Some(diff) => diff.trim_end(),
        }
    }

    /// The start of the version, for people.
    pub fn start_text(&self) -> String {
        self.time_ms.map_or("before the log begins".to_owned(), utc)
    }

    /// All fields of the versions.
    pub fn to_table(versions: &[Self]) -> Table {
        let rows = versions.iter().cloned().map(|it| {
            let (from, diff) = (it.start_text(), it.diff_text().to_owned());
            let [until, sha256, policy] =
                [it.until_ms.map(utc), it.sha256, it.policy].map(Option::unwrap_or_default);
            [it.resource, it.name, from, until, it.principal, it.request_id, sha256, policy, diff]
        });
        Table::new(
            "Policies",
            [
                "RESOURCE",
                "NAME",
                "FROM",
                "UNTIL",
                "SET BY",
                "REQUEST ID",
                "SHA256",
                "POLICY",
                "DIFF",
            ],
            rows,
        )
    }
}
