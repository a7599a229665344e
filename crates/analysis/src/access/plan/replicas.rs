//! The steps of a plan that replicate keys.
//!
//! A replication cannot be recalled. So the replications are the last steps, when the tags and the
//! residency rules of the files are in force.

use conclave_kms::residency::{ResidencyRefusal, Rules};
use conclave_proto::LinkCondition;
use conclave_proto::v1;

use super::{
    Plan, description_text, invalid,
    residency::{key_id, tags},
    tags_text,
};
use crate::{
    access::{
        manifest::{InvalidPlan, KeyTable},
        step::Call,
    },
    copies::Copies,
    text::canonical,
};

impl Plan {
    /// A new replica starts with the description, the tags and the policy of the table, so that the
    /// replica is never more open than the primary.
    pub(super) fn put_replicas(
        &mut self,
        alias: &str,
        table: &KeyTable,
    ) -> Result<(), InvalidPlan> {
        let subject = &format!("key {alias}");
        let key = self.model.key(alias).expect("`put_key` has found or added the key");
        let key = key.metadata.clone();
        let copies = Copies::of(&key);
        let primary = copies.filter(|it| it.is_replica()).map(Copies::primary);
        if table.replica_of.is_some() {
            if primary.is_none() {
                self.warn_of_drift(format!(
                    "{subject}: the key is now the primary; to manage its rotation and its replicas, replace `replica_of` with `multi_region = true`"
                ));
            }
            return Ok(());
        }
        // The files stay valid if the primary moves to one of the listed domains.
        let own = self.model.domain.name.clone();
        let mut others = copies.map(Copies::replicas).unwrap_or_default();
        others.extend(primary);
        others.retain(|name| *name != own);
        for name in others.iter().filter(|name| !table.replicas.contains(**name)) {
            self.warn_of_drift(format!(
                "{subject}: the copy in {name} is in no file, and stays; add {name} to `replicas`, or delete the copy there"
            ));
        }
        let is_missing = |name: &&String| **name != own && !others.contains(&name.as_str());
        for name in table.replicas.iter().filter(is_missing) {
            if let Some(primary) = primary {
                self.warn_of_drift(format!(
                    "{subject}: {name} has no replica, and only the primary in {primary} can create one"
                ));
                continue;
            }
            if key.key_state == "Disabled" {
                return Err(invalid(subject, "a disabled key cannot be replicated".to_owned()));
            }
            let policy = table.policy_text.as_deref().unwrap_or_default().to_owned();
            let text = [
                format!("replica in {name}\n"),
                description_text(&table.description),
                tags_text(&table.tags),
                canonical(&policy),
            ];
            let request = v1::ReplicateKeyRequest {
                key_id: key.arn.clone(),
                replica_region: name.clone(),
                description: table.description.clone(),
                tags: key.tags.clone(),
                policy,
                ..Default::default()
            };
            self.push(subject, &key.arn, Call::ReplicateKey(request), "", &text.concat())?;
        }
        Ok(())
    }

    /// Whether a step sends a key to another domain.
    pub fn has_replications(&self) -> bool {
        self.steps.iter().any(|(_, step)| step.call.is_replication())
    }

    /// Adds an obstacle for each replication that the links or the planned `rules` forbid.
    pub fn check_replications(&mut self, links: &[v1::LinkStatus], rules: Option<&Rules>) {
        for (_, step) in &self.steps {
            let Call::ReplicateKey(request) = &step.call else { continue };
            let (subject, name) = (&step.subject, &request.replica_region);
            let Some(link) = links.iter().find(|link| link.name == *name) else {
                self.obstacles.push(format!(
                    "{subject}: this domain has no link named {name}; see `conclave link status`."
                ));
                continue;
            };
            if !link.is_in(LinkCondition::Active) {
                let reason = &link.reason;
                self.obstacles
                    .push(format!("{subject}: the link to {name} is not active: {reason}."));
                continue;
            }
            let Some(key) = self.model.keys.get(&step.resource) else { continue };
            let all = rules.into_iter().flat_map(Rules::iter);
            for rule in all.filter(|rule| rule.pins(key_id(key), &tags(key))) {
                let (rule, regions) = (rule.name().to_owned(), rule.to_record().regions);
                if let Some(outside) = link.regions.iter().find(|it| !regions.contains(it)) {
                    self.obstacles.push(format!(
                        "{subject}: residency rule {rule} pins the key, and lacks the region {outside} of {name}."
                    ));
                } else if !link.rules.contains(&rule) {
                    let refusal = ResidencyRefusal::RuleMissing { rule, domain: name.clone() };
                    self.obstacles.push(format!("{subject}: {refusal}."));
                }
            }
        }
    }
}
