//! Envelope encryption for `conclave encrypt` and `conclave decrypt`: the cluster generates or
//! decrypts a data key, and this process streams the data.

use std::io::{self, Read, Write};
use std::path::Path;

use conclave_client::{Client, ClientError, Reply};
use conclave_crypto::{Key, Secret, SystemEntropy};
use conclave_envelope::{
    Context, DATA_KEY_MARKER, Decryptor, EncryptedDataKey, EnvelopeError, RESERVED_PREFIX,
};
use conclave_platform::Visibility;
use conclave_proto::v1::{DecryptRequest, DecryptResponse, GenerateDataKeyRequest};
use serde_json::json;

use crate::{
    app::App,
    error::CliError,
    files::{self, AtomicFile},
    output::{Format, printable, with_meta},
};

/// Refuses a context with a name that marks a data key.
pub(super) fn check_context(context: &Context) -> Result<(), CliError> {
    match context.keys().find(|name| is_reserved(name)) {
        Some(name) => {
            Err(CliError::Usage(format!("the name {name} is reserved; choose another --context")))
        }
        None => Ok(()),
    }
}

fn is_reserved(name: &str) -> bool {
    name == DATA_KEY_MARKER || name.starts_with(RESERVED_PREFIX)
}

pub(super) async fn encrypt(
    app: &App,
    key_id: String,
    mut context: Context,
    plaintext: impl Read,
    out: Option<&Path>,
) -> Result<(), CliError> {
    context.insert(DATA_KEY_MARKER.to_owned(), String::new());
    let (client, output) = (app.client()?, Output::open(app, out, files::PUBLIC)?);
    let request = GenerateDataKeyRequest {
        key_id,
        number_of_bytes: Some(32),
        encryption_context: context.clone(),
        ..Default::default()
    };
    let mut reply = app.wait("generating a data key", client.generate_data_key(request)).await?;
    let data_key = take_data_key(&mut reply.value.plaintext)?;
    let key_arn = reply.value.key_id.clone();
    let encrypted = EncryptedDataKey { key_arn, ciphertext: reply.value.ciphertext_blob.clone() };
    output.write(|message| {
        conclave_envelope::encrypt(
            &data_key,
            encrypted,
            context,
            &mut SystemEntropy,
            plaintext,
            message,
        )
    })?;
    app.show(&with_meta(json!({ "key_id": reply.value.key_id, "out": out }), &reply), |_| Ok(()))
}

/// The message contains its context. The caller must still name the context, as for a small
/// ciphertext, because only the caller knows which message is expected.
pub(super) async fn decrypt(
    app: &App,
    key_id: Option<String>,
    context: &Context,
    allow_unsigned: bool,
    message: impl Read,
    out: Option<&Path>,
) -> Result<(), CliError> {
    let (client, output) = (app.client()?, Output::open(app, out, files::SECRET)?);
    let decryptor = Decryptor::new(message)?;
    if !allow_unsigned && !decryptor.context().keys().any(|name| is_reserved(name)) {
        return Err(CliError::NotDone(
            "the message is unsigned, and not from `conclave encrypt`. If you expect such a message from the AWS Encryption SDK, give --allow-unsigned".to_owned(),
        ));
    }
    let chosen = decryptor.context().iter().filter(|(name, _)| !is_reserved(name));
    if !chosen.clone().eq(context) {
        let pairs: Vec<_> = chosen.map(|(name, value)| format!("{name}={value}")).collect();
        return Err(CliError::NotDone(format!(
            "the message has another encryption context: [{}]. If you expect this message, give each pair with --context",
            printable(&pairs.join(", "))
        )));
    }
    let mut reply = decrypt_data_key(app, &client, key_id, &decryptor).await?;
    let data_key = take_data_key(&mut reply.value.plaintext)?;
    output.write(|plaintext| decryptor.decrypt(&data_key, plaintext))?;
    app.show(&with_meta(json!({ "key_id": reply.value.key_id, "out": out }), &reply), |_| Ok(()))
}

/// Tries the copies of the data key in turn. Some copies may belong to another KMS.
///
/// The message never chooses the domain, because anybody can write an ARN into a message.
async fn decrypt_data_key(
    app: &App,
    client: &Client,
    key_id: Option<String>,
    decryptor: &Decryptor<impl Read>,
) -> Result<Reply<DecryptResponse>, CliError> {
    let (mut refusal, mut foreign) = (None, None);
    for EncryptedDataKey { key_arn, ciphertext } in decryptor.data_keys() {
        let key_id = match key_id.clone().map_or_else(|| app.localize_key(key_arn), Ok) {
            Ok(key_id) => key_id,
            Err(error) => {
                foreign.get_or_insert(error);
                continue;
            }
        };
        let request = DecryptRequest {
            ciphertext_blob: ciphertext.clone(),
            encryption_context: decryptor.context().clone(),
            key_id,
            ..Default::default()
        };
        match app.wait("decrypting the data key", client.decrypt(request)).await {
            Err(refused @ ClientError::Refused(_)) => refusal = Some(refused.into()),
            decided => return Ok(decided?),
        }
    }
    let unsupported = || EnvelopeError::Unsupported("a message without a data key from a KMS");
    Err(refusal.or(foreign).unwrap_or_else(|| unsupported().into()))
}

fn take_data_key(plaintext: &mut Vec<u8>) -> Result<Key, CliError> {
    let secret = Secret::from_vec(std::mem::take(plaintext));
    Key::from_secret(&secret)
        .map_err(|_| EnvelopeError::Damaged("the data key does not have 32 bytes").into())
}

/// A file that appears only after a success, or `None` for standard output.
struct Output(Option<AtomicFile>);

impl Output {
    fn open(app: &App, path: Option<&Path>, visibility: Visibility) -> Result<Self, CliError> {
        if path.is_none() && app.output() == Format::Json {
            return Err(CliError::Usage(
                "streamed data does not fit into JSON; give --out FILE".to_owned(),
            ));
        }
        path.map(|path| AtomicFile::create(path, visibility)).transpose().map(Self)
    }

    fn write(
        self,
        stream: impl FnOnce(&mut dyn Write) -> Result<(), EnvelopeError>,
    ) -> Result<(), CliError> {
        let Some(mut file) = self.0 else {
            let mut stdout = io::stdout().lock();
            stream(&mut stdout)?;
            return stdout.flush().map_err(CliError::Stdout);
        };
        stream(file.writer())?;
        file.commit()
    }
}
