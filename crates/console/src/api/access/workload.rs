//! Trusts a workload within its issuer's terms, and writes the manifest of its pod.

use conclave_analysis::access::find_trust_rule;
use conclave_analysis::account::CallerAccount;
use conclave_kms::DomainInfo;
use conclave_kms::identity::check_trust;
use conclave_proto::v1;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::{action::Action, call::Call};
use crate::command::{Command, quote};
use crate::{error::CallError, web::response::CallResult};

/// The default of `conclave role trust`, so that either can repeat the other's approved request.
const DURATION_SECONDS: u32 = 3_600;
const MOUNT: &str = "/run/conclave";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct TrustRequest {
    role: String,
    issuer: String,
    subject: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct WorkloadRequest {
    trust: TrustRequest,
    /// The URL of a SigV4 listener, as the pod reaches it.
    #[serde(default)]
    endpoint: String,
    #[serde(default)]
    image: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct WorkloadSetup {
    rule: &'static str,
    subject_prefix: Option<String>,
    pod: Option<String>,
}

/// Who approves the trust, and for a service account of Kubernetes the lines that start a pod.
pub(in crate::api) async fn prepare(
    call: Call,
    request: WorkloadRequest,
) -> CallResult<WorkloadSetup> {
    let client = call.client();
    let TrustRequest { issuer, subject, .. } = &request.trust;
    let issuers = client.list_issuers(v1::ListIssuersRequest {}).await?.value.issuers;
    let issuer = issuers
        .iter()
        .find(|it| it.name == *issuer)
        .ok_or_else(|| CallError::not_found("The issuer was removed."))?;
    let identity = client.get_caller_identity(v1::GetCallerIdentityRequest {}).await?.value;
    let rule =
        find_trust_rule(issuer, &CallerAccount::of_identity(&identity), &identity.account, subject);
    let status = client.status(v1::StatusRequest { local_only: true }).await?.value;
    let domain = DomainInfo { name: status.domain, account: identity.account };
    Ok(WorkloadSetup {
        rule: rule.name(),
        subject_prefix: issuer.trust_terms.as_ref().map(|terms| terms.subject_prefix.clone()),
        pod: request.start_pod(&domain, &issuer.audience),
    })
}

impl WorkloadRequest {
    /// Each value is quoted as JSON, so none can add a field or end the here-document.
    fn start_pod(&self, domain: &DomainInfo, audience: &str) -> Option<String> {
        let (namespace, name) =
            self.trust.subject.strip_prefix("system:serviceaccount:")?.split_once(':')?;
        let name = name.replace('*', "app");
        let ca_file = format!("{MOUNT}/ca.pem");
        let variables = [
            ("AWS_ROLE_ARN", &domain.role_arn(&self.trust.role)),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", &format!("{MOUNT}/token")),
            ("AWS_ENDPOINT_URL_STS", &self.endpoint),
            ("AWS_ENDPOINT_URL_KMS", &self.endpoint),
            ("AWS_CA_BUNDLE", &ca_file),
            ("NODE_EXTRA_CA_CERTS", &ca_file),
            ("AWS_REGION", &domain.name),
            ("AWS_DEFAULT_REGION", &domain.name),
        ];
        let env = variables
            .map(|(name, value)| format!("        - {{name: {name}, value: {}}}\n", json!(value)))
            .concat();
        let kubectl = format!("kubectl --namespace={}", quote(namespace));
        let [name, image, audience] =
            [name.as_str(), &self.image, audience].map(|text| json!(text));
        Some(format!(
            "\
{kubectl} create configmap conclave-ca --from-file=ca.pem=\"${{CONCLAVE_CA_CERT:?}}\" --dry-run=client -o yaml | {kubectl} apply -f -
{kubectl} apply -f - <<'END'
apiVersion: v1
kind: ServiceAccount
metadata: {{name: {name}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  serviceAccountName: {name}
  containers:
    - name: app
      image: {image}
      env:
{env}      volumeMounts: [{{name: conclave, mountPath: {MOUNT}}}]
  volumes:
    - name: conclave
      projected:
        sources:
          - serviceAccountToken: {{audience: {audience}, path: token}}
          - configMap: {{name: conclave-ca}}
END"
        ))
    }
}

impl TrustRequest {
    pub(super) fn to_command(&self) -> Command {
        Command::new("role trust")
            .argument(&self.role)
            .option("issuer", &self.issuer)
            .option("subject", &self.subject)
    }
}

impl Action for TrustRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![self.to_command()]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("trust {}", self.role))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let Self { role, issuer, subject } = self;
        let trust = v1::TrustInfo {
            issuer,
            subject,
            duration_seconds_max: DURATION_SECONDS,
            ..Default::default()
        };
        check_trust(&trust).map_err(CallError::invalid)?;
        call.client()
            .add_trust(v1::AddTrustRequest { role, trust: Some(trust), approvals: Vec::new() })
            .await?;
        Ok(())
    }
}
