//! `conclave operator prove`: shows the cluster that an operator share still exists.
//!
//! The command signs the current time with a key derived from the share, and sends only the
//! signature.

use std::path::PathBuf;

use conclave_proto::v1::{ProveShareRequest, ProveShareResponse};
use conclave_seal::operator::share_proof;
use serde_json::json;

use super::shares::parse_share;
use crate::{
    app::App,
    error::CliError,
    time::{now_ms, utc},
};

pub(super) async fn run(app: &App, share_files: &[PathBuf]) -> Result<(), CliError> {
    let (client, tls) = (app.client()?, app.tls()?);
    let mut proved = Vec::new();
    for file in share_files {
        let proof = share_proof::sign(&parse_share(file)?, tls.identity().name(), now_ms());
        let reply =
            app.wait("proving", client.prove_share(ProveShareRequest { proof: Some(proof) })).await;
        let refused = |_: &_| app.print_warning(&format!("{} is not proved", file.display()));
        let ProveShareResponse { share, valid_until_ms } = reply.inspect_err(refused)?.value;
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
