//! `conclave hsm check --store`: examines the objects of a key store, as a node would.

use std::path::Path;

use conclave_crypto::Secret;
use conclave_hsm::PinSource;
use conclave_key_store::{DeviceSettings, Examination, Store};
use conclave_kms::AwsEnum;
use conclave_kms::key_stores::{DeviceError, Login, ObjectLabel, StoreName};
use serde_json::json;

use super::pair_specs::describe_kind;
use super::token_args::{TokenArgs, read_pin, read_store};
use crate::{
    app::App,
    error::CliError,
    output::{lines, printable},
};

pub(super) async fn run(
    app: &App,
    config: &Path,
    name: &StoreName,
    token_args: &TokenArgs,
) -> Result<(), CliError> {
    let mut settings = read_store(config, name)?;
    let mut pin = Secret::zeroed(0);
    if let DeviceSettings::Token(token) = &mut settings.device {
        let source = token_args.require_pin()?;
        pin = read_pin(&source)?;
        if let PinSource::Env(variable) = source {
            token.hidden_variables.push(variable);
        }
    }
    let store = Store::new(settings, "check");
    let login = Login { pin, set_ms: 0 };
    let examine = async {
        // Unlike a stored PIN, a refused trial gets no advice about the cluster.
        store.try_pin(&login.pin).await?;
        let labels = store.list_labels(&login).await?;
        let examination = store.examine(&login, &labels).await?;
        Ok::<_, DeviceError>((labels, examination))
    };
    let (labels, examination) =
        app.wait("examining the store", examine).await.map_err(|error| {
            CliError::NotDone(printable(&format!("cannot examine the key store {name}: {error}")))
        })?;
    let unusable = examination.objects.iter().filter(|object| object.is_err()).count();
    show(app, name, &labels, &examination)?;
    match (labels.len(), unusable) {
        (0, _) => Err(CliError::NotDone(format!(
            "no label in the token begins with \"{name}.\"; run `conclave hsm create-key --label {name}.default`"
        ))),
        (_, 0) => Ok(()),
        (all, _) => {
            Err(CliError::NotDone(format!("a node cannot use {unusable} of {all} objects")))
        }
    }
}

fn show(
    app: &App,
    name: &StoreName,
    labels: &[ObjectLabel],
    examination: &Examination,
) -> Result<(), CliError> {
    let objects = || labels.iter().zip(&examination.objects);
    let is_usable = !labels.is_empty() && examination.objects.iter().all(Result::is_ok);
    let described = objects().map(|(label, object)| {
        let facts = object.as_ref().ok();
        json!({
            "label": label.as_str(),
            "spec": facts.map(|it| describe_kind(it.public_key.as_deref()).name()),
            "fingerprint": facts.map(|it| hex::encode(it.fingerprint)),
            "weaknesses": facts.map(|it| &it.weaknesses),
            "passed": facts.is_some(),
            "error": object.as_ref().err().map(ToString::to_string),
        })
    });
    let result = json!({
        "usable": is_usable,
        "store": name.as_str(),
        "device": examination.device,
        "objects": described.collect::<Vec<_>>(),
    });
    let width = labels.iter().map(|label| label.as_str().len()).max().unwrap_or(0);
    app.show(&result, |out| {
        let head = [("store", name.to_string()), ("device", examination.device.clone())];
        write!(out, "{}", lines(head))?;
        for (label, object) in objects() {
            let label = label.as_str();
            match object {
                Ok(facts) => {
                    let spec = describe_kind(facts.public_key.as_deref()).name();
                    let fingerprint = hex::encode(facts.fingerprint);
                    let (verdict, attributes) = match facts.weaknesses.as_slice() {
                        [] => ("ok", String::new()),
                        some => ("WEAK", format!("  {}", some.join(", "))),
                    };
                    writeln!(out, "{verdict:6} {label:width$}  {fingerprint}  {spec}{attributes}")?;
                }
                Err(error) => writeln!(out, "FAILED {label:width$}  {error}")?,
            }
        }
        match is_usable {
            true => writeln!(out, "Each object has passed a trial use."),
            false => Ok(()),
        }
    })
}
