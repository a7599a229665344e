//! `conclave re-encrypt`: moves a ciphertext to the current version of its key, or changes its key
//! or context. The plaintext never leaves the cluster.

use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_proto::RefusalCause;
use conclave_proto::v1::ReEncryptRequest;
use serde_json::json;

use crate::{
    app::App,
    commands::crypto::{
        decrypt::{check_size, read_ciphertext},
        re_encrypt_lines,
        source_key::own_key_of,
    },
    error::CliError,
    files,
    key_arg::parse_key,
    output::{Format, with_meta},
    values::{Pair, context},
};

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
pub(crate) struct ReEncryptArgs {
    /// The new key: an id, an ARN, or an alias with or without `alias/`. By default, each
    /// ciphertext keeps its key, which must belong to your account.
    #[arg(long, value_name = "KEY", value_parser = parse_key)]
    to: Option<String>,
    /// A pair of the original encryption context; repeat for several.
    #[arg(long = "context", value_name = "NAME=VALUE")]
    context: Vec<Pair>,
    /// A pair of the new encryption context; repeat for several. Without this flag and --to, the
    /// context stays the same.
    #[arg(long = "to-context", value_name = "NAME=VALUE")]
    to_context: Vec<Pair>,
    /// The ciphertext; standard input by default.
    #[arg(long = "in", value_name = "FILE")]
    input: Option<PathBuf>,
    /// The file for the new ciphertext; standard output by default.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Re-encrypt any number of ciphertexts, one on each line.
    ///
    /// A line is base64 or hex, or a JSON object with the field `ciphertext`. The pairs in the
    /// object's field `context` belong to both contexts. The output has the same lines with the new
    /// ciphertexts, each in its old form, so a column that a database has exported can be imported
    /// again. A null stays as it is. A line that fails is named and stays unchanged, and the exit
    /// code is not 0. The output is UTF-8 with LF line ends, and only you may read the file of --out.
    #[arg(long)]
    lines: bool,
}

pub(crate) async fn run(app: &App, args: ReEncryptArgs) -> Result<(), CliError> {
    let keeps_context = args.to.is_none() && args.to_context.is_empty();
    let to_context = if keeps_context { args.context.clone() } else { args.to_context };
    // An empty destination stands for the key of each ciphertext.
    let template = ReEncryptRequest {
        source_encryption_context: context(args.context),
        destination_key_id: args.to.unwrap_or_default(),
        destination_encryption_context: context(to_context),
        ..Default::default()
    };
    if args.lines {
        let (input, out) = (args.input.as_deref(), args.out.as_deref());
        return re_encrypt_lines::run(app, template, input, out).await;
    }
    let client = app.client()?;
    let (ciphertext, _) = read_ciphertext(args.input.as_deref())?;
    // The tag of a message's header covers the encrypted data key. A new tag would need the
    // plaintext data key in this process, and would repeat an AES-GCM nonce.
    if conclave_envelope::is_message(&ciphertext) {
        return Err(CliError::NotDone(
            "the input is a message of the AWS Encryption SDK, encrypted under a data key, and the cluster cannot re-encrypt this format. Run `conclave decrypt`, and then `conclave encrypt` with the new key".to_owned(),
        ));
    }
    // No ciphertext is plain text.
    if ciphertext.is_ascii() && ciphertext.trim_ascii().contains(&b'\n') {
        app.print_warning(
            "warning: the input has several lines; for one ciphertext on each, give --lines",
        );
    }
    check_size(&ciphertext)?;
    let mut request = ReEncryptRequest { ciphertext_blob: ciphertext, ..template };
    let keeps_key = request.destination_key_id.is_empty();
    if keeps_key {
        request.destination_key_id = own_key_of(&request.ciphertext_blob)
            .map_err(|problem| CliError::NotDone(problem.to_owned()))?;
    }
    let reply = match app.wait("re-encrypting", client.re_encrypt(request)).await {
        Err(refusal) if keeps_key && matches!(refusal.cause(), Some(RefusalCause::UnknownKey)) => {
            let hint = "Without --to, the new key is looked up in your own account. If another \
                        account shares the key with you, pass `--to ARN`.";
            return Err(CliError::Hinted(Box::new(CliError::Client(refusal)), hint));
        }
        result => result?,
    };
    let ciphertext = &reply.value.ciphertext_blob;
    let mut json =
        json!({ "key_id": reply.value.key_id, "source_key_id": reply.value.source_key_id });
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
