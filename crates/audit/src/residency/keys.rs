//! Tracks keys with their aliases and tags, and the residency rules that pin each key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_planted_bugs::Bug;
use conclave_proto::audit::Entry;

use super::fields::{Moment, items, number};
use super::gap::Gap;
use super::links::Replication;
use crate::accounts::alias_account;
use crate::action::AuditAction;
use crate::aliases::AliasHistory;
use crate::parameters::{CREATED, VERSIONS_RESTORED, parameter};

/// The key that a caller has named is not in the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum UnknownKey {
    #[error("no key has the alias {0} at the end of this log; name the key by its id")]
    Alias(String),
    #[error("this log has no key {0}; check the id, or use a newer export")]
    Id(String),
    #[error("{0} belongs to another domain or account than this log")]
    OtherDomain(String),
}

/// The part of a rule that a verdict needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Border {
    pub(super) rule: String,
    pub(super) regions: BTreeSet<String>,
}

/// The period in which a rule has pinned a key.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) border: Arc<Border>,
    pub(super) since: Moment,
    pub(super) until: Option<Moment>,
    /// Whether the key was the primary during the pin. A pin at a replica binds no other copy.
    pub(super) binds_copies: bool,
}

#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    /// `None` if the creation is among the missing entries. For a replica, the first message about
    /// the key, even a refused message: the material was in the message.
    pub(super) created: Option<Moment>,
    pub(super) destroyed: Option<Moment>,
    /// The first entry in which the key has got material from a repository.
    pub(super) restored: Option<Moment>,
    pub(super) pins: Vec<Pin>,
    pub(super) replication: Replication,
    tags: BTreeMap<String, String>,
}

#[derive(Debug)]
struct Rule {
    border: Arc<Border>,
    keys: BTreeSet<String>,
    /// The name in lower case, and the value.
    tag: Option<(String, String)>,
    except: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Keys {
    pub(super) by_id: BTreeMap<String, KeyHistory>,
    pub(super) aliases: AliasHistory,
    /// The end of the source of the last recovery.
    pub(super) recovered_from: Option<Moment>,
    rules: Vec<Rule>,
    /// The ARN of a key of the first account, without `:key/ID`.
    arn_prefix: Option<String>,
    /// The ids of the further accounts, by the same part of their ARNs.
    further_accounts: BTreeMap<String, String>,
    /// The approved regions of each link.
    links: BTreeMap<String, BTreeSet<String>>,
}

/// The id of the first key among the resources of `entry`.
pub(super) fn key_id(entry: &Entry) -> Option<&str> {
    key_arn(entry).map(|(_, id)| id)
}

fn key_arn(entry: &Entry) -> Option<(&str, &str)> {
    entry.resources.iter().find_map(|resource| resource.split_once(":key/"))
}

/// The methods for entries return `None` if an entry lacks a field.
impl Keys {
    pub(super) fn create(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        let (prefix, id) = key_arn(entry)?;
        if alias_account(entry).is_none() && !self.further_accounts.contains_key(prefix) {
            self.arn_prefix.get_or_insert_with(|| prefix.to_owned());
        }
        self.by_id.entry(id.to_owned()).or_default().created.get_or_insert(at);
        self.change_alias(entry)?;
        self.change_tags(entry, at)
    }

    /// Takes a `RestoreKey`. Its material can be from any other history. A new key may also have begun
    /// in the entries that the last recovery has lost, so the nodes of the old group count too.
    pub(super) fn restore(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        let is_created = parameter(entry, CREATED).is_some();
        if !is_created && number(entry, VERSIONS_RESTORED).unwrap_or(0) == 0 {
            return Some(());
        }
        let key = self.by_id.entry(key_id(entry)?.to_owned()).or_default();
        if !Bug::ImportLeavesNoGap.is_active() {
            key.restored.get_or_insert(at);
        }
        if !is_created {
            return Some(());
        }
        key.created = key.created.or(self.recovered_from);
        key.destroyed = None;
        self.create(entry, at)
    }

