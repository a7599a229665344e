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
            app.print_warning(&format!(
                "{} is not proved. It is of generation {}: keep it until the proof of another share says that no node needs that generation",
                file.display(),
                share.generation
            ));
        }
        proved.push(reply?.value);
    }
    let json = proved.iter().map(|it| {
        json!({
            "share": it.share,
            "valid_until": utc(it.valid_until_ms),
            "generation": (it.generation != 0).then_some(it.generation),
            "obsolete_generation_max": it.obsolete_generation_max,
        })
    });
    app.show(&json!({ "proved": json.collect::<Vec<_>>() }), |out| {
        for ProveShareResponse { share, valid_until_ms, .. } in &proved {
            let until = utc(*valid_until_ms);
            writeln!(out, "Operator share {share} is proved. Prove it again before {until}.")?;
        }
        match proved.last().and_then(describe_other_sets) {
            Some(advice) => writeln!(out, "{advice}"),
            None => Ok(()),
        }
    })
}

/// What the proof means for other sets of shares. The first generation has replaced none.
fn describe_other_sets(proof: &ProveShareResponse) -> Option<String> {
    let generation = Some(proof.generation).filter(|generation| *generation > 1)?;
    Some(match proof.obsolete_generation_max {
        0 => format!(
            "Generation {generation} is valid, but keep the earlier shares: a node still needs them. See `conclave status`."
        ),
        obsolete => format!(
            "Generation {generation} is valid. No node needs another set of generation {obsolete} or earlier; keep any later one."
        ),
    })
}
