//! `conclave decrypt`.

use std::io::Read;
use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_proto::v1::DecryptRequest;
use serde::Serialize;
use zeroize::Zeroizing;

use super::envelope;
use crate::{
    app::App,
    error::CliError,
    files,
    key_arg::OptionalKeyArg,
    output::{Format, revision},
    values::{Pair, context},
};

/// Enough for the largest plaintext plus the overhead of the ciphertext format.
const CIPHERTEXT_BYTES_MAX: usize = 16 * 1024;
const CIPHERTEXT_HINT: &str = "the cluster takes only its own small ciphertexts. `conclave decrypt` also reads messages of the AWS Encryption SDK with key commitment";

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
pub(crate) struct DecryptArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    /// A pair of the original encryption context; repeat for several.
    #[arg(long = "context", value_name = "NAME=VALUE")]
    context: Vec<Pair>,
    /// The ciphertext; standard input by default.
    #[arg(long = "in", value_name = "FILE")]
    input: Option<PathBuf>,
    /// The file for the plaintext, written with mode 600; standard output by default.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Also accept an unsigned message from the AWS Encryption SDK. Whoever knows a plaintext of 32
    /// bytes with its ciphertext, for the same key and context, can forge such a message.
    #[arg(long)]
    allow_unsigned: bool,
}

#[derive(Serialize)]
struct Decrypted<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    plaintext: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    out: Option<&'a PathBuf>,
    key_id: &'a str,
    request_id: &'a str,
    revision: Option<String>,
}

pub(crate) async fn run(app: &App, args: DecryptArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let encryption_context = context(args.context);
    let key_id = match args.key.name() {
        Some(key) if app.has_profiles() => Some(app.localize_key(&key)?),
        key => key,
    };
    let (ciphertext, rest) = read_ciphertext(args.input.as_deref())?;
    if conclave_envelope::is_message(&ciphertext) {
        let all = ciphertext.as_slice().chain(rest);
        return envelope::decrypt(
            app,
            key_id,
            &encryption_context,
            args.allow_unsigned,
            all,
            args.out.as_deref(),
        )
        .await;
    }
    check_size(&ciphertext)?;
    let request = DecryptRequest {
        ciphertext_blob: ciphertext,
        encryption_context,
        key_id: key_id.unwrap_or_default(),
        ..Default::default()
    };
    let mut reply = app.wait("decrypting", client.decrypt(request)).await?;
    let plaintext = Zeroizing::new(std::mem::take(&mut reply.value.plaintext));
    let mut encoded = None;
    match &args.out {
        Some(path) => files::write_output(Some(path), &plaintext, files::SECRET)?,
        None if app.output() == Format::Table => {
            return files::write_output(None, &plaintext, files::SECRET);
        }
        None => encoded = Some(Zeroizing::new(STANDARD.encode(&*plaintext))),
    }
    let decrypted = Decrypted {
        plaintext: encoded.as_ref().map(|text| text.as_str()),
        out: args.out.as_ref(),
        key_id: &reply.value.key_id,
        request_id: reply.request_id.as_str(),
        revision: revision(&reply),
    };
    app.show(&decrypted, |_| Ok(()))
}

/// The start of a ciphertext, and the unread rest. A small ciphertext may be in a printed form.
pub(super) fn read_ciphertext(
    path: Option<&std::path::Path>,
) -> Result<(Vec<u8>, impl Read + use<>), CliError> {
    use files::printed::{CIPHERTEXT_FIELDS, binary_value};
    let (start, rest) = files::read_start(path, CIPHERTEXT_BYTES_MAX + 1)?;
    match start.len() > CIPHERTEXT_BYTES_MAX {
        true => Ok((start.to_vec(), rest)),
        false => Ok((binary_value(&start, &CIPHERTEXT_FIELDS), rest)),
    }
}

/// Refuses an input that is too large for a ciphertext of the cluster.
pub(super) fn check_size(ciphertext: &[u8]) -> Result<(), CliError> {
    if ciphertext.len() > CIPHERTEXT_BYTES_MAX {
        return Err(CliError::InputTooLarge {
            bytes_max: CIPHERTEXT_BYTES_MAX,
            hint: CIPHERTEXT_HINT,
        });
    }
    Ok(())
}
