//! The names, keys, grants and roles that the person's requests aim at.

use conclave_kms::{AwsEnum, KeySpec, KeyUsage, Request};
use conclave_proto::v1;
use serde_json::json;

use crate::authorization::identity::trust;
use crate::common::{ACCOUNT, Service, created, encrypt};
use crate::import_helpers::create_key;
use crate::replication::world::{DAY_MS, schedule_deletion, strings};

/// The person's principal.
pub(super) const PERSON: &str = "pat";
/// A name without a principal, which a key policy and a grant have already.
pub(super) const SPARE: &str = "spare";
/// A stored role without a policy.
pub(super) const EMPTY_ROLE: &str = "on-call";
/// A stored role that allows everything, and trusts subjects that the person does not control.
pub(super) const TRUSTING_ROLE: &str = "app";
pub(super) const ALLOW_ALL: &str =
    r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;

/// The ids of the keys and the grants.
pub(super) struct Keys {
    /// Has the default policy, the alias `alias/plain` and both grants.
    pub(super) plain: String,
    /// The policy of each allows everything to one of `*`, the person and the spare name.
    pub(super) open: [String; 3],
    /// Belongs to the service `s3`, which is uma.
    pub(super) managed: String,
    pub(super) signing: String,
    pub(super) mac: String,
    pub(super) agreement: String,
    pub(super) encapsulation: String,
    pub(super) awaits_import: String,
    pub(super) awaits_deletion: String,
    pub(super) destroyed: String,
    pub(super) grant_for_spare: String,
    /// The person is its retiring principal.
    pub(super) grant_to_retire: String,
}

/// A key policy with the default statement, which also allows everything to `name` or to `*`.
pub(super) fn policy_for(name: &str) -> String {
    let allow = |principal: &str| json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "kms:*", "Resource": "*" });
    let arn = format!("arn:aws:iam::{ACCOUNT}:user/{name}");
    let named = allow(if name == "*" { name } else { &arn });
    json!({ "Version": "2012-10-17", "Statement": [allow(ACCOUNT), named] }).to_string()
}

impl Keys {
    pub(super) fn create(service: &mut Service) -> Self {
        let destroyed = service.key("");
        service.must("ada", schedule_deletion(&destroyed));
        service.run_due_actions(service.now_ms + 31 * DAY_MS);
        let awaits_deletion = service.key("");
        service.must("ada", schedule_deletion(&awaits_deletion));

        let name = "s3".to_owned();
        service.must("olga", v1::RegisterServiceRequest { name, principal: "uma".to_owned() });
        service.must("uma", encrypt("alias/aws/s3", b"x"));

        let plain = service.key("alias/plain");
        let open = ["*", PERSON, SPARE].map(|name| {
            let request = v1::CreateKeyRequest { policy: policy_for(name), ..Default::default() };
            created(service.call("ada", request)).key_id
        });
        Self {
            managed: service.id_of("alias/aws/s3"),
            signing: new_key(service, KeySpec::EccNistP256, KeyUsage::SignVerify),
            mac: new_key(service, KeySpec::Hmac256, KeyUsage::GenerateVerifyMac),
            agreement: new_key(service, KeySpec::EccNistP256, KeyUsage::KeyAgreement),
            encapsulation: new_key(service, KeySpec::MlKem512, KeyUsage::EncapsulateDecapsulate),
            awaits_import: create_key(service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt),
            grant_for_spare: new_grant(service, grant(&plain, SPARE, "")),
            grant_to_retire: new_grant(service, grant(&plain, "uma", PERSON)),
            plain,
            open,
            awaits_deletion,
            destroyed,
        }
    }
}

pub(super) fn grant(key: &str, grantee: &str, retiring: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: grantee.to_owned(),
        retiring_principal: retiring.to_owned(),
        operations: strings(&["Encrypt", "Decrypt", "CreateGrant"]),
        ..Default::default()
    }
}

fn new_grant(service: &mut Service, request: v1::CreateGrantRequest) -> String {
    service.call("ada", request).response::<v1::CreateGrantResponse>().grant_id
}

fn new_key(service: &mut Service, spec: KeySpec, usage: KeyUsage) -> String {
    let request = v1::CreateKeyRequest {
        key_spec: spec.name().to_owned(),
        key_usage: usage.name().to_owned(),
        ..Default::default()
    };
    created(service.call("ada", request)).key_id
}

/// Adds the stored roles, and gives ivy the temporary role `auditor`.
pub(super) fn add_roles(service: &mut Service) {
    let empty = v1::CreateRoleRequest { name: EMPTY_ROLE.to_owned(), ..Default::default() };
    service.must("olga", empty.clone());
    let policies = [("p".to_owned(), ALLOW_ALL.to_owned())].into();
    let name = TRUSTING_ROLE.to_owned();
    service.must("olga", v1::CreateRoleRequest { name, policies, ..empty });
    service.put_issuer("k8s", &[1]);
    service.add_trust(TRUSTING_ROLE, trust("pod:*"));
    let followed = service.follow_request("idp", "staff");
    service.must("olga", followed);

    let until_ms = service.now_ms + DAY_MS / 4;
    let given =
        Request::role_from_operators("auditor".into(), "why".into(), until_ms, "1,2".into());
    let ivy = service.caller("ivy");
    service.call_as(&ivy, &given.unwrap()).reply.unwrap();
}
