//! A user's program with what 0.5 adds to the public crates. It reads the variables of `conclave dev`.

#![allow(clippy::needless_update, reason = "a later version may add fields")]

use std::{env, error::Error, path::PathBuf, time::Duration, time::SystemTime};

use conclave_client::v1::{self, update_stored_key_request::Change};
use conclave_client::{Client, ClientConfig, DomainId, EnvError, Exception, RefusalCause};
use conclave_client::{IdentityKind, MaterialError, TlsFiles, TlsMaterial};
use conclave_envelope::{Context, DATA_KEY_MARKER, Decryptor, EncryptedDataKey, encrypt};
use conclave_envelope::{Key, Secret, SystemEntropy};
use conclave_proto::record::{StoredKeyKind, StoredKeyState, StoredKeyType};
use conclave_proto::{APPROVAL_HEADER, Feature};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(120);
const PARENT: &str = "alias/parent";
const EXTERNAL_ID: &str = "old-17";
const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"},
    {"Effect": "Deny", "Principal": "*", "Action": "kms:DisableKey", "Resource": "*",
     "Condition": {"NumericLessThan": {"conclave:Approvals": 1}}}]}"#;
const ROLE_POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Action": "kms:*StoredKey*", "Resource": "*"}]}"#;

/// A server in a user's tests. It must compile although later versions add methods.
struct EmptyServer;

impl v1::kms_server::Kms for EmptyServer {}

fn main() -> Result<()> {
    drop(v1::kms_server::KmsServer::new(EmptyServer));
    check_feature_levels();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = connect_from_env()?;
        let key_id = create_and_list_parent(&client).await?;
        encrypt_envelope(&client).await?;
        sign_hash(&client).await?;
        allow_stored_keys(&client, "key-user").await?;
        move_and_reactivate_key(&connect("key-user")?).await?;
        suspend_account(&client).await?;
        refuse_marks_and_plans(&client).await?;
        set_access_rules(&client).await?;
        request_approval(&client, key_id).await
    })
}

fn check_feature_levels() {
    assert_eq!(Feature::MarkedPeople.level(), 19);
    assert_eq!(Feature::ContinuousBackup.level(), 23);
    assert!(Feature::MovedStoredKeys.require(24).is_err());
}

fn connect_from_env() -> std::result::Result<Client, EnvError> {
    let client = Client::from_env()?.with_timeout(TIMEOUT).with_probe_timeout(TIMEOUT / 2);
    Ok(client.on_unsaved_change(|| panic!("the key journal is off")))
}

/// Needs no crate but `conclave-client`.
fn connect(principal: &str) -> Result<Client> {
    let own_certificate = PathBuf::from(env::var("CONCLAVE_CLIENT_CERT")?);
    let files = TlsFiles {
        ca: env::var("CONCLAVE_CA_CERT")?.into(),
        cert: own_certificate.with_file_name(format!("{principal}.pem")),
        key: own_certificate.with_file_name(format!("{principal}.key")),
    };
    let client = Client::new(ClientConfig {
        endpoints: vec![env::var("CONCLAVE_ENDPOINTS")?.parse()?],
        domain: Some(env::var("CONCLAVE_DOMAIN_ID")?.parse::<DomainId>()?),
        tls: load_tls(&files)?,
        timeout: TIMEOUT,
    })?;
    Ok(client.with_probe_timeout(TIMEOUT / 2))
}

fn load_tls(files: &TlsFiles) -> std::result::Result<TlsMaterial, MaterialError> {
    TlsMaterial::load(files, &[IdentityKind::Client], SystemTime::now())
}

