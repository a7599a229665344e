//! One step of a plan: a call, and the difference that the call makes.

use std::collections::BTreeMap;

use conclave_client::{Client, ClientError};
use conclave_kms::{Refusal, Request};
use conclave_proto::v1;
use serde_json::Value;

use crate::output::escaped;

/// The number of unchanged lines that a diff shows around a changed line.
const CONTEXT_LINES: usize = 3;

pub(super) struct Step {
    pub(super) call: Call,
    /// The changed object, such as `role billing`.
    pub(super) subject: String,
    /// The resource for policies. A key that the plan creates has a made-up ARN.
    pub(super) resource: String,
    pub(super) diff: String,
}

macro_rules! calls {
    ($($name:ident $method:ident($request:ident $(, $key:ident)?);)*) => {
        /// The calls that `apply` makes.
        #[derive(Clone)]
        pub(super) enum Call {
            CreateKey(v1::CreateKeyRequest),
            $($name(v1::$request),)*
        }

        impl Call {
            /// Checks the request as a node does before reading any state.
            pub(super) fn validate(&self) -> Result<Request, Refusal> {
                match self.clone() {
                    Self::CreateKey(request) => request.try_into(),
                    $(Self::$name(request) => request.try_into(),)*
                }
            }

            /// Sends the request, for the key `key_arn` if the request names a key. Returns the ARN
            /// of a new key.
            pub(super) async fn send(self, client: &Client, key_arn: &str) -> Result<Option<String>, ClientError> {
                match self {
                    Self::CreateKey(request) => {
                        Ok(client.create_key(request).await?.value.key_metadata.map(|key| key.arn))
                    }
                    $(Self::$name(request) => {
                        $(let request = v1::$request { $key: key_arn.to_owned(), ..request };)?
                        client.$method(request).await.map(|_| None)
                    })*
                }
            }
        }
    };
}

calls! {
    CreateRole create_role(CreateRoleRequest);
    UpdateRole update_role(UpdateRoleRequest);
    DeleteRole delete_role(DeleteRoleRequest);
    CreatePrincipal create_principal(CreatePrincipalRequest);
    SetPrincipalRoles set_principal_roles(SetPrincipalRolesRequest);
    SetPrincipalTags set_principal_tags(SetPrincipalTagsRequest);
    DeletePrincipal delete_principal(DeletePrincipalRequest);
    PutAccessSettings put_access_settings(PutAccessSettingsRequest);
    UpdateKeyDescription update_key_description(UpdateKeyDescriptionRequest, key_id);
    TagResource tag_resource(TagResourceRequest, key_id);
    UntagResource untag_resource(UntagResourceRequest, key_id);
    EnableKeyRotation enable_key_rotation(EnableKeyRotationRequest, key_id);
    DisableKeyRotation disable_key_rotation(DisableKeyRotationRequest);
    PutKeyPolicy put_key_policy(PutKeyPolicyRequest, key_id);
    CreateAlias create_alias(CreateAliasRequest, target_key_id);
    UpdateAlias update_alias(UpdateAliasRequest, target_key_id);
    DeleteAlias delete_alias(DeleteAliasRequest);
    ReplicateKey replicate_key(ReplicateKeyRequest, key_id);
    PutResidencyRules put_residency_rules(PutResidencyRulesRequest);
}

impl Call {
    pub(super) fn is_replication(&self) -> bool {
        matches!(self, Self::ReplicateKey(_))
    }

    /// Replaces the made-up ids in residency rules. `new_arns` has the real ARN for each made-up ARN.
    pub(super) fn with_real_keys(mut self, new_arns: &BTreeMap<&String, String>) -> Self {
        let id = |arn: &str| arn.rsplit('/').next().unwrap_or_default().to_owned();
        if let Self::PutResidencyRules(request) = &mut self {
            let rules = request.residency.iter_mut().flat_map(|residency| &mut residency.rules);
            for key in rules.flat_map(|rule| &mut rule.keys) {
                if let Some((_, real)) =
                    new_arns.iter().find(|(made_up, _)| id(made_up) == key.key_id)
                {
                    key.key_id = id(real);
                }
            }
        }
        self
    }
}

/// A policy in a canonical layout, so that a comparison ignores spaces and the order of fields.
pub(super) fn canonical(policy: &str) -> String {
    let Ok(mut json) = serde_json::from_str::<Value>(policy) else { return policy.to_owned() };
    json.sort_all_objects();
    format!("{json:#}\n")
}

/// The changed lines with `-` and `+`, and a few lines around each change.
pub(super) fn diff(old: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    // `common[i][j]` is the length of the longest common subsequence of `old[i..]` and `new[j..]`.
    let mut common = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            let skipping = common[i + 1][j].max(common[i][j + 1]);
            common[i][j] = if old[i] == new[j] { common[i + 1][j + 1] + 1 } else { skipping };
        }
    }
    let (mut i, mut j, mut marked) = (0, 0, Vec::new());
    while i < old.len() || j < new.len() {
        if old.get(i) == new.get(j) {
            marked.push((' ', old[i]));
            (i, j) = (i + 1, j + 1);
        } else if i < old.len() && common[i][j] == common[i + 1][j] {
            marked.push(('-', old[i]));
            i += 1;
        } else {
            marked.push(('+', new[j]));
            j += 1;
        }
    }
    let (mut text, mut was_shown) = (String::new(), true);
    for (index, (mark, line)) in marked.iter().enumerate() {
        let near = index.saturating_sub(CONTEXT_LINES)..marked.len().min(index + CONTEXT_LINES + 1);
        let is_shown = marked[near].iter().any(|(mark, _)| *mark != ' ');
        if is_shown {
            text += &format!("{mark} {}\n", escaped(line));
        } else if was_shown {
            text += "  ...\n";
        }
        was_shown = is_shown;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_leaves_out_distant_lines() {
        let text = diff("1\n2\n3\n4\n5\nold\n6", "1\n2\n3\n4\n5\nnew\n6\n7");
        assert_eq!(text, "  ...\n  3\n  4\n  5\n- old\n+ new\n  6\n+ 7\n");
    }
}
