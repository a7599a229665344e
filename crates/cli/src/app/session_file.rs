//! The file of `conclave login`, in the format of `credential_process` of the AWS SDKs.

use std::path::Path;

use conclave_client::settings::session_file::{FILE, parse};
use conclave_input::Input;
use conclave_proto::v1::AssumeRoleWithWebIdentityResponse;
use serde_json::json;

use crate::{error::CliError, files, time::utc_secs};

/// Refuses to put credentials over a file with other content.
pub(crate) fn require_replaceable(path: &Path) -> Result<(), CliError> {
    let has_content = path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    let text = || Input::open(path).ok()?.text(FILE).ok();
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
