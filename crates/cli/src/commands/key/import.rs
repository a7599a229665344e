//! `conclave key import` and `key delete-material`. Key material is wrapped for the cluster before
//! leaving the process.

use std::path::PathBuf;

use clap::Args;
use conclave_client::Reply;
use conclave_crypto::{
    SystemEntropy,
    rsa::{EncryptingKey, Oaep},
    rsa_aes_wrap,
};
use conclave_proto::v1::{
    DeleteImportedKeyMaterialRequest, GetParametersForImportRequest, ImportKeyMaterialRequest,
};
use serde_json::json;

use crate::{
    app::App,
    error::CliError,
    files,
    key_arg::KeyArg,
    output::{lines, or_dash, with_meta},
    time::FutureTime,
};

/// An RSA-4096 key in PKCS #8 has about 2400 bytes.
const MATERIAL_BYTES_MAX: usize = 4096;
const HINT: &str =
    "give the raw bytes of a symmetric or HMAC key, or one private key as PKCS #8 DER";

/// Wraps key material of any length, unlike plain RSA-OAEP.
const ALGORITHM: &str = "RSA_AES_KEY_WRAP_SHA_256";
/// Provides 128 bits of security, inside TLS. A node needs much longer to generate a larger key.
const WRAPPING_KEY: &str = "RSA_3072";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The material: the raw bytes of a symmetric or HMAC key, or a private key as PKCS #8 DER.
    #[arg(long = "in", value_name = "FILE")]
    file: PathBuf,
    /// The expiry of the material, at most 365 days ahead: 2027-01-01, 2027-01-01T12:00:00Z (UTC),
    /// or 12h, 30d from now. By default, the material never expires.
    #[arg(long, value_name = "TIME")]
    expires: Option<FutureTime>,
    /// Add new material to a symmetric key. `key rotate` then activates the material.
    #[arg(long)]
    new: bool,
    /// A description of the material (symmetric keys only).
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteMaterialArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The id of the material to delete; the current material by default.
    #[arg(long, value_name = "ID")]
    material: Option<String>,
}

pub(crate) async fn import(app: &App, args: ImportArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let material = files::read_input(Some(&args.file), MATERIAL_BYTES_MAX, HINT)?;
    if material.is_empty() {
        return Err(CliError::Usage(format!("{} is empty; {HINT}", args.file.display())));
    }
    let key_id = args.key.resolve(app, &client).await?;
    let request = GetParametersForImportRequest {
        key_id: key_id.clone(),
        wrapping_algorithm: ALGORITHM.to_owned(),
        wrapping_key_spec: WRAPPING_KEY.to_owned(),
    };
    let call = client.get_parameters_for_import(request);
    let parameters = app.wait("fetching a wrapping key", call).await?.value;
    let unusable = |_| CliError::Protocol("the wrapping key is malformed");
    let public = EncryptingKey::from_spki(&parameters.public_key).map_err(unusable)?;
    let wrapped = rsa_aes_wrap::wrap(&public, Oaep::Sha256, &material, &mut SystemEntropy);
    let expires_ms = args.expires.map(|until| until.ms(std::time::SystemTime::now()));
    let model = match expires_ms {
        Some(_) => "KEY_MATERIAL_EXPIRES",
        None => "KEY_MATERIAL_DOES_NOT_EXPIRE",
    };
    let request = ImportKeyMaterialRequest {
        key_id,
        import_token: parameters.import_token,
        encrypted_key_material: wrapped.map_err(|error| CliError::NotDone(error.to_string()))?,
        valid_to_ms: expires_ms,
        expiration_model: model.to_owned(),
        import_type: if args.new { "NEW_KEY_MATERIAL" } else { "" }.to_owned(),
        key_material_description: args.description.unwrap_or_default(),
        key_material_id: String::new(),
    };
    let reply = app.wait("importing", client.import_key_material(request)).await?;
    show(app, &reply.map(|imported| (imported.key_id, imported.key_material_id)))
}

pub(crate) async fn delete(app: &App, args: DeleteMaterialArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let request = DeleteImportedKeyMaterialRequest {
        key_id: args.key.resolve(app, &client).await?,
        key_material_id: args.material.unwrap_or_default(),
    };
    let reply = app.wait("deleting", client.delete_imported_key_material(request)).await?;
    show(app, &reply.map(|deleted| (deleted.key_id, deleted.key_material_id)))
}

fn show(app: &App, reply: &Reply<(String, Option<String>)>) -> Result<(), CliError> {
    let (arn, material) = &reply.value;
    let json = json!({ "arn": arn, "key_material_id": material });
    app.show(&with_meta(json, reply), |out| {
        let material = or_dash(material.as_deref().unwrap_or_default());
        write!(out, "{}", lines([("arn", arn.clone()), ("material", material)]))
    })
}
