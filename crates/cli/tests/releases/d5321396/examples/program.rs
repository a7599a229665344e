//! A user's program with what 0.4 adds to the public crates. It reads the variables of `conclave dev`.

#![allow(clippy::needless_update, reason = "a later version may add fields")]

use std::{env, error::Error, path::PathBuf, time::Duration, time::SystemTime};

use conclave_client::{Client, ClientConfig, ClientError};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::record::{StoredKeyAttribute, StoredKeyKind, StoredKeyState, StoredKeyType};
use conclave_proto::v1::{self, update_stored_key_request::Change};
use conclave_proto::{CAUSE_HEADER, Exception, Feature, RefusalCause};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const PARENT: &str = "alias/parent";
const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}]}"#;
const ROLE_POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Action": "kms:*StoredKey*", "Resource": "*"}]}"#;

/// A server in a user's tests. It must compile although later versions add methods.
struct EmptyServer;

impl v1::kms_server::Kms for EmptyServer {}

fn main() -> Result<()> {
    drop(v1::kms_server::KmsServer::new(EmptyServer));
    check_feature_levels();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = connect("dev")?;
        assert_eq!(client.fetch_node_name().await?, "n1");
        create_and_find_parent(&client).await?;
        allow_stored_keys(&client, "key-user").await?;
        let user = connect("key-user")?;
        let stored_key_id = store_key(&user).await?;
        destroy_stored_key(&user, stored_key_id).await?;
        manage_account(&client).await
    })
}

fn check_feature_levels() {
    assert_eq!(Feature::Accounts.level(), 12);
    assert!(Feature::StoredKeys.require(12).is_err());
    assert!(Feature::ALL.iter().all(|feature| feature.is_in(Feature::LEVEL_MAX)));
}

fn connect(principal: &str) -> Result<Client> {
    let own_certificate = PathBuf::from(env::var("CONCLAVE_CLIENT_CERT")?);
    let files = TlsFiles {
        ca: env::var("CONCLAVE_CA_CERT")?.into(),
        cert: own_certificate.with_file_name(format!("{principal}.pem")),
        key: own_certificate.with_file_name(format!("{principal}.key")),
    };
    let client = Client::new(ClientConfig {
        endpoints: vec![env::var("CONCLAVE_ENDPOINTS")?.parse()?],
        domain: Some(env::var("CONCLAVE_DOMAIN_ID")?.parse()?),
        tls: TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())?,
        timeout: Duration::from_secs(120),
    })?;
    Ok(client.with_retries(true).with_probe_timeout(Duration::from_secs(60)))
}

async fn create_and_find_parent(client: &Client) -> Result<()> {
    let request = v1::CreateKeyRequest {
        alias: PARENT.to_owned(),
        policy: POLICY.to_owned(),
        ..Default::default()
    };
    let created = client.create_key(request).await?.value.key_metadata.ok_or("no metadata")?;
    let request = v1::SearchKeysRequest {
        alias_contains: "PAR".to_owned(),
        states: vec!["Enabled".to_owned()],
        sort: "created".to_owned(),
        ..Default::default()
    };
    let found = client.search_keys(request).await?.value;
    assert_eq!(found.total, 1);
    assert_eq!(found.keys[0].key_id, created.key_id);
    Ok(())
}

async fn allow_stored_keys(client: &Client, principal: &str) -> Result<()> {
    let request = v1::CreateRoleRequest {
        name: "storage".to_owned(),
        policies: [("stored-keys".to_owned(), ROLE_POLICY.to_owned())].into(),
        ..Default::default()
    };
    client.create_role(request).await?;
    let request = v1::SetPrincipalRolesRequest {
        name: principal.to_owned(),
        roles: vec!["key-user".to_owned(), "storage".to_owned()],
        ..Default::default()
    };
    client.set_principal_roles(request).await?;
    Ok(())
}

async fn read_stored_key(client: &Client, id: &str) -> std::result::Result<Vec<u8>, ClientError> {
    let request = v1::GetStoredKeyRequest {
        key_id: PARENT.to_owned(),
        stored_key_id: id.to_owned(),
        ..Default::default()
    };
    Ok(client.get_stored_key(request).await?.value.value)
}

async fn store_key(client: &Client) -> Result<String> {
    let attribute = StoredKeyAttribute {
        name: "pool".to_owned(),
        value: b"archive".to_vec(),
        ..Default::default()
    };
    let request = v1::CreateStoredKeyRequest {
        key_id: PARENT.to_owned(),
        name: "disk-1".to_owned(),
        r#type: Some(StoredKeyType {
            kind: StoredKeyKind::SymmetricKey.into(),
            algorithm: "AES".to_owned(),
            bits: 256,
            ..Default::default()
        }),
        value: vec![7; 32],
        attributes: vec![attribute.clone()],
        activate: true,
        ..Default::default()
    };
    let id = client.create_stored_key(request).await?.value.stored_key_id;
    assert_eq!(read_stored_key(client, &id).await?, [7; 32]);

    let request = v1::ListStoredKeysRequest {
        key_id: PARENT.to_owned(),
        attributes: vec![attribute],
        ..Default::default()
    };
    let listed = client.list_stored_keys(request).await?.value.stored_keys;
    assert_eq!(listed[0].stored_key_id, id);
    assert_eq!(listed[0].state(), StoredKeyState::Active);
    Ok(id)
}

async fn destroy_stored_key(client: &Client, stored_key_id: String) -> Result<()> {
    let destroy = v1::DestroyStoredKeyRequest {
        key_id: PARENT.to_owned(),
        stored_key_id: stored_key_id.clone(),
        ..Default::default()
    };
    let error = client.destroy_stored_key(destroy.clone()).await.err().ok_or("it was active")?;
    assert_eq!(error.cause(), Some(RefusalCause::StoredKeyState));

    let request = v1::UpdateStoredKeyRequest {
        key_id: PARENT.to_owned(),
        stored_key_id: stored_key_id.clone(),
        change: Some(Change::State(StoredKeyState::Deactivated.into())),
        ..Default::default()
    };
    client.update_stored_key(request).await?;
    client.destroy_stored_key(destroy).await?;

    let error = read_stored_key(client, &stored_key_id).await.err().ok_or("it is readable")?;
    assert_eq!(Exception::parse(error.name()), Some(Exception::NotFound));
    assert_eq!(error.cause().map(RefusalCause::as_str), Some("unknown-stored-key"));
    assert_eq!(CAUSE_HEADER, "conclave-cause");
    assert!(!error.is_unimplemented());
    Ok(())
}

async fn manage_account(client: &Client) -> Result<()> {
    let request = v1::CreateAccountRequest {
        name: "loans".to_owned(),
        operators: vec!["loans.ada".to_owned(), "loans.ben".to_owned()],
        ..Default::default()
    };
    let created = client.create_account(request).await?.value.account.ok_or("no account")?;
    let request =
        v1::UpdateAccountRequest { name: created.name, keys_max: 10, ..Default::default() };
    client.update_account(request).await?;
    let accounts = client.list_accounts(v1::ListAccountsRequest::default()).await?.value.accounts;
    assert!(accounts.iter().any(|account| account.id == created.id && account.keys_max == 10));
    Ok(())
}
