//! Who can use a key, and why.
//!
//! A *route* is one sufficient reason: a statement of each layer, or a grant. A request is allowed
//! exactly if all conditions of one of its principal's routes hold. Whether any request can meet the
//! conditions is left to the reader, so the answer never leaves out a principal. `one_call` adds
//! the routes that principals can open for themselves, and `foreign` those of other accounts.

mod access_change;
mod clause;
mod foreign;
mod of_principal;
mod one_call;
mod question;

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::subject::{split_subject_name, subject_name};
use conclave_policy::Principal;
use conclave_proto::Feature;
use conclave_proto::v1::{KeyMetadata, PrincipalInfo};
use serde::Serialize;

use self::foreign::{foreign_routes, named_accounts};
pub use self::of_principal::{Access, ActionRight};
use self::one_call::find_one_call_away;
pub use self::one_call::{OwnCall, ReachableRight};
pub(crate) use self::question::is_trusted;
use self::question::{Candidate, Route, Scene};
use super::model::{Key, Kinds, Model};
use super::transit_notes::transit_notes;
use crate::inventory::has_imported_material;
use crate::table::Table;
use crate::text::utc;

/// The actions with which a principal lets others use a key.
const DELEGATIONS: [&str; 2] = ["CreateGrant", "PutKeyPolicy"];

/// Everybody who can use a key now or after one call of their own, or can let others use the key.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Rights {
    /// The ARN.
    pub key: String,
    /// The cryptographic actions that the key supports.
    pub uses: Vec<&'static str>,
    /// By principal.
    pub rights: Vec<Right>,
    /// The further routes that principals can open for themselves.
    pub after_one_call: Vec<ReachableRight>,
    /// The principals who can change the roles or tags of others, or add principals.
    pub administrators: Vec<String>,
    /// Whether the caller could read all inputs.
    pub complete: bool,
    /// The limits of the answer.
    pub notes: Vec<String>,
}

/// A route of a principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Right {
    /// A name, `account/ID` for another account, or `oidc/ISSUER/SUBJECT` for a trust, possibly with
    /// a final `*`.
    pub principal: String,
    /// As in policies, without `kms:`.
    pub actions: Vec<&'static str>,
    /// `always`, or `conditional` if the route has conditions.
    pub access: &'static str,
    /// The trust, and the statements or the grant, which are needed together.
    pub through: Vec<String>,
    /// Each begins with `if` or `unless`.
    pub conditions: Vec<String>,
    /// The end of the temporary role that the route needs.
    pub until_ms: Option<u64>,
}

/// Finds the routes of all principals and trusts.
pub fn who_can(model: &Model, key: &Key) -> Rights {
    let uses = uses_of(&key.metadata);
    let candidates = candidates(model);
    let accounts = named_accounts(model, key);
    let mut found: BTreeMap<_, Vec<&'static str>> = BTreeMap::new();
    for operation in uses.iter().copied().chain(DELEGATIONS) {
        let action = format!("kms:{operation}");
        for account in &accounts {
            for route in foreign_routes(model, key, *account, &action) {
                found
                    .entry((format!("account/{account}"), route, None))
                    .or_default()
                    .push(operation);
            }
        }
        let question = Scene::of_key(model, key).ask(&action);
        for Candidate { principal, entrance } in &candidates {
            let mut ends: Vec<u64> =
                principal.temporary_roles.iter().map(|it| it.until_ms).collect();
            ends.sort_unstable();
            let later: Vec<_> =
                ends.iter().map(|ms| (*ms, question.routes(principal, *ms))).collect();
            // A node lists only the temporary roles that are in force by the cluster's clock.
            for route in question.routes(principal, 0) {
                let end = later
                    .iter()
                    .find(|(_, left)| left.iter().all(|it| it.through != route.through));
                let group = (principal.name.clone(), entrance.and(&route), end.map(|(ms, _)| *ms));
                found.entry(group).or_default().push(operation);
            }
        }
    }
    let rights = found.into_iter().map(|((principal, route, until_ms), actions)| Right {
        principal,
        actions,
        access: if route.conditions.is_empty() { "always" } else { "conditional" },
        through: route.through,
        conditions: route.conditions,
        until_ms,
    });
    let reachable = find_one_call_away(model, key, &uses, &candidates);
    let administrators = Vec::from_iter(reachable.administrators);
    let mut notes = notes(model, key, &administrators);
    notes.extend(stored_keys_note(model, key, &candidates));
    Rights {
        key: key.metadata.arn.clone(),
        uses,
        rights: rights.collect(),
        after_one_call: reachable.rights,
        complete: model.known == Kinds::ALL && key.knows_grants && model.open_tokens.is_some(),
        notes,
        administrators,
    }
}

