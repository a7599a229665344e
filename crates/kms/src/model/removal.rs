//! Which actions give a kind of right, and which take it away.
//!
//! A *removal* ends all earlier approvals of requests that give the same kind of right to the same
//! resource. Otherwise the requester could keep an approval in reserve, and undo the removal alone.

use conclave_proto::record;

use super::action::Action;

/// A kind of right on one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    /// The subjects that may take a role.
    Trusts,
    /// The policies of a role.
    Policies,
    /// The permanent and the temporary roles of a principal.
    Roles,
    Mark,
    /// That a principal is not suspended.
    Activity,
    /// The certificates of a principal or a node, and a principal's access keys and second factor.
    Credentials,
    /// Of a key or a principal. Policies can test them.
    Tags,
    /// Of a key. Policies can test them too.
    Aliases,
    Grants,
    /// That a key is enabled, and has its material.
    Use,
    /// That the further accounts are served. The domain has a single count for them all.
    Accounts,
    /// The services that have a managed key, also with a single count.
    Services,
    /// That the key stores are connected, and their PINs and secrets. Each account has a single count.
    KeyStores,
}

impl Right {
    /// A change of a key policy or of the access settings needs no row, because an approval names
    /// their versions. Links, issuers and residency rules need the share holders' signatures.
    pub(crate) fn given_by(action: Action) -> &'static [Self] {
        use Action as A;
        match action {
            A::AddTrust => &[Self::Trusts],
            A::UpdateRole => &[Self::Policies],
            A::RequestTrustPlan => &[Self::Trusts, Self::Policies],
            A::SetPrincipalRoles | A::RequestRole => &[Self::Roles],
            A::SetPrincipalMark => &[Self::Mark],
            A::ResumePrincipal => &[Self::Activity],
            A::CreateEnrolmentToken | A::IssueCertificate | A::CreateAccessKey | A::EnrollMfa => {
                &[Self::Credentials]
            }
            // A Deny can test a tag or an alias, so its loss can give a right too.
            A::SetPrincipalTags | A::TagResource | A::UntagResource => &[Self::Tags],
            A::CreateAlias | A::UpdateAlias | A::DeleteAlias => &[Self::Aliases],
            A::CreateGrant => &[Self::Grants],
            A::EnableKey | A::CancelKeyDeletion | A::ImportKeyMaterial => &[Self::Use],
            A::ResumeAccount => &[Self::Accounts],
            A::RegisterService => &[Self::Services],
            A::ConnectCustomKeyStore | A::UpdateCustomKeyStore => &[Self::KeyStores],
            _ => &[],
        }
    }

    /// An action that overwrites a right counts as its removal. The name of a deleted principal, role or
    /// account stays taken, so no approval can bring it back.
    pub(crate) fn taken_by(action: Action) -> Option<Self> {
        use Action as A;
        Some(match action {
            A::RemoveTrust => Self::Trusts,
            A::UpdateRole => Self::Policies,
            A::SetPrincipalRoles | A::EndRole => Self::Roles,
            A::SetPrincipalMark => Self::Mark,
            A::SuspendPrincipal => Self::Activity,
            A::RevokeCertificate | A::DeleteAccessKey | A::ResetMfa => Self::Credentials,
            A::SetPrincipalTags | A::TagResource | A::UntagResource => Self::Tags,
            // An approval to delete an alias names its key, and so fits no alias that comes later.
            A::UpdateAlias | A::DeleteAlias => Self::Aliases,
            A::RevokeGrant => Self::Grants,
            A::DisableKey | A::ScheduleKeyDeletion | A::DeleteImportedKeyMaterial => Self::Use,
            A::SuspendAccount => Self::Accounts,
            A::RemoveService => Self::Services,
            A::DisconnectCustomKeyStore | A::UpdateCustomKeyStore => Self::KeyStores,
            _ => return None,
        })
    }

    /// The name from which the id of the count derives, for a resource of a request. `None` if the
    /// resource cannot have this right. Records keep these ids, so never change a name.
    pub(crate) fn name_on(self, resource: &str) -> Option<String> {
        let kind = match self {
            Self::Accounts => return Some("accounts".to_owned()),
            Self::Services => return Some("services".to_owned()),
            Self::KeyStores => return Some("key stores".to_owned()),
            Self::Trusts => "trusts",
            Self::Policies => "policies",
            Self::Roles => "roles",
            Self::Mark => "mark",
            Self::Activity => "activity",
            Self::Credentials => "credentials",
            Self::Tags => "tags",
            Self::Aliases => "aliases",
            Self::Grants => "grants",
            Self::Use => "use",
        };
        // A node has no ARN.
        if self == Self::Credentials && resource.starts_with("node/") {
            return Some(format!("{kind} {resource}"));
        }
        let [_, _, _, _, account, name] = resource.splitn(6, ':').collect::<Vec<_>>()[..] else {
            return None;
        };
        // Only the name of a role needs its account to be unique in the domain.
        match name.split_once('/')?.0 {
            "key" | "user" => Some(format!("{kind} {name}")),
            "role" => Some(format!("{kind} {account} {name}")),
            _ => None,
        }
    }
}