    /// Why the log cannot tell where the key `id` has been, apart from the gaps of the whole log.
    pub(super) fn find_gap(&self, id: &str) -> Option<Gap> {
        Some(Gap::restored_material(id, self.by_id.get(id)?.restored?.index))
    }

    /// Takes an entry that can give an alias to a key, or take it away.
    pub(super) fn change_alias(&mut self, entry: &Entry) -> Option<()> {
        if let Some((account, (prefix, _))) = alias_account(entry).zip(key_arn(entry)) {
            self.further_accounts.insert(prefix.to_owned(), account.to_owned());
        }
        self.aliases.add(entry)
    }

    /// Takes a `CreateKey`, a `TagResource` or an `UntagResource`.
    pub(super) fn change_tags(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        let id = key_id(entry)?;
        let key = self.by_id.entry(id.to_owned()).or_default();
        for pair in &entry.parameters {
            let Some(name) = pair.name.strip_prefix("Tag.") else { continue };
            match AuditAction::of(entry) {
                Some(AuditAction::UntagResource) => key.tags.remove(name),
                _ => key.tags.insert(name.to_owned(), pair.value.clone()),
            };
        }
        key.update_pins(id, &self.rules, at);
        Some(())
    }

    pub(super) fn destroy(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        let id = key_id(entry)?;
        self.by_id.entry(id.to_owned()).or_default().destroyed = Some(at);
        self.aliases.add(entry)
    }

    pub(super) fn add_link(&mut self, entry: &Entry) -> Option<()> {
        self.links.insert(parameter(entry, "Link")?.to_owned(), items(entry, "Regions"));
        Some(())
    }

    pub(super) fn remove_link(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        let name = parameter(entry, "Link")?;
        self.by_id.values_mut().for_each(|key| key.replication.remove_link(name, at));
        Some(())
    }

    /// Takes a message of another domain, whatever the outcome. `is_whole_log`: no earlier entry is
    /// missing, so an unknown key is new to this domain.
    pub(super) fn receive(&mut self, entry: &Entry, at: Moment, is_whole_log: bool) -> Option<()> {
        let ((prefix, id), sender) = (key_arn(entry)?, parameter(entry, "Link")?);
        if parameter(entry, "Destroyed").is_some() && !self.by_id.contains_key(id) {
            return Some(());
        }
        self.arn_prefix.get_or_insert_with(|| prefix.to_owned());
        let key = self.by_id.entry(id.to_owned()).or_insert_with(|| KeyHistory {
            created: is_whole_log.then_some(at),
            replication: Replication { is_replica: true, is_received: true, ..Default::default() },
            ..Default::default()
        });
        key.replication.add_contact(sender, self.links.get(sender), entry, at);
        Some(())
    }

    /// Takes a successful entry about the copies of a key. `contact` is the other domain, if any.
    pub(super) fn synchronize(
        &mut self,
        contact: Option<&str>,
        entry: &Entry,
        at: Moment,
    ) -> Option<()> {
        let (prefix, id) = key_arn(entry)?;
        if parameter(entry, "Destroyed").is_some() && !self.by_id.contains_key(id) {
            return Some(());
        }
        let key = self.by_id.entry(id.to_owned()).or_default();
        if let Some(domain) = contact {
            key.replication.add_contact(domain, self.links.get(domain), entry, at);
        }
        let own = prefix.split(':').nth(3).unwrap_or_default();
        key.replication.set_state(own, |domain| self.links.get(domain), entry, at);
        if parameter(entry, "Created").is_some() {
            key.destroyed = None;
            key.tags.clear();
        }
        // Only the creation of a replica has the tags of this copy.
        if AuditAction::of(entry) != Some(AuditAction::ReplicateKey) {
            return self.change_tags(entry, at);
        }
        key.update_pins(id, &self.rules, at);
        Some(())
    }