async fn create_and_list_parent(client: &Client) -> Result<String> {
    let request = v1::CreateKeyRequest {
        alias: PARENT.to_owned(),
        policy: POLICY.to_owned(),
        ..Default::default()
    };
    let created = client.create_key(request).await?.value.key_metadata.ok_or("no metadata")?;
    let request = v1::ListKeysRequest {
        details: vec!["DescribeKey".to_owned(), "GetKeyPolicy".to_owned()],
        ..Default::default()
    };
    let page = client.list_keys(request).await?.value;
    let details: &v1::KeyDetails = &page.details[0];
    assert_eq!(details.key_metadata.as_ref().ok_or("no details")?.key_id, created.key_id);
    let policy_index = usize::try_from(details.policy_index.ok_or("no policy")?)?;
    assert!(page.policies[policy_index].contains("conclave:Approvals"));

    let request = v1::SearchKeysRequest { sort: "id".to_owned(), ..Default::default() };
    assert_eq!(client.search_keys(request).await?.value.keys[0].key_id, created.key_id);
    let request =
        v1::DescribeKeyRequest { key_id: "alias/absent".to_owned(), ..Default::default() };
    let error = client.describe_key(request).await.err().ok_or("the alias exists")?;
    assert_eq!(error.cause(), Some(RefusalCause::UnknownAlias));
    assert_eq!(error.approval_id(), None);
    Ok(created.key_id)
}

async fn encrypt_envelope(client: &Client) -> Result<()> {
    let context = Context::from([(DATA_KEY_MARKER.to_owned(), String::new())]);
    assert_eq!(DATA_KEY_MARKER, "conclave-envelope");
    let request = v1::GenerateDataKeyRequest {
        key_id: PARENT.to_owned(),
        number_of_bytes: Some(32),
        encryption_context: context.clone(),
        ..Default::default()
    };
    let generated = client.generate_data_key(request).await?.value;
    let secret = Secret::from_vec(generated.plaintext);
    let data_key = Key::from_slice(secret.expose()).map_err(|_| "not 32 bytes")?;
    let encrypted =
        EncryptedDataKey { key_arn: generated.key_id, ciphertext: generated.ciphertext_blob };
    let mut message = Vec::new();
    encrypt(&data_key, encrypted, context, &mut SystemEntropy, b"hello".as_slice(), &mut message)?;
    let mut decrypted = Vec::new();
    Decryptor::new(message.as_slice())?.decrypt(&data_key, &mut decrypted)?;
    assert_eq!(decrypted, b"hello");
    Ok(())
}

async fn sign_hash(client: &Client) -> Result<()> {
    let request = v1::CreateKeyRequest {
        key_spec: "ECC_NIST_EDWARDS25519".to_owned(),
        key_usage: "SIGN_VERIFY".to_owned(),
        ..Default::default()
    };
    let key = client.create_key(request).await?.value.key_metadata.ok_or("no metadata")?;
    let request = v1::SignRequest {
        key_id: key.key_id,
        message: vec![7; 64],
        message_type: "PRE_HASH".to_owned(),
        signing_algorithm: "ED25519_PH_SHA_512".to_owned(),
        ..Default::default()
    };
    assert_eq!(client.sign(request).await?.value.signature.len(), 64);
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

async fn move_and_reactivate_key(client: &Client) -> Result<()> {
    let request = v1::CreateStoredKeyRequest {
        key_id: PARENT.to_owned(),
        external_id: EXTERNAL_ID.to_owned(),
        r#type: Some(StoredKeyType {
            kind: StoredKeyKind::SymmetricKey.into(),
            algorithm: "AES".to_owned(),
            bits: 256,
            ..Default::default()
        }),
        value: vec![7; 32],
        activate: true,
        ..Default::default()
    };
    let created = client.create_stored_key(request).await?.value;
    assert_eq!(created.external_id, EXTERNAL_ID);
    let listing = v1::ListStoredKeysRequest { key_id: PARENT.to_owned(), ..Default::default() };
    let version = client.list_stored_keys(listing.clone()).await?.value.version;

    for change in [
        Change::State(StoredKeyState::Deactivated.into()),
        Change::Reactivate(v1::StoredKeyReactivation::default()),
    ] {
        let request = v1::UpdateStoredKeyRequest {
            key_id: PARENT.to_owned(),
            stored_key_id: created.stored_key_id.clone(),
            change: Some(change),
            ..Default::default()
        };
        client.update_stored_key(request).await?;
    }
    let listed = client.list_stored_keys(listing).await?.value;
    assert_ne!(listed.version, version);
    assert_eq!(listed.stored_keys[0].external_id, EXTERNAL_ID);
    assert_eq!(listed.stored_keys[0].state(), StoredKeyState::Active);
    Ok(())
}

