//! The file of `conclave login`, in the format of `credential_process` of the AWS SDKs.

use std::path::Path;

use conclave_client::SessionCredentials;
use conclave_input::{Input, Limit};
use conclave_proto::v1::AssumeRoleWithWebIdentityResponse;
use serde_json::{Value, json};

use crate::{error::CliError, files, time::utc_secs};

const BYTES_MAX: usize = 16 << 10;
const HINT: &str = "give a file that `conclave login` wrote";

/// Refuses to put credentials over a file with other content.
pub(crate) fn require_replaceable(path: &Path) -> Result<(), CliError> {
    let has_content = path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    let limit = Limit::new("temporary credentials", BYTES_MAX);
    let text = || Input::open(path).ok()?.text(limit).ok();
    if has_content && text().is_none_or(|text| parse(&text).is_none()) {
        return Err(CliError::Usage(format!(
            "{} exists, and holds no temporary credentials; give another file with --out",
            path.display()
        )));
    }
    Ok(())
}

pub(crate) fn write(
    path: &Path,
    session: &AssumeRoleWithWebIdentityResponse,
) -> Result<(), CliError> {
    let json = json!({
        "Version": 1,
        "AccessKeyId": session.access_key_id,
        "SecretAccessKey": session.secret_access_key,
        "SessionToken": session.session_token,
        "Expiration": utc_secs((session.expiration_ms / 1000).cast_signed()),
    });
    files::write_output(Some(path), format!("{json:#}\n").as_bytes(), files::SECRET)
}

pub(super) fn read(path: &Path) -> Result<SessionCredentials, CliError> {
    let limit = Limit::new("temporary credentials", BYTES_MAX).with_hint(HINT);
    let text = Input::open_private(path)?.text(limit)?;
    parse(&text).ok_or_else(|| {
        CliError::Usage(format!("{} holds no temporary credentials; {HINT}", path.display()))
    })
}

fn parse(text: &str) -> Option<SessionCredentials> {
    let json: Value = serde_json::from_str(text).ok()?;
    SessionCredentials::new(json["SessionToken"].as_str()?, json["SecretAccessKey"].as_str()?)
}