    /// The name of this domain, from the ARNs.
    pub(super) fn domain_name(&self) -> &str {
        let prefix = self.arn_prefix.as_ref().or(self.further_accounts.keys().next());
        prefix.and_then(|it| it.split(':').nth(3)).unwrap_or_default()
    }

    /// Takes a `PutResidencyRules`, which lists all rules after the change.
    pub(super) fn put_rules(&mut self, entry: &Entry, at: Moment) -> Option<()> {
        parameter(entry, "Rules")?;
        let rules = items(entry, "Rules").into_iter().map(|name| Rule::read(entry, name));
        self.rules = rules.collect::<Option<_>>()?;
        for id in self.rules.iter().flat_map(|rule| &rule.keys) {
            self.by_id.entry(id.clone()).or_default();
        }
        for (id, key) in &mut self.by_id {
            key.update_pins(id, &self.rules, at);
        }
        Some(())
    }

    /// The id of the key `name`: an id, an alias with `alias/`, or the ARN of either. A bare alias
    /// belongs to the first account.
    pub(super) fn resolve(&self, name: &str) -> Result<String, UnknownKey> {
        let mut resource = name;
        let mut account = None;
        if let Some((prefix, rest)) = name.rsplit_once(':') {
            account = self.further_accounts.get(prefix).map(String::as_str);
            if account.is_none() && self.arn_prefix.as_ref().is_some_and(|own| own != prefix) {
                return Err(UnknownKey::OtherDomain(name.to_owned()));
            }
            resource = rest.strip_prefix("key/").unwrap_or(rest);
        }
        if !resource.starts_with("alias/") {
            return Ok(resource.to_ascii_lowercase());
        }
        let key_id = self.aliases.key_of(account, resource).map(str::to_owned);
        key_id.ok_or_else(|| UnknownKey::Alias(resource.to_owned()))
    }
}

impl KeyHistory {
    fn update_pins(&mut self, id: &str, rules: &[Rule], at: Moment) {
        let Replication { rule_names, is_replica, .. } = &self.replication;
        let binds =
            |rule: &&Rule| rule_names.contains(&rule.border.rule) || rule.pins(id, &self.tags);
        let pinning = rules.iter().filter(binds);
        let mut borders: Vec<&Arc<Border>> = pinning.map(|rule| &rule.border).collect();
        for pin in self.pins.iter_mut().filter(|pin| pin.until.is_none()) {
            match borders.iter().position(|border| **border == pin.border) {
                Some(position) => {
                    borders.remove(position);
                    pin.binds_copies |= !is_replica;
                }
                None => pin.until = Some(at),
            }
        }
        for border in borders {
            let (border, binds_copies) = (Arc::clone(border), !is_replica);
            self.pins.push(Pin { border, since: at, until: None, binds_copies });
        }
    }
}

impl Rule {
    fn read(entry: &Entry, name: String) -> Option<Self> {
        let field = |field: &str| format!("Rule.{name}.{field}");
        let tag = match (parameter(entry, &field("TagKey")), parameter(entry, &field("TagValue"))) {
            (Some(name), Some(value)) => Some((name.to_lowercase(), value.to_owned())),
            (None, None) => None,
            _ => return None,
        };
        let (keys, except) = (items(entry, &field("Keys")), items(entry, &field("Except")));
        let regions = Some(items(entry, &field("Regions"))).filter(|it| !it.is_empty())?;
        Some(Self { border: Arc::new(Border { rule: name, regions }), keys, tag, except })
    }

    fn pins(&self, id: &str, tags: &BTreeMap<String, String>) -> bool {
        let has_tag = self.tag.as_ref().is_some_and(|(name, value)| {
            tags.iter().any(|tag| tag.1 == value && tag.0.to_lowercase() == *name)
        });
        self.keys.contains(id) || (has_tag && !self.except.contains(id))
    }
}
