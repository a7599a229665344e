//! Makes enrolment tokens, and revokes certificates and tokens.

use conclave_client::EnrolmentToken;
use conclave_inspect::enrolments::fetch_principals;
use conclave_proto::v1::{CreateEnrolmentTokenRequest, RevokeCertificateRequest};
use serde::{Deserialize, Serialize};

use crate::api::action::{Action, short_id};
use crate::api::call::Call;
use crate::{command::Command, error::CallError, web::response::CallResult};

/// An approval covers exactly these parameters, so the page repeats them unchanged.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct TokenRequest {
    name: String,
    roles: Vec<String>,
    /// Whether the token replaces the credentials of an existing principal.
    replace: bool,
    lifetime_seconds: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct RevokeRequest {
    name: String,
    serial: String,
    reason: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct TokenFile {
    file: String,
    not_after_ms: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Revocation {
    revoked_serials: Vec<String>,
    deleted_access_keys: Vec<String>,
    older_access_keys: Vec<String>,
    unconfirmed_nodes: Vec<String>,
}

impl Action for TokenRequest {
    type Output = TokenFile;

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("certificate token")
            .argument(&self.name)
            .options("role", self.roles.iter().filter(|_| !self.replace))
            .flag_if("replace", self.replace)
            .option("expires", &format!("{}s", self.lifetime_seconds));
        vec![command]
    }

    fn phrase(&self) -> Option<String> {
        self.replace.then(|| format!("replace {}", self.name))
    }

    /// The result has the secret, which the page only hands to the browser's download.
    async fn perform(self, call: Call) -> CallResult<TokenFile> {
        // Nothing may fail after the cluster has made the token, and has used up its approval.
        let domain = call.domain.id.ok_or_else(|| {
            CallError::not_done(
                "The console has no domain id, so the new client could not tell a node from an attacker \
                 with its TLS key. Set CONCLAVE_DOMAIN_ID, and restart the console.",
            )
        })?;
        let ca_pem = call.tls()?.ca_pem();
        if ca_pem.len() > EnrolmentToken::BYTES_MAX / 2 {
            return Err(CallError::not_done(
                "The CA file is too large for a token. Start the console with only the cluster's CAs.",
            ));
        }
        let Self { name, roles, replace, lifetime_seconds } = self;
        // Older nodes ignore `replace`, and would make a token for a name that does not exist.
        if replace && !fetch_principals(call.client()).await?.iter().any(|it| it.name == name) {
            return Err(CallError::not_done(format!("No principal is named {name}.")));
        }
        let request = CreateEnrolmentTokenRequest {
            name,
            roles,
            lifetime_seconds,
            replace,
            ..Default::default()
        };
        let created = call.client().create_enrolment_token(request).await?.value;
        let token = EnrolmentToken {
            endpoints: call.client().endpoints().cloned().collect(),
            domain,
            ca_pem: &ca_pem,
            credential_pem: &[created.chain_pem.as_str(), &created.key_pem].concat(),
        };
        Ok(TokenFile { file: token.to_text(), not_after_ms: created.not_after_ms })
    }
}

impl Action for RevokeRequest {
    type Output = Revocation;

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("certificate revoke")
            .argument(&self.serial)
            .option("principal", &self.name)
            .option_unless_empty("reason", &self.reason);
        vec![command]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("revoke {}", short_id(&self.serial)))
    }

    async fn perform(self, call: Call) -> CallResult<Revocation> {
        let Self { name, serial, reason } = self;
        let request = RevokeCertificateRequest { name, serial, reason, ..Default::default() };
        let revoked = call.client().revoke_certificate(request).await?.value;
        Ok(Revocation {
            revoked_serials: revoked.revoked_serials,
            deleted_access_keys: revoked.deleted_access_keys,
            older_access_keys: revoked.older_access_keys,
            unconfirmed_nodes: revoked.unconfirmed_nodes,
        })
    }
}
