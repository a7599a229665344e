//! Keys, aliases and grants in several accounts, and the rule across accounts.

mod affected;
mod destroyed;
mod formats;
mod grants;
mod hidden;
mod rule;
mod separation;

use conclave_kms::{Refusal, Request, Response};
use conclave_proto::{record, v1};
use conclave_store::{Kind, RecordId, Write};
use prost::Message;
use serde_json::{Value, json};

use crate::common::{ACCOUNT, CallResult, Service, created, decrypt, encrypt};

const PAY: &str = "222222222222";
const SHOP: &str = "333333333333";
/// No account has this id.
const NOWHERE: &str = "444444444444";
const TEAM_KEYS_MAX: u32 = 5;
const DENIED: &str = "AccessDeniedException";
const NOT_FOUND: &str = "NotFoundException";

/// A domain with the accounts `pay` and `shop`, whose principals are named like those of the first
/// account. `app`, `pay.app` and `shop.app` hold a role `app`, which allows nothing yet.
fn teams() -> Service {
    add_teams(Service::new())
}

fn add_teams(mut service: Service) -> Service {
    let mut index = record::AccountIndex::default();
    for (name, id) in [("pay", PAY), ("shop", SHOP)] {
        let keys_max = TEAM_KEYS_MAX;
        let account =
            record::Account { id: id.into(), name: name.into(), keys_max, ..Default::default() };
        put(&mut service, RecordId::numbered(Kind::Account, id.parse().unwrap()), &account);
        index.entries.push(record::AccountIndexEntry {
            id: id.into(),
            name: name.into(),
            keys_max,
            removed: false,
        });
        for (person, role) in crate::common::PRINCIPALS.into_iter().chain([("app", "app")]) {
            let principal = record::Principal {
                name: format!("{name}.{person}"),
                account: id.into(),
                roles: vec![role.into()],
                ..Default::default()
            };
            let record = service.keyring.name_id(Kind::Principal, ACCOUNT, &principal.name);
            put(&mut service, record, &principal);
        }
    }
    put(&mut service, RecordId::singleton(Kind::AccountIndex), &index);
    service.set_principal("app", "app");
    for operator in ["olga", "pay.olga", "shop.olga"] {
        service.must(operator, v1::CreateRoleRequest { name: "app".into(), ..Default::default() });
    }
    service
}

fn put(service: &mut Service, id: RecordId, message: &impl Message) {
    let blob = service.keyring.encrypt_record(&id, &message.encode_to_vec(), &mut service.entropy);
    service.store.write(vec![Write::put(id, blob)]);
}

fn outcome(result: CallResult) -> &'static str {
    result.reply.map_or_else(|refusal| refusal.name(), |_| "ok")
}

fn fetch<T: TryFrom<Response, Error: std::fmt::Debug>>(
    service: &mut Service,
    principal: &str,
    request: impl TryInto<Request, Error = Refusal>,
) -> T {
    service.call(principal, request).reply.unwrap().try_into().unwrap()
}

fn iam(account: &str, name: &str) -> String {
    format!("arn:aws:iam::{account}:{name}")
}

fn keys_of(account: &str) -> String {
    format!("arn:aws:kms:eu:{account}:key/*")
}

fn document(statements: Vec<Value>) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

fn allow(principal: &str) -> Value {
    json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "kms:*", "Resource": "*" })
}

/// Gives the role `app` in the account of `operator` every action on these resources.
fn let_app_use(service: &mut Service, operator: &str, resources: &[&str]) {
    let statement = json!({ "Effect": "Allow", "Action": "*", "Resource": resources });
    let attach = [("p".to_owned(), document(vec![statement]))].into();
    service
        .must(operator, v1::UpdateRoleRequest { name: "app".into(), attach, ..Default::default() });
}

/// A symmetric key with the alias `alias/app`.
struct TeamKey {
    administrator: &'static str,
    account: String,
    id: String,
    arn: String,
}

impl TeamKey {
    fn create(service: &mut Service, administrator: &'static str) -> Self {
        let request = v1::CreateKeyRequest { alias: "alias/app".into(), ..Default::default() };
        let key = created(service.call(administrator, request));
        Self { administrator, account: key.aws_account_id, id: key.key_id, arn: key.arn }
    }

    /// A ciphertext of `x`, made by the key's own account.
    fn ciphertext(&self, service: &mut Service) -> Vec<u8> {
        let user = self.administrator.replace("ada", "uma");
        fetch::<v1::EncryptResponse>(service, &user, encrypt(&self.id, b"x")).ciphertext_blob
    }

    /// The default statement, and these.
    fn policy(&self, statements: &[Value]) -> v1::PutKeyPolicyRequest {
        let policy = document([&[allow(&self.account)][..], statements].concat());
        v1::PutKeyPolicyRequest { key_id: self.id.clone(), policy, ..Default::default() }
    }

    fn put_policy(&self, service: &mut Service, statements: &[Value]) {
        service.must(self.administrator, self.policy(statements));
    }

    fn grant(&self, grantee: &str, operations: &[&str]) -> v1::CreateGrantRequest {
        v1::CreateGrantRequest {
            key_id: self.arn.clone(),
            grantee_principal: grantee.into(),
            operations: operations.iter().map(|name| (*name).to_owned()).collect(),
            ..Default::default()
        }
    }

    fn encrypt(&self, service: &mut Service, principal: &str) -> &'static str {
        outcome(service.call(principal, encrypt(&self.arn, b"x")))
    }
}
