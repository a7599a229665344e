//! `conclave operator prove`: shows the cluster that an operator share still exists.
//!
//! The command signs the current time with a key derived from the share, and sends only the
//! signature.

use std::path::PathBuf;

use conclave_proto::v1::{ProveShareRequest, ProveShareResponse};
use conclave_seal::operator::share_proof;
use serde_json::json;

use super::shares::parse_or_prompt;
use crate::{
    app::App,
    error::CliError,
    time::{now_ms, utc},
};

pub(super) async fn run(app: &App, share_files: &[PathBuf]) -> Result<(), CliError> {
    let (client, tls) = (app.client()?, app.tls()?);
    let mut proved = Vec::new();
    let mut files: Vec<_> = share_files.iter().map(|file| Some(file.as_path())).collect();
    if files.is_empty() {
        files.push(None);
    }
    for file in files {
        let share = parse_or_prompt(app, file)?;
        let proof = share_proof::sign(&share, tls.identity().name(), now_ms());
        let reply =
            app.wait("proving", client.prove_share(ProveShareRequest { proof: Some(proof) })).await;
        if let Some(file) = file.filter(|_| reply.is_err()) {
            app.print_warning(&format!("{} is not proved", file.display()));
        }
        let ProveShareResponse { share, valid_until_ms } = reply?.value;
        proved.push((share, utc(valid_until_ms)));
    }
    let json = proved.iter().map(|(share, until)| json!({ "share": share, "valid_until": until }));
    app.show(&json!({ "proved": json.collect::<Vec<_>>() }), |out| {
        for (share, until) in &proved {
            writeln!(out, "Operator share {share} is proved. Prove it again before {until}.")?;
        }
        Ok(())
    })
}
