//! Sends one step of a plan.

use conclave_analysis::access::Call;
use conclave_client::{Client, ClientError};

/// Sends the request, for the key `key_arn` if the request names a key. Returns the ARN of a new key.
pub(super) async fn send(
    call: Call,
    client: &Client,
    key_arn: &str,
) -> Result<Option<String>, ClientError> {
    macro_rules! dispatch {
        ($($name:ident $method:ident $($key:ident)?;)*) => {
            match call {
                Call::CreateKey(request) => {
                    Ok(client.create_key(request).await?.value.key_metadata.map(|key| key.arn))
                }
                $(Call::$name(request) => {
                    $(let mut request = request; request.$key = key_arn.to_owned();)?
                    client.$method(request).await.map(|_| None)
                })*
            }
        };
    }
    dispatch! {
        CreateRole create_role;
        UpdateRole update_role;
        DeleteRole delete_role;
        AddTrust add_trust;
        RemoveTrust remove_trust;
        CreatePrincipal create_principal;
        SetPrincipalRoles set_principal_roles;
        SetPrincipalTags set_principal_tags;
        DeletePrincipal delete_principal;
        PutAccessSettings put_access_settings;
        UpdateKeyDescription update_key_description key_id;
        TagResource tag_resource key_id;
        UntagResource untag_resource key_id;
        EnableKeyRotation enable_key_rotation key_id;
        DisableKeyRotation disable_key_rotation;
        PutKeyPolicy put_key_policy key_id;
        CreateAlias create_alias target_key_id;
        UpdateAlias update_alias target_key_id;
        DeleteAlias delete_alias;
        ReplicateKey replicate_key key_id;
        PutResidencyRules put_residency_rules;
    }
}
