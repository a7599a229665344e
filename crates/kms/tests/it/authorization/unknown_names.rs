//! A grant or a key policy warns of a name that somebody else may get later.

use super::*;

#[test]
fn the_response_and_its_retry_name_what_does_not_exist() {
    let mut service = Service::new();
    let key = service.key("");
    let role = |name: &str| format!("arn:aws:iam::{ACCOUNT}:role/{name}");
    let named =
        [ACCOUNT.to_owned(), user("uma"), user("zed"), user("abe"), role("auditor"), role("later")];
    let policy = document(
        json!({ "Effect": "Allow", "Principal": { "AWS": named }, "Action": "kms:*", "Resource": "*" }),
    );
    let expected = ["abe", "role/later", "zed"];

    let created =
        service.call("ada", v1::CreateKeyRequest { policy: policy.clone(), ..Default::default() });
    assert_eq!(
        v1::CreateKeyResponse::try_from(created.reply.unwrap()).unwrap().unknown_names,
        expected
    );

    let put = v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() };
    let put = put.try_into().unwrap();
    let caller = service.caller("ada");
    for name in ["abe", "zed"] {
        let reply = service.call_as(&caller, &put).reply.unwrap();
        assert_eq!(v1::PutKeyPolicyResponse::try_from(reply).unwrap().unknown_names, expected);
        service.add_principal(name, &[]);
    }

    for (grantee, unknown) in
        [("uma", None), ("role/key-user", None), ("pay", Some("pay")), (&user("pay"), Some("pay"))]
    {
        let grant = v1::CreateGrantRequest {
            key_id: key.clone(),
            grantee_principal: grantee.to_owned(),
            operations: strings(&["Decrypt"]),
            ..Default::default()
        };
        let granted = v1::CreateGrantResponse::try_from(service.call("ada", grant).reply.unwrap());
        assert_eq!(granted.unwrap().unknown_names, Vec::from_iter(unknown), "{grantee}");
    }
}
