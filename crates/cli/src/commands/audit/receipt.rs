//! `conclave audit receipt` and `verify-receipt`: the proof that one operation is in the log.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use conclave_analysis::erasure::{ErasureProof, describe_outside};
use conclave_audit::{
    Head, Utc,
    action::AuditAction,
    erasure::{SCOPE, STORE_SCOPE},
    export::{DecryptedEntry, Line},
    receipt::{MAX_RECEIPT, Receipt},
};
use conclave_input::{InputError, Limit, read_text};
use conclave_inspect::audit::{AuditSource, ReceiptBuilder, fetch_receipt, find_request};
use conclave_proto::audit::Entry;
use serde_json::{Value, json};

use super::{
    history::{HistoryReader, unproven},
    list::outcome,
};
use crate::{
    app::App,
    error::CliError,
    files::{SECRET, write_output},
    output::{line_list, lines, or_dash},
};

/// The error for a request id with several entries names this many.
const MATCHES_SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct ReceiptArgs {
    /// The entry, as under INDEX in `audit list`. By default, the entry with --request-id.
    #[arg(long)]
    index: Option<u64>,
    /// Exports that contain the entry, oldest first. By default, the cluster's log is read.
    #[arg(long = "in", value_name = "FILE", num_args = 1..)]
    input: Vec<PathBuf>,
    /// The file to write.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub(super) async fn create(app: &App, args: &ReceiptArgs) -> Result<(), CliError> {
    let request_id = app.request_id_filter();
    if args.index.is_none() && request_id.is_empty() {
        return Err(CliError::Usage("name the entry with --request-id or --index".to_owned()));
    }
    // The file may be an export, and so the only copy of archived entries.
    if args.out.metadata().is_ok_and(|found| found.is_file() && found.len() > 0) {
        return Err(CliError::Usage(format!("{} exists; name a new file", args.out.display())));
    }
    let key = app.audit_key()?;
    let mut advice = "give an export that contains it";
    let mut fetched = None;
    if args.input.is_empty() {
        let source = app.audit_source(&app.client_without_request_id()?).await?;
        advice = match source.archive {
            Some(_) => {
                "the archive lacks it too, unless a recovery has left it in another history, which `conclave audit verify` names"
            }
            None => "for an archived entry, give --audit-archive, or the export with --in",
        };
        fetched = app.wait("reading the log", fetch(&source, args.index, &request_id)).await?;
    }
    let bytes = match fetched {
        Some(receipt) => receipt.encode(),
        None => build_from_export(app, args, request_id, advice).await?.encode(),
    };
    Receipt::verify(&bytes, &key).map_err(|error| CliError::Unproven(error.to_string()))?;
    write_output(Some(&args.out), &bytes, SECRET)?;
    show(app, &bytes)
}

/// Asks a node or the archive for the receipt. `None` leaves the answer to an export, so that a search is never
/// the reason for "no such entry".
async fn fetch(
    source: &AuditSource,
    index: Option<u64>,
    request_id: &str,
) -> Result<Option<Receipt>, CliError> {
    let mut matches = match index {
        Some(index) => BTreeSet::from([index]),
        None => {
            find_request(&(&source.client).into(), request_id, MATCHES_SHOWN_MAX as u64).await?
        }
    };
    if let Some(archive) = source.archive.as_ref().filter(|_| matches.is_empty()) {
        matches = find_request(source, request_id, MATCHES_SHOWN_MAX as u64).await?;
        if matches.is_empty() && !archive.gaps().is_empty() {
            return Err(archive.incomplete().into());
        }
    }
    refuse_several(&matches)?;
    let Some(index) = matches.first() else { return Ok(None) };
    let receipt = match (fetch_receipt(&source.client, *index).await?, &source.archive) {
        (None, Some(archive)) => archive.receipt(*index).await?,
        (kept, _) => kept,
    };
    Ok(receipt.filter(|it| request_id.is_empty() || it.entry.entry.request_id == request_id))
}