impl Rights {
    /// The routes for people.
    pub fn to_table(&self) -> Table {
        let rows = self.rights.iter().map(|right| {
            let mut when = right.conditions.clone();
            when.extend(right.until_ms.map(|ms| format!("until {} (temporary role)", utc(ms))));
            let when = if when.is_empty() { "always".to_owned() } else { when.join("; ") };
            [
                right.principal.clone(),
                self.describe(&right.actions),
                right.through.join(" + "),
                when,
            ]
        });
        let reachable = self.after_one_call.iter().map(|right| {
            [
                right.principals.join(", "),
                self.describe(&right.actions),
                right.through.join(" + "),
                [vec![describe_call(&right.call)], right.conditions.clone()].concat().join("; "),
            ]
        });
        let columns = ["PRINCIPAL", "ACTIONS", "THROUGH", "WHEN"];
        Table::new("Who can use the key", columns, rows.chain(reachable)).with_notes(&self.notes)
    }

    /// Names the missing uses, if that is shorter.
    fn describe(&self, actions: &[&str]) -> String {
        let missing: Vec<_> =
            self.uses.iter().copied().filter(|it| !actions.contains(it)).collect();
        if self.uses.len() <= 2 * missing.len() + 2 {
            return actions.join(", ");
        }
        let but = if missing.is_empty() { "" } else { " but " };
        let uses = format!("every use{but}{}", missing.join(" and "));
        let delegations = actions.iter().copied().filter(|it| DELEGATIONS.contains(it));
        delegations.chain([uses.as_str()]).collect::<Vec<_>>().join(", ")
    }
}

fn describe_call(call: &OwnCall) -> String {
    let name = format!("{} {}", call.action, call.object);
    let route = [vec![call.through.join(" + ")], call.conditions.clone()].concat();
    format!("after calling {} ({})", name.trim_end(), route.join("; "))
}

/// The principals, and a stand-in for each trust.
fn candidates(model: &Model) -> Vec<Candidate> {
    // Without the roles or the mode, any route would be a guess.
    if !model.known.roles || !model.known.settings {
        return Vec::new();
    }
    let stored = model.principals.values().filter(|it| split_subject_name(&it.name).is_none());
    let mut all: Vec<_> =
        stored.map(|it| Candidate { principal: it.clone(), entrance: Route::default() }).collect();
    for (role, trusts) in &model.trusts {
        for trust in trusts {
            let name = subject_name(&trust.issuer, &trust.subject);
            let claims = trust
                .claims
                .iter()
                .map(|(name, value)| format!("if the token has {name}={value:?}"));
            let entrance =
                Route { through: vec![format!("trust:{role}")], conditions: claims.collect() };
            let principal = PrincipalInfo { name, roles: vec![role.clone()], ..Default::default() };
            all.push(Candidate { principal, entrance });
        }
    }
    all
}

/// The cryptographic actions that `key` supports.
pub fn uses_of(key: &KeyMetadata) -> Vec<&'static str> {
    let groups: [(bool, &[&str]); 6] = [
        (
            !key.encryption_algorithms.is_empty(),
            &["Encrypt", "Decrypt", "ReEncryptFrom", "ReEncryptTo"],
        ),
        (
            key.key_spec == "SYMMETRIC_DEFAULT",
            &[
                "GenerateDataKey",
                "GenerateDataKeyWithoutPlaintext",
                "GenerateDataKeyPair",
                "GenerateDataKeyPairWithoutPlaintext",
            ],
        ),
        (!key.signing_algorithms.is_empty(), &["Sign", "Verify"]),
        (!key.mac_algorithms.is_empty(), &["GenerateMac", "VerifyMac"]),
        (!key.key_agreement_algorithms.is_empty(), &["DeriveSharedSecret"]),
        (!key.encapsulation_algorithms.is_empty(), &["Encapsulate", "Decapsulate"]),
    ];
    groups
        .into_iter()
        .filter(|(applies, _)| *applies)
        .flat_map(|(_, names)| names)
        .copied()
        .collect()
}

