//! The description of a backup, and the domain id that authenticates backups.

use conclave_backup::Manifest;
use conclave_pki::domain::DomainId;
use serde_json::{Value, json};

use crate::{app::App, error::CliError, output::lines, time::utc};

pub(super) fn require_domain(app: &App) -> Result<DomainId, CliError> {
    let message = "no domain id to check the signature with; set CONCLAVE_DOMAIN_ID or --domain-id \
                   to the id that `conclave operator init` printed";
    app.domain().ok_or_else(|| CliError::Usage(message.to_owned()))
}

pub(super) fn to_text(manifest: &Manifest) -> String {
    lines([
        ("backup", manifest.id.clone()),
        ("audit log", manifest.checkpoint.origin.to_string()),
        ("time", utc(manifest.checkpoint.time_ms)),
        ("log index", manifest.log_index.to_string()),
        ("audit entries", manifest.checkpoint.size.to_string()),
        ("operator shares", format!("generation {}", manifest.operator_generation)),
    ])
}

pub(super) fn to_json(manifest: &Manifest) -> Value {
    let checkpoint = &manifest.checkpoint;
    json!({
        "id": manifest.id,
        "audit_origin": checkpoint.origin.as_str(),
        "time": utc(checkpoint.time_ms),
        "time_ms": checkpoint.time_ms,
        "log_index": manifest.log_index,
        "audit_size": checkpoint.size,
        "expect": format!("{}:{}", checkpoint.size, hex::encode(checkpoint.root)),
        "operator_generation": manifest.operator_generation,
        "snapshot_bytes": manifest.snapshot_bytes,
        "node": manifest.node,
        "version": manifest.version,
    })
}
