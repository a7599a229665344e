//! `conclave key import` and `key delete-material`. Key material is wrapped for the cluster before
//! leaving the process.

use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use conclave_analysis::{Copies, is_multi_region};
use conclave_client::{ClientError, Reply};
use conclave_crypto::{
    SystemEntropy,
    rsa::{EncryptingKey, Oaep},
    rsa_aes_wrap,
};
use conclave_input::{Limit, decode_text};
use conclave_proto::v1::{
    DeleteImportedKeyMaterialRequest, GetParametersForImportRequest, ImportKeyMaterialRequest,
};
use conclave_proto::{Exception, RefusalCause};
use serde_json::json;
use zeroize::Zeroizing;

use crate::{
    app::App,
    error::CliError,
    files,
    key_arg::{KeyArg, describe_key},
    output::{lines, or_dash, printable, with_meta},
    time::FutureTime,
};

/// An RSA-4096 key in PKCS #8 has about 2400 bytes.
const MATERIAL_BYTES_MAX: usize = 4096;
/// Room for hex in UTF-16, with line breaks.
const TEXT_BYTES_MAX: usize = 6 * MATERIAL_BYTES_MAX;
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
    /// The encoding of the file. By default, the bytes of the file are the material, and text gets a
    /// warning.
    #[arg(long, value_enum)]
    encoding: Option<Encoding>,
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

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Encoding {
    Raw,
    Hex,
    Base64,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteMaterialArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The id of the material to delete; the current material by default.
    // An unset shell variable must not select the current material.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    material: Option<String>,
}

pub(crate) async fn import(app: &App, args: ImportArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let limit = Limit::new("a file with key material", TEXT_BYTES_MAX).with_hint(HINT);
    let content = files::read_input(Some(&args.file), limit)?;
    let warning = args.encoding.is_none().then(|| describe_text(&content)).flatten();
    if let Some(warning) = warning {
        app.print_warning(&format!("warning: {warning}"));
    }
    let material = decode(content, args.encoding.unwrap_or(Encoding::Raw))?;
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
    let reply = app.wait("importing", client.import_key_material(request)).await;
    let reply = reply.map_err(|error| explain_refusal(error, material.len()))?;
    let notes = app.wait("waiting for the cluster", next_steps(app, &reply.value.key_id)).await;
    show(app, &reply.map(|imported| (imported.key_id, imported.key_material_id)), warning, &notes)
}

/// What a replicated key still waits for. The import is committed, so a failure only costs the notes.
async fn next_steps(app: &App, arn: &str) -> Vec<String> {
    let Some(client) = app.client_without_request_id().ok().filter(|_| is_multi_region(arn)) else {
        return Vec::new();
    };
    let key = describe_key(&client, arn).await.ok();
    let copies = key.as_ref().and_then(Copies::of).filter(|copies| copies.is_replicated());
    copies.map(Copies::notes).unwrap_or_default()
}

pub(crate) async fn delete(app: &App, args: DeleteMaterialArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let request = DeleteImportedKeyMaterialRequest {
        key_id: args.key.resolve(app, &client).await?,
        key_material_id: args.material.unwrap_or_default(),
    };
    let reply = app.wait("deleting", client.delete_imported_key_material(request)).await?;
    // Deleted material has no tombstone, so no erasure follows.
    let note = "the nodes' files, earlier backups and objects of the key journal keep the material until they are deleted";
    let notes = [note.to_owned()];
    show(app, &reply.map(|deleted| (deleted.key_id, deleted.key_material_id)), None, &notes)
}

/// Errors never quote the content, which is secret.
fn decode(content: Zeroizing<Vec<u8>>, encoding: Encoding) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let text = decode_text(&content).ok().map(|mut text| {
        text.retain(|character| !character.is_whitespace());
        text
    });
    let decoded = match encoding {
        Encoding::Raw => Ok(content),
        Encoding::Hex => text
            .and_then(|text| hex::decode(&*text).ok())
            .map(Zeroizing::new)
            .ok_or("pairs of hex digits"),
        Encoding::Base64 => text
            .and_then(|text| STANDARD.decode(&*text).ok())
            .map(Zeroizing::new)
            .ok_or("base64 with padding"),
    };
    let material = decoded.map_err(|form| {
        CliError::Usage(format!(
            "the file must have only {form}, and white space; check --encoding"
        ))
    })?;
    if material.len() > MATERIAL_BYTES_MAX {
        return Err(CliError::InputTooLarge { bytes_max: MATERIAL_BYTES_MAX, hint: HINT });
    }
    Ok(material)
}