pub(super) fn has_public_key(key: &KeyMetadata) -> bool {
    key.key_spec != "SYMMETRIC_DEFAULT" && key.mac_algorithms.is_empty()
}

fn notes(model: &Model, key: &Key, administrators: &[String]) -> Vec<String> {
    let KeyMetadata { key_state, enabled, multi_region, .. } = &key.metadata;
    let state = format!("The key is {key_state}, so every use fails at present.");
    let administration = format!(
        "These principals can change roles or add principals, and so may let others use the key: {}.",
        administrators.join(", ")
    );
    let future = future_names(model, key);
    let future_note = format!(
        "Grants or the key policy name principals that do not exist. Whoever gets such a name gets its rights: {}.",
        future.join(", ")
    );
    let account = model.account.label().map(|label| {
        format!("The answer is for {label}. Another account appears as a whole, because its principals and roles were not read.")
    });
    let notes = [
        (account.is_some(), account.as_deref().unwrap_or_default()),
        (
            model.account.is_further(),
            "The first account's operators can change the mode, and can add an operator to this account, who needs a certificate from the CA.",
        ),
        (!future.is_empty(), future_note.as_str()),
        (
            model.known != Kinds::ALL,
            "INCOMPLETE: the answer needs conclave:ListPrincipals, conclave:ListRoles and conclave:GetAccessSettings.",
        ),
        (!key.knows_grants, "INCOMPLETE: the grants were not read, for lack of kms:ListGrants."),
        (
            model.open_tokens.is_none(),
            "INCOMPLETE: the enrolment tokens were not read, for lack of conclave:ListCertificates.",
        ),
        (!enabled && key_state != "Updating", &state),
        (
            *multi_region,
            "A copy of the key in another domain has its own policy and grants; ask there too.",
        ),
        (
            model.principals.values().any(|it| !it.temporary_roles.is_empty()),
            "While the role key-administrator from k operators lasts, the holder's roles alone decide PutKeyPolicy.",
        ),
        (
            has_imported_material(&key.metadata),
            "The material was imported, so a copy may exist outside Conclave.",
        ),
        (
            has_public_key(&key.metadata),
            "Whoever has the public key can do the public operations without Conclave.",
        ),
        (!administrators.is_empty(), &administration),
        (
            true,
            "Not listed: routes that need several calls, another principal's call, or k operator shares.",
        ),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
    notes.chain(transit_notes(model.feature_level, &key.metadata.aliases)).collect()
}

/// Reading a stored key takes two actions, and the routes show only Decrypt.
fn stored_keys_note(model: &Model, key: &Key, candidates: &[Candidate]) -> Option<String> {
    let can_be_parent = key.metadata.key_spec == "SYMMETRIC_DEFAULT" && !key.metadata.multi_region;
    if !can_be_parent || !Feature::StoredKeys.is_in(model.feature_level) {
        return None;
    }
    let questions = Scene::of_key(model, key).ask_all(&["GetStoredKey", "Decrypt"]);
    let principals = candidates.iter().map(|candidate| &candidate.principal);
    let readers: BTreeSet<_> = principals
        .filter(|principal| questions.iter().all(|it| !it.routes(principal, 0).is_empty()))
        .map(|principal| principal.name.as_str())
        .collect();
    (!readers.is_empty()).then(|| {
        format!(
            "These principals also have GetStoredKey, and so may read the key's stored keys: {}.",
            Vec::from_iter(readers).join(", ")
        )
    })
}

/// The principals that the key names, and that its account does not have.
fn future_names<'a>(model: &Model, key: &'a Key) -> Vec<&'a str> {
    let own = key.grants.iter().map(|it| &it.grantee_principal).filter(|arn| model.owns(arn));
    let grantees = own.filter_map(|arn| arn.split_once(":user/"));
    let mut names: Vec<_> = grantees.map(|(_, name)| name).collect();
    for principal in key.policy.principals() {
        if let Principal::User(user) = principal
            && user.account().as_str() == model.domain.account
        {
            names.push(user.name());
        }
    }
    names.retain(|name| model.known.principals && !model.principals.contains_key(*name));
    names.sort_unstable();
    names.dedup();
    names
}
