//! `conclave mfa`: a second factor by TOTP (RFC 6238).

use clap::Subcommand;
use conclave_proto::v1::{EnrollMfaRequest, ResetMfaRequest, VerifyMfaRequest};
use serde_json::json;
use uuid::Uuid;

use crate::{
    app::App,
    error::CliError,
    output::{lines, with_meta},
};

#[derive(Debug, Subcommand)]
pub(crate) enum MfaCommand {
    /// Create your secret for an authenticator app. The first `mfa verify` completes the enrolment.
    Enroll,
    /// Present a code. For the next hour, requests with your certificate have a second factor.
    Verify {
        /// The six digits from the authenticator app; standard input by default.
        code: Option<String>,
    },
    /// Delete the secret of another principal, after the loss of a device.
    Reset {
        /// The name of the principal.
        name: String,
    },
}

pub(crate) async fn run(app: &App, command: MfaCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        MfaCommand::Enroll => {
            let tls = app.tls()?;
            let (cluster, name) = (tls.identity().cluster(), tls.identity().name());
            let request = EnrollMfaRequest { nonce: Uuid::new_v4().as_bytes().to_vec() };
            let reply = app.wait("enrolling", client.enroll_mfa(request)).await?;
            let secret = &reply.value.secret;
            // The names of clusters and principals need no percent-encoding.
            let uri =
                format!("otpauth://totp/Conclave:{name}@{cluster}?secret={secret}&issuer=Conclave");
            app.show(&with_meta(json!({ "secret": secret, "uri": uri }), &reply), |out| {
                writeln!(out, "{}", lines([("secret", secret.clone()), ("uri", uri.clone())]))?;
                writeln!(
                    out,
                    "Add the secret to an authenticator app, then run `conclave mfa verify`."
                )
            })
        }
        MfaCommand::Verify { code } => {
            let code = code.map_or_else(|| app.prompt("Code: "), Ok)?;
            let reply = app.wait("verifying", client.verify_mfa(VerifyMfaRequest { code })).await?;
            app.show(&with_meta(json!({}), &reply), |out| {
                writeln!(out, "Requests with this certificate have a second factor for one hour.")
            })
        }
        MfaCommand::Reset { name } => {
            let call = client.reset_mfa(ResetMfaRequest { name: name.clone() });
            let reply = app.wait("resetting", call).await?;
            app.show(&with_meta(json!({ "name": name }), &reply), |out| {
                writeln!(out, "The secret is deleted. {name} can run `conclave mfa enroll` again.")
            })
        }
    }
}