/// The record after a further removal by `principal`.
pub(crate) fn add_removal(
    old: &record::Removals,
    principal: &str,
    now_ms: u64,
) -> record::Removals {
    record::Removals {
        last_ms: old.last_ms.max(now_ms),
        count: old.count + 1,
        last_remover: principal.to_owned(),
        count_before_remover: count_of_others(old, principal),
    }
}

/// A number that grows with each removal, except with those of `principal`.
pub(crate) fn count_of_others(removals: &record::Removals, principal: &str) -> u64 {
    match removals.last_remover == principal {
        true => removals.count_before_remover,
        false => removals.count,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_that_sounds_like_a_removal_has_a_right_or_a_reason() {
        use Action as A;
        let verbs =
            "Delete Remove Revoke Retire Disable Disconnect End Untag Suspend Reset Unfollow";
        let is_removal = |action: &Action| verbs.split(' ').any(|it| action.name().starts_with(it));
        let unlisted = Action::ALL.iter().copied().filter(is_removal).filter(|action| {
            let is_exempt = match action {
                // The name stays taken.
                A::DeletePrincipal | A::DeleteRole | A::RemoveAccount => true,
                // Only the share holders can undo these.
                A::RemoveNode | A::RemoveIssuer | A::UnfollowIssuer | A::RetireIssuingCa => true,
                A::SuspendLink | A::RemoveLink => true,
                // No request gives these again.
                A::EndIssuerSessions | A::DeleteApproval | A::DeleteCustomKeyStore => true,
                // A rotation is no right, and a retirement counts only if it is not the grantee's.
                A::DisableKeyRotation | A::RetireGrant => true,
                // The scheduler's actions have no role.
                _ => action.roles().is_empty(),
            };
            !is_exempt && Right::taken_by(*action).is_none()
        });
        assert_eq!(Vec::from_iter(unlisted), []);
    }

    #[test]
    fn only_the_removals_of_others_change_their_count() {
        for removers in 0..3_u32.pow(6) {
            let mut removals = record::Removals::default();
            for place in 0..6 {
                let remover = ["ada", "ben", "cy"][(removers / 3_u32.pow(place) % 3) as usize];
                let before = count_of_others(&removals, "ada");
                removals = add_removal(&removals, remover, 0);
                let after = count_of_others(&removals, "ada");
                assert!(if remover == "ada" { after == before } else { after > before });
            }
        }
    }

    #[test]
    fn the_names_of_the_counts_are_fixed() {
        for (right, resource, name) in [
            (Right::Use, "arn:aws:kms:eu:1:key/k", Some("use key/k")),
            (Right::Roles, "arn:aws:iam::1:user/ada", Some("roles user/ada")),
            (Right::Trusts, "arn:aws:iam::1:role/web", Some("trusts 1 role/web")),
            (Right::Aliases, "arn:aws:kms:eu:1:alias/key/k", None),
            (Right::Credentials, "*", None),
            (Right::Credentials, "node/n1", Some("credentials node/n1")),
            (Right::Accounts, "*", Some("accounts")),
            (Right::KeyStores, "*", Some("key stores")),
        ] {
            assert_eq!(right.name_on(resource).as_deref(), name);
        }
    }
}
