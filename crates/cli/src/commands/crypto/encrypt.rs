//! `conclave encrypt`.

use std::io::Read;
use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_client::PLAINTEXT_BYTES_MAX;
use conclave_proto::v1::EncryptRequest;
use serde_json::json;

use super::envelope;
use crate::{
    app::App,
    error::CliError,
    files,
    key_arg::KeyArg,
    output::{Format, with_meta},
    values::{Pair, context},
};

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
pub(crate) struct EncryptArgs {
    #[command(flatten)]
    key: KeyArg,
    /// A pair of the encryption context, which must be given again to decrypt; repeat for several.
    #[arg(long = "context", value_name = "NAME=VALUE")]
    context: Vec<Pair>,
    /// The plaintext; standard input by default.
    #[arg(long = "in", value_name = "FILE")]
    input: Option<PathBuf>,
    /// The file for the ciphertext; standard output by default.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write the format of the AWS Encryption SDK for small data too.
    #[arg(long)]
    envelope: bool,
}

pub(crate) async fn run(app: &App, args: EncryptArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let (key_id, encryption_context) = (args.key.name(), context(args.context));
    envelope::check_context(&encryption_context)?;
    let (mut plaintext, rest) = files::read_start(args.input.as_deref(), PLAINTEXT_BYTES_MAX + 1)?;
    if args.envelope || plaintext.len() > PLAINTEXT_BYTES_MAX {
        let all = plaintext.as_slice().chain(rest);
        return envelope::encrypt(app, key_id, encryption_context, all, args.out.as_deref()).await;
    }
    let request = EncryptRequest {
        key_id,
        plaintext: std::mem::take(&mut *plaintext),
        encryption_context,
        ..Default::default()
    };
    let reply = app.wait("encrypting", client.encrypt(request)).await?;
    let ciphertext = &reply.value.ciphertext_blob;
    let mut json = json!({ "key_id": reply.value.key_id });
    match &args.out {
        Some(path) => {
            files::write_output(Some(path), ciphertext, files::PUBLIC)?;
            json["out"] = json!(path);
        }
        None if app.output() == Format::Table => {
            return files::write_output(None, ciphertext, files::PUBLIC);
        }
        None => json["ciphertext"] = json!(STANDARD.encode(ciphertext)),
    }
    app.show(&with_meta(json, &reply), |_| Ok(()))
}
