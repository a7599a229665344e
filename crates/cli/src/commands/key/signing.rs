//! `conclave key public-key`, `sign`, `verify`, `mac` and `verify-mac`.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_client::PLAINTEXT_BYTES_MAX;
use conclave_input::Limit;
use conclave_proto::v1::{
    GenerateMacRequest, GetPublicKeyRequest, SignRequest, VerifyMacRequest, VerifyRequest,
};
use serde_json::json;

use super::jwks;
use super::jwt::{JwtForm, check_message};
use crate::{
    app::App,
    error::CliError,
    files::{self, printed::binary_value},
    key_arg::{KeyArg, KeyListArg},
    output::{Format, with_meta},
};

const MESSAGE: Limit = Limit::new("a message", PLAINTEXT_BYTES_MAX)
    .with_hint("hash the message and sign the hash: --message-type DIGEST");
const MAC_MESSAGE: Limit = MESSAGE.with_hint("hash the message first");
/// Room for the longest signature as base64 in UTF-16.
const SIGNATURE_BYTES_MAX: usize = 16 << 10;
const SIGNATURE: Limit =
    Limit::new("a signature or MAC", SIGNATURE_BYTES_MAX).with_hint("check --signature");

#[derive(Debug, Args)]
pub(crate) struct PublicKeyArgs {
    #[command(flatten)]
    keys: KeyListArg,
    /// The file for the public key; standard output by default.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write DER instead of PEM.
    #[arg(long)]
    der: bool,
    /// Write a JWK set of one or more keys, with which others verify JWTs.
    ///
    /// Each `kid` is the key's id. The alias of a transit key, such as transit/app, stands for all
    /// its enabled versions up to the latest, so an alias of this form also needs kms:DescribeKey.
    /// Every user may read the file of --out.
    #[arg(long, conflicts_with = "der")]
    jwks: bool,
}

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
pub(crate) struct SignArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The AWS KMS signing algorithm: ECDSA_SHA_256, RSASSA_PSS_SHA_256, ED25519_SHA_512, …
    #[arg(long)]
    algorithm: String,
    /// RAW (the message itself), DIGEST (its hash), PRE_HASH (its SHA-512, for Ed25519ph) or
    /// EXTERNAL_MU (for ML-DSA).
    #[arg(long, value_name = "TYPE", default_value = "RAW")]
    message_type: String,
    /// The message; standard input by default.
    #[arg(long = "in", value_name = "FILE")]
    input: Option<PathBuf>,
    /// The signature has the form of a JWT's third part: base64url, and for ECDSA not DER.
    #[arg(long)]
    jwt: bool,
}

impl SignArgs {
    fn jwt_form(&self) -> Result<Option<JwtForm>, CliError> {
        self.jwt.then(|| JwtForm::of(&self.algorithm)).transpose()
    }

    fn read_message(&self, app: &App) -> Result<Vec<u8>, CliError> {
        let message = files::read_input(self.input.as_deref(), MESSAGE)?;
        if self.jwt && self.message_type == "RAW" && message.ends_with(b"\n") {
            app.report_warning(
                "the message ends with a line break, which is no part of a JWT; write HEADER.PAYLOAD with `printf %s`",
            );
        }
        Ok(message.to_vec())
    }
}

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
pub(crate) struct MacArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The AWS KMS MAC algorithm, such as HMAC_SHA_256.
    #[arg(long)]
    algorithm: String,
    /// The message; standard input by default.
    #[arg(long = "in", value_name = "FILE")]
    input: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SignatureOutput {
    /// The file for the signature or MAC; standard output by default.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SignatureInput {
    /// The file with the signature or MAC.
    #[arg(long, value_name = "FILE")]
    signature: PathBuf,
}

pub(crate) async fn public_key(app: &App, args: PublicKeyArgs) -> Result<(), CliError> {
    let names = args.keys.names();
    if args.jwks {
        return jwks::run(app, &names, args.out.as_deref()).await;
    }
    let [name] = names.as_slice() else {
        return Err(CliError::Usage("name one key, or give --jwks for a set of keys".to_owned()));
    };
    let client = app.client()?;
    let request = GetPublicKeyRequest { key_id: name.clone(), ..Default::default() };
    let reply = app.wait("waiting for the cluster", client.get_public_key(request)).await?;
    let der = &reply.value.public_key;
    let written = if args.der {
        der.clone()
    } else {
        pem::encode(&pem::Pem::new("PUBLIC KEY", der.as_slice())).into_bytes()
    };
    let json = json!({
        "arn": reply.value.key_id,
        "spec": reply.value.key_spec,
        "usage": reply.value.key_usage,
        "public_key": STANDARD.encode(der),
    });
    write(app, args.out.as_deref(), &written, with_meta(json, &reply))
}

