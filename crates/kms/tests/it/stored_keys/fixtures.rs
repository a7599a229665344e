//! Requests on stored keys, and a principal who may send them.

use conclave_proto::record::{StoredKeyAttribute, StoredKeyKind, StoredKeyState, StoredKeyType};
use conclave_proto::v1;
use conclave_proto::v1::update_stored_key_request::Change;
use serde_json::{Value, json};

use crate::common::{CallResult, Service};

/// The principal with all actions on stored keys, which no built-in role has.
pub(crate) const KEEPER: &str = "keeper";

pub(crate) fn aes(bits: u32) -> StoredKeyType {
    let kind = StoredKeyKind::SymmetricKey.into();
    StoredKeyType { kind, algorithm: "AES".to_owned(), bits, format: Vec::new() }
}

pub(crate) fn attribute(name: &str, index: u32, value: &str) -> StoredKeyAttribute {
    StoredKeyAttribute { name: name.to_owned(), index, value: value.into() }
}

/// A new AES key, which is not active yet.
pub(crate) fn create(parent: &str, name: &str) -> v1::CreateStoredKeyRequest {
    v1::CreateStoredKeyRequest {
        key_id: parent.to_owned(),
        r#type: Some(aes(256)),
        name: name.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn import(parent: &str, external_id: &str) -> v1::CreateStoredKeyRequest {
    v1::CreateStoredKeyRequest { external_id: external_id.to_owned(), ..create(parent, "") }
}

pub(crate) fn resolve(parent: &str, text: &str) -> v1::ListStoredKeysRequest {
    v1::ListStoredKeysRequest { stored_key_id: text.to_owned(), ..list(parent) }
}

pub(crate) fn reactivate(parent: &str, id: &str) -> v1::UpdateStoredKeyRequest {
    update(parent, id, Change::Reactivate(v1::StoredKeyReactivation {}))
}

pub(crate) fn get(parent: &str, id: &str) -> v1::GetStoredKeyRequest {
    v1::GetStoredKeyRequest { key_id: parent.to_owned(), stored_key_id: id.to_owned() }
}

pub(crate) fn list(parent: &str) -> v1::ListStoredKeysRequest {
    v1::ListStoredKeysRequest { key_id: parent.to_owned(), ..Default::default() }
}

pub(crate) fn locate(parent: &str, name: &str) -> v1::ListStoredKeysRequest {
    v1::ListStoredKeysRequest { name: name.to_owned(), ..list(parent) }
}

pub(crate) fn update(parent: &str, id: &str, change: Change) -> v1::UpdateStoredKeyRequest {
    let change = Some(change);
    v1::UpdateStoredKeyRequest { key_id: parent.to_owned(), stored_key_id: id.to_owned(), change }
}

pub(crate) fn move_to(parent: &str, id: &str, state: StoredKeyState) -> v1::UpdateStoredKeyRequest {
    update(parent, id, Change::State(state.into()))
}

pub(crate) fn rename(parent: &str, id: &str, from: &str, to: &str) -> v1::UpdateStoredKeyRequest {
    let renaming = v1::StoredKeyRenaming { from: from.to_owned(), to: to.to_owned() };
    update(parent, id, Change::Rename(renaming))
}

pub(crate) fn undelete(parent: &str, id: &str, name: Option<&str>) -> v1::UpdateStoredKeyRequest {
    let name = name.map(str::to_owned);
    update(parent, id, Change::Undelete(v1::StoredKeyUndeletion { name }))
}

pub(crate) fn destroy(parent: &str, id: &str) -> v1::DestroyStoredKeyRequest {
    v1::DestroyStoredKeyRequest { key_id: parent.to_owned(), stored_key_id: id.to_owned() }
}

/// The statement of the keeper's role.
pub(crate) fn allow_stored_keys() -> Value {
    let actions = ["kms:*StoredKey", "kms:ListStoredKeys", "kms:Encrypt", "kms:Decrypt"];
    json!({ "Effect": "Allow", "Action": actions, "Resource": "*" })
}

impl Service {
    /// Adds the [`KEEPER`].
    pub(crate) fn with_keeper(mut self) -> Self {
        self.add_role_holder("olga", KEEPER, &allow_stored_keys());
        self
    }

    /// Lets `operator` create a role, and a principal of the same name who holds it.
    pub(crate) fn add_role_holder(&mut self, operator: &str, name: &str, statements: &Value) {
        let policy = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
        let policies = [("p".to_owned(), policy)].into();
        let role = v1::CreateRoleRequest { name: name.into(), policies, ..Default::default() };
        self.must(operator, role);
        let roles = vec![name.to_owned()];
        self.must(
            operator,
            v1::CreatePrincipalRequest { name: name.into(), roles, ..Default::default() },
        );
    }

    /// Creates a stored key as the keeper, and returns its id.
    #[track_caller]
    pub(crate) fn store_key(&mut self, request: v1::CreateStoredKeyRequest) -> String {
        self.call(KEEPER, request).response::<v1::CreateStoredKeyResponse>().stored_key_id
    }

    #[track_caller]
    pub(crate) fn value_of(&mut self, parent: &str, id: &str) -> Vec<u8> {
        self.call(KEEPER, get(parent, id)).response::<v1::GetStoredKeyResponse>().value
    }

    /// The ids on the first page, sorted.
    #[track_caller]
    pub(crate) fn stored_ids(&mut self, request: v1::ListStoredKeysRequest) -> Vec<String> {
        let page: v1::ListStoredKeysResponse = self.call(KEEPER, request).response();
        page.stored_keys.into_iter().map(|stored| stored.stored_key_id).collect()
    }

    /// Also of a destroyed stored key.
    #[track_caller]
    pub(crate) fn stored_metadata(&mut self, parent: &str, id: &str) -> v1::StoredKeyMetadata {
        let request = v1::ListStoredKeysRequest {
            stored_key_id: id.to_owned(),
            include_destroyed: true,
            include_attributes: true,
            ..list(parent)
        };
        self.call(KEEPER, request).response::<v1::ListStoredKeysResponse>().stored_keys.remove(0)
    }
}

impl CallResult {
    /// `ok`, or the name of the exception with its cause, if any.
    pub(crate) fn verdict(&self) -> String {
        let Err(refusal) = &self.reply else { return "ok".to_owned() };
        let cause = refusal.cause().map_or("", |cause| cause.as_str());
        format!("{} {cause}", refusal.name()).trim_end().to_owned()
    }
}