/// Reads and verifies the given exports, or else the cluster's whole log.
async fn build_from_export(
    app: &App,
    args: &ReceiptArgs,
    request_id: String,
    advice: &str,
) -> Result<Receipt, CliError> {
    let wanted = match (args.index, request_id.as_str()) {
        (Some(index), "") => format!("index {index}"),
        (Some(index), id) => format!("index {index} and request id {id}"),
        (None, id) => format!("request id {id}"),
    };
    let mut builder = ReceiptBuilder::new(args.index, request_id).signed_by(app.audit_key()?);
    let mut history = HistoryReader::partial(app)?;
    let visit = |line: &Line, before: Option<&Head>| builder.visit(line, before);
    if args.input.is_empty() {
        let client = app.client_without_request_id()?;
        app.wait("reading the log", history.read_cluster(&client, visit)).await?;
    } else {
        history.read_files(&args.input, visit)?;
    }
    let report = history.verifier.finish()?;
    refuse_several(&builder.matches)?;
    builder.complete.ok_or_else(|| {
        CliError::NotDone(format!(
            "no such entry from {} to {}: {wanted}; {advice}",
            report.first,
            report.checkpoint.size.saturating_sub(1)
        ))
    })
}

fn refuse_several(matches: &BTreeSet<u64>) -> Result<(), CliError> {
    if matches.len() > 1 {
        let indexes: Vec<_> = matches.iter().take(MATCHES_SHOWN_MAX).collect();
        return Err(CliError::Usage(format!(
            "several entries have this request id; choose with --index among {indexes:?}"
        )));
    }
    Ok(())
}

pub(super) fn verify(app: &App, path: &Path) -> Result<(), CliError> {
    let text = match read_text(path, Limit::new("a receipt", MAX_RECEIPT)) {
        Err(error @ InputError::NotText { .. }) => return Err(unproven(error)),
        read => read?,
    };
    let lines = text.lines().filter(|line| !line.trim_ascii().is_empty());
    let clean: String = lines.flat_map(|line| [line, "\n"]).collect();
    show(app, clean.as_bytes()).map_err(|error| match error {
        CliError::Unproven(problem) => CliError::Unproven(format!("{}: {problem}", path.display())),
        other => other,
    })
}

/// Verifies a receipt and shows the operation.
fn show(app: &App, bytes: &[u8]) -> Result<(), CliError> {
    let verified = Receipt::verify(bytes, &app.audit_key()?);
    let (receipt, checkpoint) = verified.map_err(|error| CliError::Unproven(error.to_string()))?;
    let DecryptedEntry { index, data, entry, .. } = &receipt.entry;
    let json = json!({
        "verified": true,
        "origin": checkpoint.origin.as_str(),
        "index": index,
        "time_ms": data.time_ms,
        "principal": entry.principal,
        "action": entry.action,
        "resources": entry.resources,
        "outcome": outcome(entry),
        "request_id": entry.request_id,
        "erasure": erasure_json(entry),
        "expect": format!("{}:{}", checkpoint.size, hex::encode(checkpoint.root)),
    });
    app.show(&json, |out| {
        let text = lines([
            ("time", Utc(data.time_ms).to_string()),
            ("principal", or_dash(&entry.principal)),
            ("action", entry.action.clone()),
            ("resources", or_dash(&entry.resources.join(", "))),
            ("outcome", outcome(entry).to_owned()),
            ("request id", or_dash(&entry.request_id)),
        ]);
        let (origin, size) = (&checkpoint.origin, checkpoint.size);
        writeln!(out, "{text}Proven: entry {index} of {origin}, signed at {size} entries.")?;
        write!(out, "{}", describe_erasure(entry, data.time_ms))
    })
}

