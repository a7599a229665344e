//! Key policies. Every key has a single policy, named `default`.

mod get_key_policy;
mod list_key_policies;
mod put_key_policy;

pub(crate) use get_key_policy::GetKeyPolicy;
pub(crate) use list_key_policies::ListKeyPolicies;
pub(crate) use put_key_policy::{
    PutKeyPolicy, annotate_default_policy, annotate_replaced_policy, check_in_domain,
    describe_policy, put_policy,
};
