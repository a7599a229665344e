//! The commands that work under a domain's terms and feature level. The offline CA comes last.
//!
//! People paste these commands, and an impostor can write any text into a status. So a command only
//! has names that [`checked`] has passed.

use conclave_pki::{PrincipalName, RegionName};
use conclave_proto::v1::{GetIssuingCaResponse, NodeStatus};
use conclave_proto::{CaState, Feature};

use super::facts::Facts;
use super::row::{Actor, NextStep};
use crate::model::access::TokenKind;

/// The remedy for the end of the issuing CA.
pub const ENABLE_NEXT_CA: &str = "enable the next issuing CA with the offline root and k share \
    holders; `conclave certificate ca request` prints the further commands";
/// The remedy for an operator share without a recent proof.
pub const PROVE_SHARE: &str =
    "the holder runs `conclave operator prove`. If the share is lost, run `conclave operator deal`";
/// The remedy for the end of an access key.
pub const REPLACE_ACCESS_KEY: &str = "let the principal run `conclave access-key create` and switch \
    to the new key; then run `conclave access-key delete ID`. A principal with two valid keys deletes \
    one first";
/// The remedy for the end of the XKS listener's certificate.
pub const REPLACE_XKS_FILES: &str =
    "replace the files of [xks]. Without a valid certificate, AWS cannot use its external keys";

/// The end of the name that `conclave pki init` gives to a root.
const OWN_ROOT_SUFFIX: &str = " Conclave CA";

/// `name` if it is safe in a command, or else a placeholder.
pub(super) fn checked(name: &str) -> &str {
    if name.parse::<PrincipalName>().is_ok() { name } else { "NAME" }
}

impl Facts {
    /// The issuing CA, if it can sign now.
    pub(super) fn active_ca(&self) -> Option<&GetIssuingCaResponse> {
        let ca = self.records.ca.as_ref();
        ca.filter(|ca| ca.is_in(CaState::Active) && self.now_ms <= ca.not_after_ms)
    }

    pub(super) fn requires_marks(&self) -> bool {
        self.records.ca.as_ref().is_some_and(|ca| ca.requires_marks)
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.status.feature_level)
    }

    pub(super) fn allows(&self, kind: TokenKind) -> bool {
        self.active_ca().is_some_and(|ca| kind.is_in(&ca.tokens)) && self.has(kind.feature())
    }

    /// Puts the next issuing CA before a renewal that could not outlast `end_ms`.
    pub(super) fn after_next_ca(&self, end_ms: u64, renewal: NextStep) -> NextStep {
        if self.active_ca().is_none_or(|ca| ca.not_after_ms > end_ms) {
            return renewal;
        }
        let text = format!(
            "no certificate outlasts the issuing CA, so first the operators of the first account \
             {ENABLE_NEXT_CA}. Then {}",
            renewal.text
        );
        NextStep::new(Actor::Ceremony, text)
    }

    /// For a valid certificate of a principal, from the CA `issuer`.
    pub(super) fn renew_client(
        &self,
        name: &str,
        issuer: &str,
        is_from_issuing_ca: bool,
        end_ms: u64,
    ) -> NextStep {
        let mut text = format!("run `conclave certificate renew` as {}", checked(name));
        if !is_from_issuing_ca && !issuer.ends_with(OWN_ROOT_SUFFIX) {
            text += ", with --any-issuer unless the tools of the certificate's own CA renew it";
        }
        if self.records.ca.is_none() && !is_from_issuing_ca {
            text += &format!(
                ". Only if the cluster has no issuing CA, {}",
                issue_client(name, false).text
            );
        } else if self.records.ca.is_some() && self.active_ca().is_none() {
            return issue_client(name, false);
        }
        self.after_next_ca(end_ms, NextStep::new(Actor::Owner, text))
    }

    /// For a client that can neither renew nor get a token.
    pub(super) fn issue_client(&self, name: &str) -> NextStep {
        issue_client(name, self.active_ca().is_some() && self.has(Feature::ApprovedCertificates))
    }

    /// New files for `node`. `is_renewable` says whether the issuing CA has a lifetime for nodes.
    pub(super) fn issue_node(&self, node: &NodeStatus, is_renewable: bool) -> NextStep {
        let region = node.region.parse::<RegionName>();
        let region = region.map(|region| format!(" --region {region}")).unwrap_or_default();
        let is_approved = is_renewable && self.has(Feature::ApprovedCertificates);
        let mut step = issue("node", &node.id, &format!(" --host HOST{region}"), is_approved);
        step.text += ". Replace the node's files under [tls], which needs no restart";
        step
    }
}

fn issue_client(name: &str, is_approved: bool) -> NextStep {
    let mut step = issue("client", name, "", is_approved);
    if !is_approved {
        step.text += ". The cluster learns of it at its first use";
    }
    step
}

/// `is_approved` says whether the share holders can stand in for the offline CA.
fn issue(kind: &str, name: &str, flags: &str, is_approved: bool) -> NextStep {
    let name = checked(name);
    let request =
        format!("let the owner create a key with `conclave pki request {name} --dir new`");
    let command = format!(
        "conclave pki issue {kind} {name} --dir pki --request new/{name}.csr{flags} --out new"
    );
    if !is_approved {
        let text = format!("{request}, and sign it where the offline CA is, with `{command}`");
        return NextStep::new(Actor::OfflineCa, text);
    }
    let text = format!(
        "{request}. An operator of the first account runs `{command} --save-change {name}.json`, and k \
         share holders run `conclave operator approve --identity-change {name}.json`. The operator then \
         repeats the command with their --approval files in place of --save-change"
    );
    NextStep::new(Actor::ShareHolders, text)
}