pub(crate) async fn sign(
    app: &App,
    args: SignArgs,
    output: SignatureOutput,
) -> Result<(), CliError> {
    let client = app.client()?;
    let jwt_form = args.jwt_form()?;
    let message = args.read_message(app)?;
    if args.jwt && args.message_type == "RAW" {
        check_message(app, &message, &args.algorithm)?;
    }
    let request = SignRequest {
        key_id: args.key.name(),
        message,
        message_type: args.message_type,
        signing_algorithm: args.algorithm,
        ..Default::default()
    };
    let reply = app.wait("signing", client.sign(request)).await?;
    let signature = &reply.value.signature;
    if let Some(form) = jwt_form {
        let mut text = form.encode(signature)?;
        let json = json!({ "arn": reply.value.key_id, "signature": text });
        // A file or a pipe gets only what belongs in the token.
        if output.out.is_none() && io::stdout().is_terminal() {
            text.push('\n');
        }
        return write(app, output.out.as_deref(), text.as_bytes(), with_meta(json, &reply));
    }
    let json = json!({ "arn": reply.value.key_id, "signature": STANDARD.encode(signature) });
    write(app, output.out.as_deref(), signature, with_meta(json, &reply))
}

pub(crate) async fn verify(
    app: &App,
    args: SignArgs,
    input: SignatureInput,
) -> Result<(), CliError> {
    let client = app.client()?;
    let jwt_form = args.jwt_form()?;
    let message = args.read_message(app)?;
    let content = files::read_input(Some(&input.signature), SIGNATURE)?;
    let signature = match jwt_form {
        Some(form) => form.decode(&content)?,
        None => binary_value(&content, &["signature", "Signature"]),
    };
    let request = VerifyRequest {
        key_id: args.key.name(),
        message,
        message_type: args.message_type,
        signing_algorithm: args.algorithm,
        signature,
        ..Default::default()
    };
    let reply = app.wait("verifying", client.verify(request)).await?;
    let json = json!({ "arn": reply.value.key_id, "valid": reply.value.signature_valid });
    app.show(&with_meta(json, &reply), |out| writeln!(out, "the signature is valid"))
}

pub(crate) async fn mac(app: &App, args: MacArgs, output: SignatureOutput) -> Result<(), CliError> {
    let client = app.client()?;
    let message = files::read_input(args.input.as_deref(), MAC_MESSAGE)?;
    let request = GenerateMacRequest {
        key_id: args.key.name(),
        message: message.to_vec(),
        mac_algorithm: args.algorithm,
        ..Default::default()
    };
    let reply = app.wait("generating the MAC", client.generate_mac(request)).await?;
    let mac = &reply.value.mac;
    let json = json!({ "arn": reply.value.key_id, "mac": STANDARD.encode(mac) });
    write(app, output.out.as_deref(), mac, with_meta(json, &reply))
}

pub(crate) async fn verify_mac(
    app: &App,
    args: MacArgs,
    input: SignatureInput,
) -> Result<(), CliError> {
    let client = app.client()?;
    let message = files::read_input(args.input.as_deref(), MAC_MESSAGE)?;
    let mac = files::read_input(Some(&input.signature), SIGNATURE)?;
    let request = VerifyMacRequest {
        key_id: args.key.name(),
        message: message.to_vec(),
        mac_algorithm: args.algorithm,
        mac: binary_value(&mac, &["mac", "Mac"]),
        ..Default::default()
    };
    let reply = app.wait("verifying", client.verify_mac(request)).await?;
    let json = json!({ "arn": reply.value.key_id, "valid": reply.value.mac_valid });
    app.show(&with_meta(json, &reply), |out| writeln!(out, "the MAC is valid"))
}

/// Writes `bytes` to the file `out`, or to stdout. With `--output json`, stdout gets only `json`.
fn write(
    app: &App,
    out: Option<&Path>,
    bytes: &[u8],
    mut json: serde_json::Value,
) -> Result<(), CliError> {
    match out {
        Some(path) => {
            files::write_output(Some(path), bytes, files::PUBLIC)?;
            json["out"] = json!(path);
        }
        None if app.output() == Format::Table => {
            return files::write_output(None, bytes, files::PUBLIC);
        }
        None => {}
    }
    app.show(&json, |_| Ok(()))
}
