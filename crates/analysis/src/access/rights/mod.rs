//! Who can use a key, and why.
//!
//! A *route* is one sufficient reason: a statement of each layer, or a grant. A request is allowed
//! exactly if all conditions of one of its principal's routes hold. Whether any request can meet the
//! conditions is left to the reader, so the answer never leaves out a principal.

mod clause;
mod question;

use std::collections::BTreeMap;

use conclave_audit::subject::{split_subject_name, subject_name};
use conclave_proto::v1::{KeyMetadata, PrincipalInfo};
use serde::Serialize;

pub(crate) use self::question::is_trusted;
use self::question::{Question, Route};
use super::model::{Key, Kinds, Model};
use super::transit_notes::transit_notes;
use crate::table::Table;
use crate::text::utc;

/// The actions with which a principal lets others use a key.
const DELEGATIONS: [&str; 2] = ["CreateGrant", "PutKeyPolicy"];

/// Everybody who can use a key now, or can let others use the key.
#[derive(Debug, Serialize)]
pub struct Rights {
    /// The ARN.
    pub key: String,
    /// The cryptographic actions that the key supports.
    pub uses: Vec<&'static str>,
    /// By principal.
    pub rights: Vec<Right>,
    /// Whether the caller could read all inputs.
    pub complete: bool,
    /// The limits of the answer.
    pub notes: Vec<String>,
}

/// A route of a principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Right {
    /// A name, or `oidc/ISSUER/SUBJECT` for a trust, possibly with a final `*`.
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
    let mut found: BTreeMap<_, Vec<&'static str>> = BTreeMap::new();
    for operation in uses.iter().copied().chain(DELEGATIONS) {
        let question = Question::new(model, key, operation);
        for (principal, entrance) in &candidates {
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
                let group = (&principal.name, entrance.and(&route), end.map(|(ms, _)| *ms));
                found.entry(group).or_default().push(operation);
            }
        }
    }
    let rights = found.into_iter().map(|((principal, route, until_ms), actions)| Right {
        principal: principal.clone(),
        actions,
        access: if route.conditions.is_empty() { "always" } else { "conditional" },
        through: route.through,
        conditions: route.conditions,
        until_ms,
    });
    let complete = model.known == Kinds::ALL && key.knows_grants;
    Rights {
        key: key.metadata.arn.clone(),
        uses,
        rights: rights.collect(),
        complete,
        notes: notes(model, key),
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
        Table::new("Who can use the key", ["PRINCIPAL", "ACTIONS", "THROUGH", "WHEN"], rows)
            .with_notes(&self.notes)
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

/// The principals, and a stand-in for each trust, with the start of all their routes.
fn candidates(model: &Model) -> Vec<(PrincipalInfo, Route)> {
    // Without the roles or the mode, any route would be a guess.
    if !model.known.roles || !model.known.settings {
        return Vec::new();
    }
    let stored = model.principals.values().filter(|it| split_subject_name(&it.name).is_none());
    let mut all: Vec<_> = stored.map(|principal| (principal.clone(), Route::default())).collect();
    for (role, trusts) in &model.trusts {
        for trust in trusts {
            let name = subject_name(&trust.issuer, &trust.subject);
            let claims = trust
                .claims
                .iter()
                .map(|(name, value)| format!("if the token has {name}={value:?}"));
            let route =
                Route { through: vec![format!("trust:{role}")], conditions: claims.collect() };
            all.push((
                PrincipalInfo { name, roles: vec![role.clone()], ..Default::default() },
                route,
            ));
        }
    }
    all
}

fn uses_of(key: &KeyMetadata) -> Vec<&'static str> {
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

fn notes(model: &Model, key: &Key) -> Vec<String> {
    let KeyMetadata { key_state, enabled, multi_region, origin, .. } = &key.metadata;
    let state = format!("The key is {key_state}, so every use fails at present.");
    let notes = [
        (
            model.known != Kinds::ALL,
            "INCOMPLETE: the answer needs conclave:ListPrincipals, conclave:ListRoles and conclave:GetAccessSettings.",
        ),
        (!key.knows_grants, "INCOMPLETE: the grants were not read, for lack of kms:ListGrants."),
        (!enabled && key_state != "Updating", &state),
        (
            *multi_region,
            "A copy of the key in another domain has its own policy and grants; ask there too.",
        ),
        (
            model.principals.values().any(|it| !it.temporary_roles.is_empty()),
            "While a temporary role from k operators lasts, the holder's roles alone decide PutKeyPolicy.",
        ),
        (origin == "EXTERNAL", "The material was imported, so a copy may exist outside Conclave."),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
    notes.chain(transit_notes(model.feature_level, &key.metadata.aliases)).collect()
}
