//! The texts of `conclave cluster up --helm`: the description that follows from the chart's values,
//! and the first application.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::{Table, Value};

use super::first_description;
use crate::description::Description;
use crate::node_config::read_setting;
use crate::text::{SetupError, parse_toml, refuse};

/// The name under which the cluster knows the issuer of Kubernetes' tokens.
pub const ISSUER: &str = "kubernetes";
/// The public keys of [`ISSUER`], relative to the description.
pub const ISSUER_KEYS_FILE: &str = "setup/jwks.json";
/// The name of the first application's service account, and of its role.
pub const APP: &str = "app";
/// The rights of the role [`APP`].
pub const APP_POLICY: &str = r#"{"Version": "2012-10-17", "Statement": {
  "Effect": "Allow", "Resource": "*",
  "Action": ["kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "kms:GenerateDataKey*", "kms:DescribeKey"],
  "Condition": {"ForAnyValue:StringEquals": {"kms:ResourceAliases": "alias/app"}}}}"#;
/// The chart's port for callers without a certificate.
const SIGV4_PORT: u16 = 7443;

/// The values that the command needs. The chart describes and checks them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "values.yaml of the chart explains the fields")]
pub struct Values {
    pub up: Names,
    pub domain_id: String,
    pub nodes: BTreeMap<String, NodeValues>,
    pub tls: TlsValues,
    pub one_node_per_machine: bool,
    seal: SealValues,
    sigv4: bool,
}

/// The names of the Helm release, of its namespace, and of the first application's namespace.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "values.yaml of the chart explains the fields")]
pub struct Names {
    pub release: String,
    pub namespace: String,
    pub app_namespace: String,
}

/// An entry of `nodes`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeValues {
    zone: Option<String>,
    maintenance: bool,
}

/// The section `tls`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TlsValues {
    /// Empty unless a person has set the CAs, as during a change of the CA.
    pub ca: String,
    cert_manager: Switch,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Switch {
    enabled: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct SealValues {
    provider: String,
}

/// The parts of the application's manifest that come from the running cluster.
#[derive(Clone, Copy, Debug)]
pub struct AppSettings<'a> {
    /// As PEM.
    pub ca: &'a str,
    /// In hexadecimal.
    pub domain_id: &'a str,
    /// The image of the nodes.
    pub image: &'a str,
    /// The nodes' `imagePullSecrets`, as a JSON list.
    pub pull_secrets: &'a str,
}

impl Values {
    /// Refuses values that the chart accepts, but with which the command cannot work.
    ///
    /// # Errors
    /// Names the first such value.
    pub fn check(&self) -> Result<(), SetupError> {
        if self.seal.provider != "file" {
            return refuse(
                "set seal.provider to file. Under another KMS, install the chart by hand (guides/kubernetes.md)",
            );
        }
        if self.tls.cert_manager.enabled {
            return refuse("turn tls.certManager off; this command issues the certificates");
        }
        if !self.sigv4 {
            return refuse("add `sigv4: true`, because pods log in at that port");
        }
        if self.up.app_namespace == self.up.namespace {
            return refuse(
                "up.appNamespace: choose another namespace than the nodes', in which any pod could read their Secrets",
            );
        }
        match self.nodes.iter().find(|(_, node)| node.maintenance) {
            Some((name, _)) => refuse(format!("nodes.{name}: end the maintenance first")),
            None => Ok(()),
        }
    }

    /// The name of a node's StatefulSet and ConfigMap, with which the names of its pod and Secrets begin.
    pub fn object_of(&self, node: &str) -> String {
        format!("{}-{node}", self.up.release)
    }

    /// The DNS name that leads to the ready nodes.
    pub fn service_host(&self) -> String {
        format!("{}.{}.svc", self.up.release, self.up.namespace)
    }

    /// The subject in the tokens of the service account [`APP`].
    pub fn app_subject(&self) -> String {
        format!("system:serviceaccount:{}:{APP}", self.up.app_namespace)
    }

    /// The description with the nodes of these values, and with the locations in `config`, which is a
    /// configuration from the chart. All else comes from `old`, whose text stays unless a setting
    /// changes. A description without an issuer [`ISSUER`] gets the one at `issuer_url`.
    ///
    /// # Errors
    /// If `old` is not TOML, or has nodes outside this release.
    pub fn describe(
        &self,
        old: Option<&str>,
        config: &str,
        issuer_url: &str,
    ) -> Result<String, SetupError> {
        let before: Table = old.map_or_else(describe_people, parse_toml)?;
        let host_of = |node: &str| format!("{}.{}.svc", self.object_of(node), self.up.namespace);
        for node in before.get("nodes").and_then(Value::as_array).into_iter().flatten() {
            let field = |name: &str| node.get(name).and_then(Value::as_str).unwrap_or_default();
            if field("address") != host_of(field("name")) {
                return refuse(format!(
                    "has the node {}, which is not of this release and namespace; restore up.release and up.namespace, or use a new directory for a new cluster",
                    field("address")
                ));
            }
        }

        let mut after = before.clone();
        let mut nodes = Vec::new();
        for (name, node) in &self.nodes {
            let mut fields = vec![("name", name.clone()), ("address", host_of(name))];
            fields.extend(node.zone.clone().map(|zone| ("zone", zone)));
            nodes.push(table(fields));
        }
        after.insert("nodes".to_owned(), Value::Array(nodes));
        after.insert("seal".to_owned(), table(vec![("type", "file".to_owned())]));
        for (section, key) in [("backup", "to"), ("audit", "archive_to")] {
            match read_setting(config, &format!("{section}.{key}")) {
                Some(location) => after.insert(section.to_owned(), table(vec![(key, location)])),
                None => after.remove(section),
            };
        }
        after.remove("agents");
        let issuers = after.entry("issuers").or_insert_with(|| Table::new().into());
        if let Some(issuers) = issuers.as_table_mut() {
            issuers.entry(ISSUER).or_insert(table(vec![
                ("url", issuer_url.to_owned()),
                ("audience", self.service_host()),
                ("keys", ISSUER_KEYS_FILE.to_owned()),
            ]));
        }
        Ok(match old {
            Some(old) if before == after => old.to_owned(),
            _ => format!(
                "# `conclave cluster up --helm` takes nodes, seal, backup and audit from the chart's values.\n{after}"
            ),
        })
    }

