//! `conclave login`: exchanges an OIDC token for temporary credentials.

use std::path::PathBuf;

use clap::Args;
use conclave_input::{Input, Limit};
use conclave_kms::identity::{TOKEN_BYTES_MAX, find_session_name};
use conclave_proto::v1::AssumeRoleWithWebIdentityRequest;
use serde_json::json;

use crate::{
    app::{App, session_file},
    error::CliError,
    output::{lines, with_meta},
    time::{parse_seconds, utc},
};

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The name or the ARN of the role. A role of a further account needs its ARN.
    #[arg(long)]
    role: String,
    /// The file with the token; by default standard input.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The file for the credentials. Only you can read the file.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// The life of the credentials, from 15m; by default an hour, within the limit of the trust.
    #[arg(long, value_parser = parse_seconds)]
    duration: Option<u32>,
    /// A label for the audit log; by default the name that the token prescribes, or `conclave`.
    #[arg(long, value_name = "NAME")]
    session_name: Option<String>,
}

pub(crate) async fn run(app: &App, args: LoginArgs) -> Result<(), CliError> {
    let client = app.login_client()?;
    session_file::require_replaceable(&args.out)?;
    let text = Input::open_or_stdin(args.token_file.as_deref())?
        .text(Limit::new("a token", TOKEN_BYTES_MAX))?;
    // A JWT has no white space, so a token that an editor has wrapped works too.
    let token: String = text.split_whitespace().collect();
    let session_name = args.session_name.or_else(|| find_session_name(&token));
    let request = AssumeRoleWithWebIdentityRequest {
        role_arn: args.role,
        role_session_name: session_name.unwrap_or_else(|| "conclave".to_owned()),
        web_identity_token: token,
        duration_seconds: args.duration.map(|seconds| seconds.try_into().unwrap_or(i32::MAX)),
    };
    let reply = app.wait("logging in", client.assume_role_with_web_identity(request)).await?;
    let session = &reply.value;
    session_file::write(&args.out, session)?;
    let expires = utc(session.expiration_ms);
    let json = json!({
        "principal": session.principal,
        "arn": session.assumed_role_arn,
        "access_key_id": session.access_key_id,
        "expires": expires,
    });
    let text = lines([("principal", session.principal.clone()), ("expires", expires)]);
    app.show(&with_meta(json, &reply), |out| write!(out, "{text}"))
}
