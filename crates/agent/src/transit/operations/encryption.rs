//! The paths `encrypt`, `decrypt`, `rewrap` and `datakey`.

use serde_json::{Value, json};

use super::batch::{Batch, FailureStyle};
use super::cipher::Cipher;
use super::collector::Collector;
use crate::transit::keys::KeyDirectory;
use crate::transit::wire::{
    Fields, KeyName, PLAINTEXTS_BYTES_MAX, Reply, Result, Versioned, invalid, to_base64,
};

pub(crate) async fn encrypt(
    keys: &KeyDirectory,
    name: &KeyName,
    fields: &mut Fields,
) -> Result<Reply> {
    fields.refuse_flag("convergent_encryption", "every ciphertext has a random nonce")?;
    // Typed clients always send the type for a missing key, which only Vault would create.
    fields.text("type")?;
    let collector = &Collector::new(&*keys.cluster);
    let cipher = &Cipher::find(keys, name, collector).await?;
    let mut room = PLAINTEXTS_BYTES_MAX;
    let batch = Batch::parse(fields, |item| {
        let plaintext =
            item.bytes("plaintext")?.ok_or_else(|| invalid("missing plaintext to encrypt"))?;
        room = room.checked_sub(plaintext.len()).ok_or_else(|| {
            invalid(format!(
                "one request may encrypt {PLAINTEXTS_BYTES_MAX} bytes, because decrypt must take the result; encrypt locally, with a key from datakey"
            ))
        })?;
        Ok((plaintext, cipher.parse_context(item)?, item.key_version()?))
    })?;
    let perform = |(plaintext, pairs, version)| async move {
        cipher.encrypt(plaintext, pairs, version).await.map(to_json)
    };
    batch.run_together(collector, FailureStyle::in_status(json!({}), fields)?, perform).await
}

pub(crate) async fn decrypt(
    keys: &KeyDirectory,
    name: &KeyName,
    fields: &mut Fields,
) -> Result<Reply> {
    let collector = &Collector::new(&*keys.cluster);
    let cipher = &Cipher::find(keys, name, collector).await?;
    let batch =
        Batch::parse(fields, |item| Ok((parse_ciphertext(item)?, cipher.parse_context(item)?)))?;
    let perform = |(text, pairs)| async move {
        let plaintext = cipher.decrypt(&text, pairs).await?;
        Ok(json!({ "plaintext": to_base64(&plaintext) }))
    };
    batch
        .run_together(
            collector,
            FailureStyle::in_status(json!({ "plaintext": "" }), fields)?,
            perform,
        )
        .await
}

pub(crate) async fn rewrap(
    keys: &KeyDirectory,
    name: &KeyName,
    fields: &mut Fields,
) -> Result<Reply> {
    let collector = &Collector::new(&*keys.cluster);
    let cipher = &Cipher::find(keys, name, collector).await?;
    let batch = Batch::parse(fields, |item| {
        Ok((parse_ciphertext(item)?, cipher.parse_context(item)?, item.key_version()?))
    })?;
    let perform = |(text, pairs, version)| async move {
        cipher.rewrap(&text, pairs, version).await.map(to_json)
    };
    batch.run_together(collector, FailureStyle::in_items(json!({})), perform).await
}

pub(crate) async fn data_key(
    keys: &KeyDirectory,
    name: &KeyName,
    with_plaintext: bool,
    fields: &mut Fields,
) -> Result<Reply> {
    let default_len = parse_key_len(fields)?.unwrap_or(32);
    let collector = &Collector::new(&*keys.cluster);
    let cipher = &Cipher::find(keys, name, collector).await?;
    let batch = Batch::parse(fields, |item| {
        let len = parse_key_len(item)?.unwrap_or(default_len);
        Ok((len, cipher.parse_context(item)?, item.key_version()?))
    })?;
    let perform = |(len, pairs, version)| async move {
        let (text, plaintext) = cipher.data_key(len, pairs, version, with_plaintext).await?;
        let mut data = to_json(text);
        if let Some(plaintext) = plaintext {
            data["plaintext"] = to_base64(&plaintext).into();
        }
        Ok(data)
    };
    batch.run_together(collector, FailureStyle::in_status(json!({}), fields)?, perform).await
}

/// The field `bits`, in bytes.
fn parse_key_len(fields: &mut Fields) -> Result<Option<i32>> {
    match fields.number("bits")? {
        None => Ok(None),
        Some(128) => Ok(Some(16)),
        Some(256) => Ok(Some(32)),
        Some(512) => Ok(Some(64)),
        Some(_) => Err(invalid("invalid bit length; give 128, 256 or 512")),
    }
}

fn parse_ciphertext(fields: &mut Fields) -> Result<Versioned> {
    let text =
        fields.text("ciphertext")?.ok_or_else(|| invalid("missing ciphertext to decrypt"))?;
    Versioned::parse("ciphertext", &text)
}

fn to_json(text: Versioned) -> Value {
    json!({ "ciphertext": text.to_text(), "key_version": text.version })
}
