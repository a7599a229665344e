//! The report of a past drill.
//!
//! The cluster keeps only the digest of the JSON report. The file is in the console's directory of
//! reports, or the person chooses it in the browser. The page draws the JSON itself, because the
//! HTML report has an inline style, which the content security policy refuses.

use std::path::{Path, PathBuf};

use conclave_analysis::drill::Summary;
use conclave_crypto::sha256;
use conclave_input::{Limit, read_bytes};
use conclave_neighbour::Neighbour;
use conclave_proto::v1::ListDrillsRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::call::Call;
use crate::{error::CallError, web::response::CallResult};

/// Far more than the 2,000 samples of the longest drill need.
const REPORT_BYTES_MAX: usize = 1 << 20;
const REPORT_FILE: Limit = Limit::new("the report of a drill", REPORT_BYTES_MAX);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReportRequest {
    id: String,
    /// The content of the file that the person has chosen.
    text: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct PastDrill {
    drill: Summary,
    #[cfg_attr(test, ts(as = "Option<crate::drill::DrillReport>"))]
    report: Option<Value>,
    /// Why there is no report.
    problem: Option<String>,
}

pub(super) async fn show(
    call: Call,
    ReportRequest { id, text }: ReportRequest,
) -> CallResult<PastDrill> {
    // The listing also makes the nodes decide whether the person may see drills.
    let drills = Summary::list(call.client().list_drills(ListDrillsRequest {}).await?.value);
    let drill = drills.into_iter().find(|drill| drill.id == id).ok_or_else(|| {
        CallError::not_found("The cluster keeps only the latest drills of each kind, and not this.")
    })?;
    let content = match (text, &call.domain.certificate) {
        _ if drill.report_sha256.is_empty() => Err("The drill has recorded no report.".to_owned()),
        (Some(text), _) => Ok(text.into_bytes()),
        (None, None) => Err("A team console has no reports on its machine.".to_owned()),
        (None, Some(certificate)) => {
            let dir = certificate.drills.report_dir().to_owned();
            let neighbour = Neighbour::new(format!("the directory {}", dir.display()));
            let read = neighbour.call(move || read_report(&dir, &id));
            read.await.map_err(CallError::not_done)?
        }
    };
    Ok(match content.and_then(|content| verify(&content, &drill.report_sha256)) {
        Ok(report) => PastDrill { drill, report: Some(report), problem: None },
        Err(problem) => PastDrill { drill, report: None, problem: Some(problem) },
    })
}

fn read_report(dir: &Path, id: &str) -> Result<Vec<u8>, String> {
    // The default is `.`, which means nothing in a browser.
    let shown = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let missing = || format!("The directory {} has no report of this drill.", shown.display());
    let path = find_report(dir, id).ok_or_else(missing)?;
    read_bytes(&path, REPORT_FILE).map(|bytes| bytes.to_vec()).map_err(|error| error.to_string())
}

/// The name of a report also has the day of its start by another clock, so it needs a search.
fn find_report(dir: &Path, id: &str) -> Option<PathBuf> {
    let end = format!("-{id}.json");
    let is_report = |name: &str| name.starts_with("drill-") && name.ends_with(&end);
    let mut entries = dir.read_dir().ok()?.flatten();
    let found = entries.find(|entry| entry.file_name().to_str().is_some_and(is_report));
    found.map(|entry| entry.path()).filter(|path| path.is_file())
}

fn verify(content: &[u8], recorded_sha256: &str) -> Result<Value, String> {
    if hex::encode(sha256(&[content])) != recorded_sha256 {
        return Err("The file does not have the recorded digest: it was changed, or it is not \
                    the JSON report of this drill."
            .to_owned());
    }
    serde_json::from_slice(content).map_err(|error| format!("The report is not JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_recorded_bytes_pass_as_the_report() {
        let report = "{\"verdict\": \"failed\"}\n";
        let digest = hex::encode(sha256(&[report.as_bytes()]));
        assert_eq!(verify(report.as_bytes(), &digest), Ok(json!({ "verdict": "failed" })));
        for changed in [report.replace("failed", "succeeded").as_str(), report.trim_end(), ""] {
            assert!(verify(changed.as_bytes(), &digest).is_err(), "{changed:?}");
        }
    }
}