/// Null unless the entry proves an erasure.
fn erasure_json(entry: &Entry) -> Value {
    let Some(proof) = ErasureProof::of(entry) else { return Value::Null };
    let mut json = json!({
        "members": proof.members,
        "outside": proof.outside,
        "scope": SCOPE,
        "destroyed_ms": proof.destroyed_ms,
    });
    if !proof.store_objects.is_empty() {
        json["key_store"] = json!({ "objects": proof.store_objects, "scope": STORE_SCOPE });
    }
    json
}

/// What an entry `EraseKey` from `time_ms` proves. Empty for any other action.
fn describe_erasure(entry: &Entry, time_ms: u64) -> String {
    if AuditAction::of(entry) != Some(AuditAction::EraseKey) {
        return String::new();
    }
    let Some(proof) = ErasureProof::of(entry) else {
        return "\nThis entry records only an attempt, and proves no erasure.\n".to_owned();
    };
    let mut fields = vec![
        ("erased key", proof.key.to_owned()),
        ("destroyed", Utc(proof.destroyed_ms).to_string()),
        ("erased", Utc(time_ms).to_string()),
        ("members", proof.members.join(", ")),
        ("scope", SCOPE.to_owned()),
    ];
    if !proof.store_objects.is_empty() {
        fields.push(("objects", proof.store_objects.join(", ")));
        fields.push(("key store", STORE_SCOPE.to_owned()));
    }
    fields.extend(describe_outside(&proof.outside).into_iter().map(|phrase| ("outside", phrase)));
    format!(
        "\n{}The entry speaks only of its own time. The key can come back later, from a copy outside the cluster.\n",
        line_list(&fields)
    )
}

#[cfg(test)]
mod tests {
    use conclave_audit::erasure::{DESTROYED_MS, MEMBERS, OUTSIDE, Outside, STORE_OBJECTS};
    use conclave_proto::audit::{Outcome, Pair};

    use super::*;

    fn erasure(outcome: Outcome) -> Entry {
        let parameters = [(DESTROYED_MS, "7"), (MEMBERS, "n1,n2"), (OUTSIDE, "imported,tape")]
            .map(|(name, value)| Pair { name: name.to_owned(), value: value.to_owned() });
        Entry {
            principal: "node/n1".to_owned(),
            action: AuditAction::EraseKey.name().to_owned(),
            resources: vec!["arn:key/1".to_owned()],
            parameters: parameters.into(),
            outcome: outcome.into(),
            ..Entry::default()
        }
    }

    #[test]
    fn the_receipt_of_an_erasure_states_its_scope() {
        let entry = erasure(Outcome::Success);
        let text = describe_erasure(&entry, 951_782_400_000);
        let imported = Outside::Imported.describe();
        for part in ["arn:key/1", "2000-02-29", "n1, n2", SCOPE, imported, "(tape)", "own time"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let expected = json!({
            "members": ["n1", "n2"], "outside": ["imported", "tape"], "scope": SCOPE, "destroyed_ms": 7,
        });
        assert_eq!(erasure_json(&entry), expected);
    }

    #[test]
    fn the_receipt_for_a_key_of_a_store_names_the_objects_that_stay() {
        let mut entry = erasure(Outcome::Success);
        assert!(!describe_erasure(&entry, 1).contains(STORE_SCOPE));
        entry.parameters.push(Pair { name: STORE_OBJECTS.into(), value: "main.a,main.b".into() });
        let text = describe_erasure(&entry, 1);
        assert!(text.contains("main.a, main.b") && text.contains(STORE_SCOPE), "{text}");
        assert_eq!(erasure_json(&entry)["key_store"]["objects"], json!(["main.a", "main.b"]));
    }

    #[test]
    fn the_receipt_of_a_failed_erasure_says_that_it_proves_none() {
        for outcome in [Outcome::Refused, Outcome::Denied] {
            let entry = erasure(outcome);
            let text = describe_erasure(&entry, 1);
            assert!(text.contains("proves no erasure") && !text.contains(SCOPE), "{text}");
            assert_eq!(erasure_json(&entry), Value::Null);
        }
        assert_eq!(describe_erasure(&Entry::default(), 1), "");
    }
}
