//! A further account, for tests with raw connections.

use conclave_proto::v1::{self, kms_client::KmsClient};
use tonic::transport::Channel;

use crate::harness::tls::{Ca, Certificate, channel};
use crate::harness::{Cluster, run};

pub(super) struct Team<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    pub(super) id: &'static str,
    operator: KmsClient<Channel>,
}

impl<'a> Team<'a> {
    pub(super) async fn create(cluster: &'a Cluster, name: &'static str, id: &'static str) -> Self {
        let operators = ["ada", "ben"].map(|person| format!("{name}.{person}"));
        let operator = KmsClient::new(dial(cluster, &issue(cluster, &operators[0])));
        let request = v1::CreateAccountRequest {
            name: name.into(),
            id: id.into(),
            operators: operators.into(),
            ..Default::default()
        };
        let of_domain = dial(cluster, &Certificate::load(&cluster.pki(), "dev"));
        KmsClient::new(of_domain).create_account(request).await.unwrap();
        Self { cluster, name, id, operator }
    }

    /// Creates the principal `NAME.person`.
    pub(super) async fn add(&self, person: &str, roles: &[&str]) -> Certificate {
        let name = format!("{}.{person}", self.name);
        let certificate = issue(self.cluster, &name);
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        let request = v1::CreatePrincipalRequest { name, roles, ..Default::default() };
        self.operator.clone().create_principal(request).await.unwrap();
        certificate
    }

    pub(super) async fn add_role(&self, name: &str, statement: serde_json::Value) {
        let policy = serde_json::json!({ "Version": "2012-10-17", "Statement": [statement] });
        let policies = [(name.to_owned(), policy.to_string())].into();
        let request = v1::CreateRoleRequest { name: name.into(), policies, ..Default::default() };
        self.operator.clone().create_role(request).await.unwrap();
    }
}

/// A connection to the first node.
pub(super) fn dial(cluster: &Cluster, certificate: &Certificate) -> Channel {
    channel(&cluster.nodes[0].api, certificate, &Ca::of(&cluster.pki()))
}

fn issue(cluster: &Cluster, name: &str) -> Certificate {
    run(cluster
        .cli()
        .args(["pki", "issue", "client", name, "--days", "1", "--dir"])
        .arg(cluster.pki()));
    Certificate::load(&cluster.pki(), name)
}
