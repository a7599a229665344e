//! Fetches approval requests, and checks them before a person signs.

mod consequences;

use conclave_analysis::Pair;
use conclave_analysis::text::{canonical, escaped, indented, or_dash, utc};
use conclave_audit::parameters::{
    DEPARTURES_SHA256, PERSON_KEY, PLAN_SHA256, REPLACED_PERSON, TRUSTS_SHA256,
};
use conclave_client::Client;
use conclave_crypto::sha256;
use conclave_kms::Action;
use conclave_kms::access::approval_message;
use conclave_pki::domain::DomainId;
use conclave_proto::audit::{self, ApprovalStatement};
use conclave_proto::v1::{ApprovalRequestInfo, ListApprovalsRequest, NameUse, StatusRequest};
use prost::Message;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{error::InspectError, pages::all_pages};

/// An approval request with the decoded statement.
pub struct OpenRequest {
    /// As the node has sent it.
    pub info: ApprovalRequestInfo,
    /// The part that a signature covers.
    pub statement: ApprovalStatement,
    /// For an enrolment token, the grants and key policies that already have its name. `None` if the
    /// node has not told them: the caller is the requester, or the node is of version 0.3.
    pub name_uses: Option<Vec<NameUse>>,
}

/// An approval request, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "OpenRequest"))]
pub struct OpenRequestJson {
    id: String,
    requester: String,
    account: String,
    action: String,
    resources: Vec<String>,
    parameters: Vec<Pair>,
    encryption_context: Vec<Pair>,
    expires_ms: u64,
    approved_by: Vec<String>,
    needed: u32,
    needs_second_person: bool,
    requires_marks: bool,
    name_uses: Option<Vec<NameUseJson>>,
    name_uses_account: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "NameUse"))]
struct NameUseJson {
    key_arn: String,
    place: String,
    detail: String,
}

/// The request `id`, or with an empty `id` all requests that the caller may see.
pub async fn fetch(client: &Client, id: &str) -> Result<Vec<OpenRequest>, InspectError> {
    let request = ListApprovalsRequest { id: id.into(), ..Default::default() };
    let pages = all_pages(client, request).await?.items;
    pages.into_iter().flat_map(|page| page.requests).map(OpenRequest::decode).collect()
}

/// The request `id`. A request for another domain, or with a foreign policy, is
/// [`InspectError::Unproven`].
pub async fn fetch_checked(
    client: &Client,
    domain: Option<DomainId>,
    id: &str,
) -> Result<OpenRequest, InspectError> {
    let requests = fetch(client, id).await?;
    let found = requests.into_iter().find(|request| request.info.id.eq_ignore_ascii_case(id));
    let mut request = found.ok_or_else(|| {
        InspectError::NotDone(format!(
            "no approval request {id} is open, or you may not approve it; see `conclave approval list`"
        ))
    })?;
    let unproven = |reason: &str| {
        InspectError::Unproven(format!("{reason}; do not approve, and tell an operator"))
    };
    // A statement has the domain's first id. After new operator shares, the caller has a later id,
    // so the node must prove the first id too.
    if domain.is_some_and(|id| id.0[..] != request.statement.domain_id) {
        let first = request.statement.domain_id.as_slice().try_into().map(DomainId);
        let first = first.map_err(|_| unproven("the request is for another domain"))?;
        let proving = client.for_domain_id(first)?;
        proving.status(StatusRequest { local_only: true }).await.map_err(|error| {
            unproven(&format!("the request may be for another domain: {error}"))
        })?;
    }
    request.check_documents().map_err(unproven)?;
    if request.has_name_uses() {
        request.name_uses = fetch_name_uses(client, id).await?;
    }
    Ok(request)
}

/// The uses of the name of an enrolment token. `None` unless every page has told them.
pub async fn fetch_name_uses(
    client: &Client,
    id: &str,
) -> Result<Option<Vec<NameUse>>, InspectError> {
    let request =
        ListApprovalsRequest { id: id.into(), with_name_uses: true, ..Default::default() };
    let pages = all_pages(client, request).await?.items;
    let pages: Option<Vec<_>> = pages.into_iter().map(|page| page.name_uses).collect();
    Ok(pages.map(|pages| pages.into_iter().flat_map(|page| page.uses).collect()))
}

impl OpenRequest {
    fn decode(info: ApprovalRequestInfo) -> Result<Self, InspectError> {
        // Encoding again reveals unknown and repeated fields, which the approver would not see.
        match ApprovalStatement::decode(info.statement.as_slice()) {
            Ok(statement) if statement.encode_to_vec() == info.statement => {
                Ok(Self { info, statement, name_uses: None })
            }
            _ => Err(InspectError::Protocol("an approval statement is not canonical")),
        }
    }