/// A warning if `content` is text. Of the random keys of 28 bytes, the shortest length, one in
/// 10^11 is text.
fn describe_text(content: &[u8]) -> Option<&'static str> {
    let decoded = decode_text(content);
    let text = decoded.as_ref().map_or(content, |text| text.as_bytes());
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace() || *byte == 0;
    if !text.iter().any(u8::is_ascii_graphic) || !text.iter().all(is_text) {
        return None;
    }
    Some(match text.trim_ascii_start().starts_with(b"-----BEGIN") {
        true => {
            "the file is PEM; convert a private key with `openssl pkcs8 -topk8 -nocrypt -outform DER`"
        }
        false => {
            "the file is text, and its characters are taken as the key, with any line break. If the text is hex or base64, that is the wrong key: pass --encoding hex or --encoding base64, and use a new key if this import succeeds. --encoding raw ends this warning"
        }
    })
}

/// AWS has one error name for unusable material and for a damaged ciphertext. In an import, the
/// material is at fault in both cases.
fn explain_refusal(mut error: ClientError, bytes: usize) -> ClientError {
    if let ClientError::Refused(refusal) = &mut error
        && refusal.name == Exception::InvalidCiphertext.name()
    {
        refusal.set_cause(Some(RefusalCause::UnusableMaterial));
        let advice = format!(
            "The material has {bytes} bytes; {HINT}. For text, see --encoding in `conclave key import --help`"
        );
        refusal.message = [refusal.message.trim_end_matches('.'), &advice]
            .join(". ")
            .trim_start_matches(". ")
            .to_owned();
    }
    error
}

fn show(
    app: &App,
    reply: &Reply<(String, Option<String>)>,
    warning: Option<&str>,
    notes: &[String],
) -> Result<(), CliError> {
    let (arn, material) = &reply.value;
    let mut json = json!({ "arn": arn, "key_material_id": material });
    if let Some(warning) = warning {
        json["warnings"] = json!([warning]);
    }
    if !notes.is_empty() {
        json["notes"] = json!(notes);
    }
    app.show(&with_meta(json, reply), |out| {
        let material = or_dash(material.as_deref().unwrap_or_default());
        write!(out, "{}", lines([("arn", arn.clone()), ("material", material)]))?;
        notes.iter().try_for_each(|note| writeln!(out, "{:<9} {}", "note:", printable(note)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn material_is_decoded_only_on_request() {
        let decoded = |text: &str, encoding| decode(Zeroizing::new(text.into()), encoding);
        assert_eq!(*decoded("\u{feff}00fF\r\n10\n", Encoding::Hex).unwrap(), [0, 255, 16]);
        assert_eq!(*decoded("AP8\nQ\n", Encoding::Base64).unwrap(), [0, 255, 16]);
        assert_eq!(*decoded("00ff\n", Encoding::Raw).unwrap(), b"00ff\n");
        for encoding in [Encoding::Hex, Encoding::Base64] {
            let error = decoded("secret!", encoding).unwrap_err().to_string();
            assert!(error.contains("--encoding") && !error.contains("secret"), "{error}");
        }
        assert!(decoded(&"00".repeat(MATERIAL_BYTES_MAX), Encoding::Hex).is_ok());
        assert!(decoded(&"00".repeat(MATERIAL_BYTES_MAX + 1), Encoding::Hex).is_err());
    }

    #[test]
    fn text_is_told_from_raw_bytes() {
        for text in [&b"8f1e2d3c"[..], b"jx4tPA==\r\n", b"\xef\xbb\xbf8f1e", b"\xff\xfe8\0f\0"] {
            assert!(describe_text(text).unwrap().contains("--encoding hex"), "{text:?}");
        }
        assert!(describe_text(b"-----BEGIN PRIVATE KEY-----\n").unwrap().contains("openssl"));
        for raw in [&b"8f1e\x8f\x1e"[..], &[0; 32], b""] {
            assert_eq!(describe_text(raw), None);
        }
    }
}
