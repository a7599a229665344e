//! The lines that a service and the share holders run, outside the console.

use std::time::SystemTime;

use conclave_input::time::{DAY_SECS, unix_secs};
use conclave_kms::DomainInfo;
use serde::Serialize;
use serde_json::json;

use super::workload::TrustRequest;
use crate::api::call::Call;
use crate::command::quote;
use crate::{domain::Domain, web::response::CallResult};

const AGENT_ADDRESS: &str = "127.0.0.1:7480";
/// Without this line, boto3 sends the plaintexts for the agent to `http_proxy`.
const BYPASS_PROXY: &str = r#"export no_proxy="127.0.0.1,${no_proxy:-$NO_PROXY}" NO_PROXY="127.0.0.1,${NO_PROXY:-$no_proxy}""#;
const CHANGE_FILE: &str = "trust.json";
/// The lifetime of a certificate of the offline CA, unless the CA expires earlier.
const CERTIFICATE_DAYS: i64 = 365;

/// Lines for one shell.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Step {
    /// Who runs the lines, and where.
    label: &'static str,
    lines: String,
}

pub(super) struct ServiceSteps<'a> {
    pub(super) name: &'a str,
    pub(super) domain: &'a DomainInfo,
    /// The ARN of a key with which the service can encrypt.
    pub(super) trial_key: Option<&'a str>,
}

impl ServiceSteps<'_> {
    pub(super) fn with_token(&self) -> Vec<Step> {
        let token = self.path(".token");
        let enrol = Step {
            label: "On the service's machine, enrol with the token",
            lines: format!(
                "conclave certificate enrol --in {token} --dir {} && rm {token}",
                self.path("")
            ),
        };
        vec![enrol, self.start_agent(format!(". {}", self.path("/env"))), self.use_agent()]
    }

    pub(super) fn with_offline_ca(&self, domain: &Domain) -> Vec<Step> {
        let file = |extension: &str| self.path(&format!("/{}.{extension}", self.name));
        let [request, issue] = certify_offline(self.name, domain);
        // A team console knows only the SigV4 listeners.
        let endpoints: Vec<_> = match domain.certificate {
            Some(_) => domain.client.endpoints().map(ToString::to_string).collect(),
            None => vec!["https://NODE:7400".to_owned()],
        };
        let id = domain.id.map_or_else(|| "DOMAIN_ID".to_owned(), |id| id.to_string());
        let settings = format!(
            "export CONCLAVE_ENDPOINTS={} CONCLAVE_DOMAIN_ID={id}\n\
             export CONCLAVE_CA_CERT={} CONCLAVE_CLIENT_CERT={} CONCLAVE_CLIENT_KEY={}",
            quote(&endpoints.join(",")),
            self.path("/ca.pem"),
            file("pem"),
            file("key"),
        );
        vec![request, issue, self.start_agent(settings), self.use_agent()]
    }

    pub(super) fn with_trust(&self) -> Step {
        Step {
            label: "In the workload, with its token file, your CA file and a node's SigV4 listener",
            lines: format!(
                "export AWS_ROLE_ARN={} AWS_WEB_IDENTITY_TOKEN_FILE=TOKEN_FILE AWS_CA_BUNDLE=CA_FILE\n\
                 export AWS_ENDPOINT_URL_KMS=https://NODE:7443 AWS_ENDPOINT_URL_STS=https://NODE:7443\n\
                 {}",
                quote(&self.domain.role_arn(self.name)),
                self.export_region(),
            ),
        }
    }

    fn start_agent(&self, settings: String) -> Step {
        Step {
            label: "On the service's machine, keep the agent running",
            lines: format!(
                "{settings}\nconclave agent --listen {AGENT_ADDRESS} --credentials-file {}",
                self.path("/agent.credentials")
            ),
        }
    }

    /// With the cluster's CA as its only one, an SDK that ignores the endpoints cannot reach AWS.
    fn use_agent(&self) -> Step {
        let trial = match self.trial_key {
            Some(arn) => format!(
                "boto3.client(\"kms\").encrypt(KeyId={}, Plaintext=b\"hello\")[\"KeyId\"]",
                json!(arn)
            ),
            None => "boto3.client(\"sts\").get_caller_identity()[\"Arn\"]".to_owned(),
        };
        Step {
            label: "In another shell, set the service's variables, and try them with boto3",
            lines: format!(
                "unset AWS_ACCESS_KEY_ID AWS_PROFILE\n\
                 export AWS_ENDPOINT_URL_KMS=http://{AGENT_ADDRESS} AWS_ENDPOINT_URL_STS=http://{AGENT_ADDRESS}\n\
                 {BYPASS_PROXY}\n\
                 export AWS_SHARED_CREDENTIALS_FILE=\"$PWD\"/{} AWS_CA_BUNDLE=\"$PWD\"/{}\n\
                 {}\n\
                 python3 -c {}",
                self.path("/agent.credentials"),
                self.path("/ca.pem"),
                self.export_region(),
                quote(&format!("import boto3; print({trial})")),
            ),
        }
    }

    fn export_region(&self) -> String {
        let region = quote(&self.domain.name);
        format!("export AWS_REGION={region} AWS_DEFAULT_REGION={region}")
    }

    /// The service's name with `suffix`, as one word.
    fn path(&self, suffix: &str) -> String {
        quote(&format!("{}{suffix}", self.name))
    }
}

/// The lines that get the principal `name` a certificate of the offline CA.
pub(super) fn certify_offline(name: &str, domain: &Domain) -> [Step; 2] {
    let dir = quote(name);
    let request = Step {
        label: "On the machine that needs the certificate, create a key and a request",
        lines: format!("mkdir -p {dir} && conclave pki request {dir} --dir {dir}"),
    };
    let issue = Step {
        label: "Next to the CA's directory pki, sign the request. Copy the two .pem files back",
        lines: format!(
            "conclave pki issue client {dir} --dir pki --request {} --out {dir} --days {}\n\
             cp pki/ca.pem {dir}",
            quote(&format!("{name}/{name}.csr")),
            choose_certificate_days(domain),
        ),
    };
    [request, issue]
}

/// `pki issue` refuses a certificate that would outlive its CA, and the CA of `conclave dev` lasts
/// only a month. The result leaves a day to run the lines.
fn choose_certificate_days(domain: &Domain) -> i64 {
    let tls = domain.certificate.as_ref().and_then(|access| access.tls.borrow().clone());
    tls.map_or(CERTIFICATE_DAYS, |tls| {
        let secs_left = tls.issuer_expiry().not_after - unix_secs(SystemTime::now());
        (secs_left / i64::from(DAY_SECS) - 1).clamp(1, CERTIFICATE_DAYS)
    })
}

/// The commands for a trust that needs operator shares.
pub(in crate::api) fn trust(call: &Call, request: &TrustRequest) -> CallResult<Vec<Step>> {
    let command = request.to_command();
    Ok(vec![
        Step {
            label: "As an operator, write the change to a file, and send it to the share holders",
            lines: command.clone().option("save-change", CHANGE_FILE).to_text(call.prompt()),
        },
        Step {
            label: "Each share holder reads and signs the change, and sends the output back",
            lines: format!(
                "conclave operator approve --identity-change {CHANGE_FILE} --share-file SHARE_FILE"
            ),
        },
        Step {
            label: "Collect their outputs in the file approvals, and add the trust",
            lines: command.option("approval", "approvals").to_text(call.prompt()),
        },
    ])
}