    fn check_documents(&self) -> Result<(), &'static str> {
        if self.info.documents.iter().any(|document| self.parameter_of(document).is_none()) {
            return Err("the node sent a policy that is not part of the request");
        }
        Ok(())
    }

    /// The name of the parameter that has the SHA-256 of `document`.
    pub fn parameter_of(&self, document: &str) -> Option<&str> {
        let digest = hex::encode(sha256(&[document.as_bytes()]));
        let found = self.statement.parameters.iter().find(|pair| pair.value == digest);
        found.map(|pair| pair.name.as_str())
    }

    /// The documents that [`Self::consequences`] does not put into words.
    pub fn policies(&self) -> impl Iterator<Item = &String> {
        self.info.documents.iter().filter(|it| self.parameter_of(it) != Some(DEPARTURES_SHA256))
    }

    /// The bytes that an approver signs.
    pub fn message(&self) -> Vec<u8> {
        approval_message(&self.info.statement)
    }

    /// Whether the request is for an enrolment token.
    pub fn is_for_token(&self) -> bool {
        self.statement.action == Action::CreateEnrolmentToken.name()
    }

    /// Whether the request is for tokens that are bound to the keys of people.
    pub fn is_for_person(&self) -> bool {
        self.person_key().is_some()
    }

    /// The fingerprints of these keys, as `join_fingerprints` writes them.
    pub fn person_key(&self) -> Option<&str> {
        self.parameter(PERSON_KEY)
    }

    /// The value of a signed parameter.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.statement
            .parameters
            .iter()
            .find(|pair| pair.name == name)
            .map(|pair| pair.value.as_str())
    }

    /// Whether the request gives somebody the rights of a name: it is for a token, or for a trusted role.
    pub fn has_name_uses(&self) -> bool {
        self.is_for_token()
            || self.parameter(TRUSTS_SHA256).or(self.parameter(PLAN_SHA256)).is_some()
    }

    /// A request has a resource once for each action that it needs there.
    fn distinct_resources(&self) -> Vec<String> {
        let mut resources = self.statement.resources.clone();
        resources.dedup();
        resources
    }

    fn account(&self) -> String {
        match self.info.account_name.as_str() {
            "" => self.statement.account.clone(),
            name => format!("{name} ({})", self.statement.account),
        }
    }

    fn progress(&self) -> String {
        format!("{} of {}", self.info.approved_by.len(), self.info.needed)
    }

    /// The id, the requester, the action, the resources, the progress and the expiry.
    pub fn to_row(&self) -> [String; 6] {
        let ApprovalStatement { requester, action, expires_ms, .. } = &self.statement;
        let resources = or_dash(&self.distinct_resources().join(", "));
        let action = match self.parameter(REPLACED_PERSON) {
            Some(name) => format!("{action} (a new key for {name})"),
            None => action.clone(),
        };
        [
            self.info.id.clone(),
            requester.clone(),
            action,
            resources,
            self.progress(),
            utc(*expires_ms),
        ]
    }

    /// All signed parts and the consequences, for a terminal.
    pub fn to_text(&self) -> String {
        let Self { info, statement, .. } = self;
        let mut fields =
            vec![("requester", statement.requester.clone()), ("action", statement.action.clone())];
        fields.extend(self.distinct_resources().into_iter().map(|resource| ("resource", resource)));
        for (label, pairs) in
            [("parameter", &statement.parameters), ("context", &statement.encryption_context)]
        {
            for audit::Pair { name, value } in pairs {
                // An approver who could copy the fingerprint would not ask for it.
                let is_to_confirm = label == "parameter" && name == PERSON_KEY;
                let value = if is_to_confirm { "(compared with --fingerprint)" } else { value };
                fields.push((label, format!("{name}={value}")));
            }
        }
        fields.extend([
            ("account", self.account()),
            ("expires", utc(statement.expires_ms)),
            ("approvals", format!("{} {}", self.progress(), info.approved_by.join(", "))),
        ]);
        let mut text = String::new();
        for (label, value) in fields {
            text += &format!("{:11}{}\n", format!("{label}:"), escaped(&value).trim_end());
        }
        for line in self.consequences() {
            text += &format!("{}\n", escaped(&line));
        }
        for document in self.policies() {
            let name = escaped(self.parameter_of(document).unwrap_or_default());
            text += &format!("document of {name}:\n{}", indented(&canonical(document)));
        }
        if self.policies().next().is_some() {
            let (action, requester) = (escaped(&statement.action), escaped(&statement.requester));
            text += &format!(
                "End of {action} by {requester}: {} lines. Read all lines.\n",
                text.lines().count()
            );
        }
        text
    }

    /// The signed parts and the progress.
    pub fn to_json(&self) -> Value {
        let is_signed = |document: &&String| self.parameter_of(document).is_some();
        let mut json = json!(self.summarize());
        json["documents"] = self.info.documents.iter().filter(is_signed).cloned().collect();
        json
    }

    /// The typed form of [`Self::to_json`], without the documents.
    pub fn summarize(&self) -> OpenRequestJson {
        let Self { info, statement, name_uses } = self;
        let name_use = |it: &NameUse| NameUseJson {
            key_arn: it.key_arn.clone(),
            place: it.place.clone(),
            detail: it.detail.clone(),
        };
        OpenRequestJson {
            id: info.id.clone(),
            requester: statement.requester.clone(),
            account: self.account(),
            action: statement.action.clone(),
            resources: statement.resources.clone(),
            parameters: Pair::list(&statement.parameters),
            encryption_context: Pair::list(&statement.encryption_context),
            expires_ms: statement.expires_ms,
            approved_by: info.approved_by.clone(),
            needed: info.needed,
            needs_second_person: info.needs_second_person,
            requires_marks: info.requires_marks,
            name_uses: name_uses.as_ref().map(|uses| uses.iter().map(name_use).collect()),
            name_uses_account: name_uses.as_ref().map(|_| statement.account.clone()),
        }
    }
}
