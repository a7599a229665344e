//! One step of a plan: a call, and the difference that the call makes.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::collections::BTreeMap;

use conclave_kms::{Refusal, Request};
use conclave_proto::v1;

pub struct Step {
    pub call: Call,
    /// The changed object, such as `role billing`.
    pub subject: String,
    /// The resource for policies. A key that the plan creates has a made-up ARN.
    pub resource: String,
    pub diff: String,
}

macro_rules! calls {
    ($($name:ident($request:ident);)*) => {
        /// The calls that `apply` makes.
        #[derive(Clone)]
        pub enum Call {
            CreateKey(v1::CreateKeyRequest),
            $($name(v1::$request),)*
        }

        impl Call {
            /// Checks the request as a node does before reading any state.
            pub fn validate(&self) -> Result<Request, Refusal> {
                match self.clone() {
                    Self::CreateKey(request) => request.try_into(),
                    $(Self::$name(request) => request.try_into(),)*
                }
            }
        }
    };
}

calls! {
    CreateRole(CreateRoleRequest);
    UpdateRole(UpdateRoleRequest);
    DeleteRole(DeleteRoleRequest);
    AddTrust(AddTrustRequest);
    RemoveTrust(RemoveTrustRequest);
    CreatePrincipal(CreatePrincipalRequest);
    SetPrincipalRoles(SetPrincipalRolesRequest);
    SetPrincipalTags(SetPrincipalTagsRequest);
    DeletePrincipal(DeletePrincipalRequest);
    PutAccessSettings(PutAccessSettingsRequest);
    UpdateKeyDescription(UpdateKeyDescriptionRequest);
    TagResource(TagResourceRequest);
    UntagResource(UntagResourceRequest);
    EnableKeyRotation(EnableKeyRotationRequest);
    DisableKeyRotation(DisableKeyRotationRequest);
    PutKeyPolicy(PutKeyPolicyRequest);
    CreateAlias(CreateAliasRequest);
    UpdateAlias(UpdateAliasRequest);
    DeleteAlias(DeleteAliasRequest);
    ReplicateKey(ReplicateKeyRequest);
    PutResidencyRules(PutResidencyRulesRequest);
}

impl Call {
    pub fn is_replication(&self) -> bool {
        matches!(self, Self::ReplicateKey(_))
    }

    /// Replaces the made-up ids in residency rules. `new_arns` has the real ARN for each made-up ARN.
    pub fn with_real_keys(mut self, new_arns: &BTreeMap<&String, String>) -> Self {
        let id = |arn: &str| arn.rsplit('/').next().unwrap_or_default().to_owned();
        if let Self::PutResidencyRules(request) = &mut self {
            let real_ids: BTreeMap<String, String> =
                new_arns.iter().map(|(made_up, real)| (id(made_up), id(real))).collect();
            let rules = request.residency.iter_mut().flat_map(|residency| &mut residency.rules);
            for key in rules.flat_map(|rule| &mut rule.keys) {
                if let Some(real) = real_ids.get(&key.key_id) {
                    key.key_id.clone_from(real);
                }
            }
        }
        self
    }
}