    /// The manifests of a pod that encrypts and decrypts as the service account [`APP`].
    pub fn write_app(&self, description: &Description, settings: AppSettings<'_>) -> String {
        let issuer = description.terms.issuers.iter().find(|issuer| issuer.info.name == ISSUER);
        let audience = issuer.map(|issuer| issuer.info.audience.as_str()).unwrap_or_default();
        let endpoint = format!("https://{}:{SIGV4_PORT}", self.service_host());
        let mut text = include_str!("app.yaml").replace("$PULL_SECRETS", settings.pull_secrets);
        for (placeholder, value) in [
            ("$NAMESPACE", self.up.app_namespace.as_str()),
            ("$ENDPOINT", endpoint.as_str()),
            ("$ACCOUNT", description.account.as_str()),
            ("$REGION", description.domain_name.as_str()),
            ("$AUDIENCE", audience),
            ("$DOMAIN_ID", settings.domain_id),
            ("$IMAGE", settings.image),
            ("$CA", settings.ca),
        ] {
            // Each placeholder stands between double quotes.
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            text = text.replace(placeholder, &value);
        }
        text
    }
}

/// The first description of machines, without nodes. A role takes the place of the agent's client.
fn describe_people() -> Result<Table, SetupError> {
    let mut description: Table = parse_toml(&first_description(&[], None))?;
    if let Some(clients) = description.get_mut("clients").and_then(Value::as_table_mut) {
        clients.remove(APP);
    }
    Ok(description)
}

fn table(fields: Vec<(&str, String)>) -> Value {
    let fields = fields.into_iter().map(|(key, text)| (key.to_owned(), Value::String(text)));
    Value::Table(fields.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUES: &str = "sigv4 = true
        up = { release = 'conclave', namespace = 'kms', appNamespace = 'default' }
        seal.provider = 'file'
        nodes = { n1.zone = 'a', n2.zone = 'b', n3 = {} }";
    const CONFIG: &str = "backup.to = 's3://example/backups'";
    const URL: &str = "https://kubernetes.default.svc";

    fn values(from: &str, to: &str) -> Values {
        toml::from_str(&VALUES.replace(from, to)).unwrap()
    }

    #[test]
    fn the_values_give_the_nodes_and_the_description_keeps_the_rest() {
        let first = values("", "").describe(None, CONFIG, URL).unwrap();
        let edited = format!("# Ours.\n{}", first.replace("\"local\"", "\"eu\""));
        assert_eq!(
            values("", "").describe(Some(&edited), CONFIG, "https://other").unwrap(),
            edited
        );

        let grown = values("n3 = {}", "n3 = {}, n4 = {}").describe(Some(&edited), CONFIG, URL);
        let description = Description::parse(grown.unwrap().as_bytes()).unwrap();
        assert_eq!(description.domain_name, "eu");
        assert_eq!(description.nodes[3].endpoint(), "https://conclave-n4.kms.svc:7400");
        assert_eq!(description.terms.issuers[0].info.audience, "conclave.kms.svc");
        assert!(description.agents.is_empty());
        assert_eq!(
            Vec::from_iter(description.clients.iter().map(|it| it.name.as_ref())),
            ["admin"]
        );
    }

    #[test]
    fn the_description_of_machines_or_of_another_namespace_is_never_replaced() {
        let machines = first_description(&["a.test".parse().unwrap()], None);
        let elsewhere = values("'kms'", "'other'").describe(None, CONFIG, URL).unwrap();
        for old in [machines, elsewhere] {
            let error = values("", "").describe(Some(&old), CONFIG, URL).unwrap_err();
            assert!(error.to_string().contains("not of this release"), "{error}");
        }
    }

    #[test]
    fn values_that_the_command_cannot_serve_are_named() {
        values("", "").check().unwrap();
        for (from, to, problem) in [
            ("'file'", "'aws'", "seal.provider"),
            ("sigv4 = true", "", "sigv4"),
            ("sigv4 = true", "tls.certManager.enabled = true", "certManager"),
            ("'default'", "'kms'", "appNamespace"),
            ("n3 = {}", "n3.maintenance = true", "nodes.n3"),
        ] {
            let error = values(from, to).check().unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn the_application_has_no_placeholder_left() {
        let values = values("", "");
        let text = values.describe(None, CONFIG, URL).unwrap();
        let settings =
            AppSettings { ca: "A\nB\n", domain_id: "00", image: "conclave:1", pull_secrets: "[]" };
        let app = values.write_app(&Description::parse(text.as_bytes()).unwrap(), settings);
        assert!(!app.contains('$') && app.contains(r#"ca.pem: "A\nB\n""#), "{app}");
    }
}
