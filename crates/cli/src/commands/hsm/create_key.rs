//! `conclave hsm create-key`: creates an object of a key store in a token, without a cluster.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use clap::Args;
use conclave_crypto::Secret;
use conclave_hsm::store::{CreatedObject, NewObject, StoreError, create_object};
use conclave_hsm::{HsmError, IvSource, KeyLabel, Settings};
use conclave_input::{Limit, decode_text};
use conclave_key_store::DeviceSettings;
use conclave_kms::AwsEnum;
use conclave_kms::key_stores::ObjectLabel;
use serde_json::json;

use super::pair_specs::{describe_kind, parse_spec};
use super::token_args::{TokenArgs, read_pin, read_store, usage};
use crate::{
    app::App,
    error::CliError,
    files,
    output::{lines, printable},
};

const SECRET_LEN: usize = 32;
const SECRET_FILE_BYTES_MAX: usize = 1024;
const SECRET_FILE: Limit = Limit::new("a file with an HSM secret", SECRET_FILE_BYTES_MAX);

#[derive(Debug, Args)]
pub(crate) struct CreateKeyArgs {
    /// The store's name, a dot, and the object's name. A new store needs STORE.default.
    #[arg(long, value_name = "STORE.NAME", value_parser = ObjectLabel::parse)]
    label: ObjectLabel,
    /// Create a signing pair of this key spec, such as ECC_NIST_P384, instead of a secret.
    #[arg(long, value_name = "SPEC")]
    spec: Option<String>,
    /// Import this secret of 32 bytes, for tokens that cannot clone: hex, base64 or the raw bytes.
    #[arg(long = "in", value_name = "FILE", conflicts_with = "spec")]
    file: Option<PathBuf>,
    /// A node's configuration with the store's section.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    token: TokenArgs,
}

pub(super) async fn run(app: &App, args: CreateKeyArgs) -> Result<(), CliError> {
    let CreateKeyArgs { label, spec, file, config, token } = args;
    let pair = spec.as_deref().map(parse_spec).transpose().map_err(CliError::Usage)?.flatten();
    let value = file.as_deref().map(read_secret).transpose()?;
    let (settings, place) = match config {
        Some(path) => {
            (store_token(&path, &label, &token)?, format!("key_stores.{}", label.store()))
        }
        None => (token.into_settings(IvSource::Node)?, "the flags".to_owned()),
    };
    read_pin(&settings.pin)?;
    let key_label: KeyLabel = label.as_str().parse().expect("an object's label is a key's label");
    let create = tokio::task::spawn_blocking(move || {
        let secret = value.as_ref().map_or(NewObject::Secret, NewObject::ImportedSecret);
        create_object(&settings, &key_label, pair.map_or(secret, NewObject::Pair))
    });
    let created = app.wait("creating the object; an RSA pair can take minutes", create).await;
    let created = created.map_err(|error| CliError::NotDone(error.to_string()))?;
    let created =
        created.map_err(|error| CliError::NotDone(printable(&explain(&error, &place))))?;
    if !created.weaknesses.is_empty() {
        app.print_warning(&format!(
            "warning: this token leaves {label} {}; protect it with the token's own policy, and give the nodes a role that only uses objects",
            created.weaknesses.join(" and ")
        ));
    }
    show(app, &label, &created, file.as_deref())
}

fn store_token(path: &Path, label: &ObjectLabel, args: &TokenArgs) -> Result<Settings, CliError> {
    let name = label.store();
    let DeviceSettings::Token(token) = read_store(path, &name)?.device else {
        return Err(usage(&format!(
            "the store {name} is another KMS; create an HMAC_256 key there, and put its ARN into [key_stores.{name}]"
        )));
    };
    let pin = args.require_pin()?;
    Ok(Settings { module: token.module, token: token.token, pin, iv: IvSource::Node })
}

fn read_secret(path: &Path) -> Result<Secret, CliError> {
    // After sudo, the pipe belongs to another user, and cannot be opened again.
    let file = Some(path).filter(|path| *path != Path::new("/dev/stdin"));
    decode_secret(&files::read_input(file, SECRET_FILE)?).ok_or_else(|| {
        usage(&format!(
            "{} must have exactly {SECRET_LEN} random bytes: as 64 hex digits, as base64, or raw without a line end; `openssl rand -hex 32` makes such a secret",
            path.display()
        ))
    })
}

fn decode_secret(content: &[u8]) -> Option<Secret> {
    // Random bytes are never all ASCII. Such a file has a password, or a shorter key in hex.
    if content.len() == SECRET_LEN && !content.is_ascii() {
        return Some(Secret::copy_from(content));
    }
    let mut text = decode_text(content).ok()?;
    text.retain(|character| !character.is_whitespace());
    let bytes = hex::decode(&*text).ok();
    let bytes = bytes.or_else(|| STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok())?;
    Some(Secret::from_vec(bytes)).filter(|secret| secret.len() == SECRET_LEN)
}

fn explain(error: &HsmError, place: &str) -> String {
    match error {
        HsmError::PinRefused { pin_source } => {
            format!("the token refused the PIN in {pin_source}; a few wrong PINs lock the token")
        }
        other => StoreError::of_login(other, place).to_string(),
    }
}

fn show(
    app: &App,
    label: &ObjectLabel,
    created: &CreatedObject,
    imported_from: Option<&Path>,
) -> Result<(), CliError> {
    let CreatedObject { token, report, weaknesses } = created;
    let spec = describe_kind(report.public_key.as_deref()).name();
    let fingerprint = hex::encode(report.fingerprint);
    let result = json!({
        "label": label.as_str(),
        "spec": spec,
        "fingerprint": fingerprint,
        "weaknesses": weaknesses,
        "device": token.to_string(),
    });
    let loss = match report.public_key {
        Some(_) => "If every copy of this pair is lost, its key can never sign again.",
        None => {
            "If every copy of this secret is lost, so are all keys that use it, and their data."
        }
    };
    app.show(&result, |out| {
        let rows = [
            ("label", label.to_string()),
            ("spec", spec.to_owned()),
            ("fingerprint", fingerprint.clone()),
            ("token", token.to_string()),
        ];
        write!(out, "{}", lines(rows))?;
        writeln!(out, "{loss} No backup of Conclave contains it.")?;
        match imported_from {
            Some(_) => writeln!(
                out,
                "Import it into every node's token. Then keep its file offline, and never on a node."
            ),
            None => {
                writeln!(out, "Back it up and clone it with the vendor's tools before you use it.")
            }
        }
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn a_secret_has_three_forms_and_a_shorter_key_is_never_taken_as_raw() {
        let value: [u8; 32] = std::array::from_fn(|index| 7 * index as u8);
        let hex = hex::encode(value);
        for form in [
            value.to_vec(),
            format!("\u{feff}{}\r\n", hex.to_uppercase()).into_bytes(),
            format!("{}\n{}\n", &hex[..60], &hex[60..]).into_bytes(),
            format!("{}\n", STANDARD.encode(value)).into_bytes(),
        ] {
            assert_eq!(decode_secret(&form).unwrap().expose(), value);
        }
        let with_line_end = [&value[..], b"\n"].concat();
        for wrong in [&hex.as_bytes()[..32], &hex.as_bytes()[..62], &with_line_end, b""] {
            assert!(decode_secret(wrong).is_none());
        }
    }
}