async fn suspend_account(client: &Client) -> Result<()> {
    let name = "loans".to_owned();
    let request = v1::CreateAccountRequest {
        name: name.clone(),
        operators: vec!["loans.ada".to_owned(), "loans.ben".to_owned()],
        ..Default::default()
    };
    client.create_account(request).await?;
    let request = v1::SuspendAccountRequest {
        name: name.clone(),
        reason: "incident".to_owned(),
        ..Default::default()
    };
    client.suspend_account(request).await?;
    let listing = v1::ListAccountsRequest { dependencies_of: name.clone(), ..Default::default() };
    let suspended = client.list_accounts(listing.clone()).await?.value.accounts.remove(0);
    assert!(suspended.suspended_ms > 0 && suspended.dependencies.is_empty());
    client.resume_account(v1::ResumeAccountRequest { name, ..Default::default() }).await?;
    assert_eq!(client.list_accounts(listing).await?.value.accounts[0].suspended_ms, 0);
    Ok(())
}

/// The share holders have signed no terms that allow either request.
async fn refuse_marks_and_plans(client: &Client) -> Result<()> {
    let request = v1::SetPrincipalMarkRequest {
        name: "auditor".to_owned(),
        marked: true,
        ..Default::default()
    };
    let error = client.set_principal_mark(request).await.err().ok_or("it is marked")?;
    assert!(!error.is_unimplemented());

    let trust = v1::TrustInfo {
        issuer: "absent".to_owned(),
        subject: "pod:a".to_owned(),
        ..Default::default()
    };
    let step = v1::PlannedStep {
        adds_trust: true,
        role: "web".to_owned(),
        trusts: vec![trust],
        ..Default::default()
    };
    let request = v1::RequestTrustPlanRequest { steps: vec![step], ..Default::default() };
    let error = client.request_trust_plan(request).await.err().ok_or("it is approved")?;
    assert!(!error.is_unimplemented());
    Ok(())
}

async fn set_access_rules(client: &Client) -> Result<()> {
    let request = v1::GetAccessSettingsRequest::default();
    let current = client.get_access_settings(request).await?.value.settings.ok_or("no settings")?;
    let settings = v1::AccessSettings {
        access_key_days: Some(30),
        approvers: vec!["auditor".to_owned()],
        approval_threshold: 1,
        ..current
    };
    let request = v1::PutAccessSettingsRequest { settings: Some(settings), ..Default::default() };
    client.put_access_settings(request).await?;
    let request = v1::CreateAccessKeyRequest { nonce: vec![7; 16], ..Default::default() };
    let created = client.create_access_key(request).await?.value;
    assert!(created.expires_ms > 0);
    Ok(())
}

async fn request_approval(client: &Client, key_id: String) -> Result<()> {
    let request = v1::DisableKeyRequest { key_id, ..Default::default() };
    let error = client.disable_key(request).await.err().ok_or("it needs no approval")?;
    assert_eq!(Exception::parse(error.name()), Some(Exception::AccessDenied));
    let id = error.approval_id().ok_or("no approval request")?;
    let open = client.list_approvals(v1::ListApprovalsRequest::default()).await?.value.requests;
    assert!(open.iter().any(|request| request.id == id));
    assert_eq!(APPROVAL_HEADER, "conclave-approval-id");
    Ok(())
}
