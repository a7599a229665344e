//! The check of an account's stored policies and credentials, and of the rule for enrolment. Unlike
//! the other checks, it needs rights, so the result also names what was not read.

use std::time::Duration;

use conclave_analysis::access::Model;
use conclave_analysis::health::{
    Choice, Code, Problem, check_access_keys, check_second_person, check_suspension,
    find_sole_operator,
};
use conclave_client::Client;
use conclave_proto::CaState;
use conclave_proto::v1::{GetIssuingCaRequest, GetIssuingCaResponse, StatusRequest};

use crate::access::{Review, review};
use crate::enrolments::fetch_inventory;

/// Keeps `doctor` fast in a large or throttled domain. A long timeout of the client raises it.
const TIME_MAX: Duration = Duration::from_secs(20);
const NEXT_STEP: &str = "follow the advice for each statement; `conclave policy check --stored` checks all policies again";

/// The result of [`check_policies`].
pub struct PolicyCheck {
    /// All are warnings.
    pub problems: Vec<Problem>,
    /// About the account's people.
    pub choices: Vec<Choice>,
    /// A sentence about the policies that were not checked.
    pub gap: Option<String>,
}

/// Reads and checks as much as the caller's rights allow.
pub async fn check_policies(client: &Client) -> PolicyCheck {
    let failed = |reason: String| Review { gaps: vec![reason], ..Review::default() };
    let limit = TIME_MAX.max(client.timeout() / 3 * 2);
    let Review { policies, mut gaps, account, model } =
        match tokio::time::timeout(limit, review(client, true)).await {
            Ok(Ok(review)) => review,
            Ok(Err(error)) => {
                failed(format!("all policies, because a read ended in {}", error.name()))
            }
            Err(_) => {
                failed("all policies, because reading takes too long; raise --timeout".to_owned())
            }
        };
    let mut problems = Vec::new();
    let mut choices = Vec::new();
    for policy in policies {
        for warning in policy.warnings.iter().filter(|warning| warning.is_defect) {
            let subject = format!("{}#{}", policy.place, warning.statement);
            let message = format!("{}: {warning}", policy.place);
            problems.push(Problem::warning(Code::PolicyIneffective, &subject, message, NEXT_STEP));
        }
    }
    if let Some(model) = &model {
        let has_limit = model.settings.info().access_key_days() != 0;
        for principal in model.principals.values().filter(|_| has_limit) {
            problems.extend(check_access_keys(principal));
        }
        let approvers = &model.settings.info().approvers;
        problems.extend(model.principals.values().filter_map(|it| check_suspension(it, approvers)));
        if !model.known.principals {
            gaps.push("the other principals, which need conclave:ListPrincipals".to_owned());
        }
    }
    let people = model.as_ref().filter(|model| model.known.principals);
    if !account.is_further() || people.is_some() {
        match client.get_issuing_ca(GetIssuingCaRequest {}).await {
            Ok(reply) => {
                problems
                    .extend(check_enrolment_rule(&reply.value).filter(|_| !account.is_further()));
                if let Some(model) = people {
                    problems.extend(
                        check_people(client, model, &reply.value, &mut gaps, &mut choices).await,
                    );
                }
            }
            Err(error) => {
                gaps.push(format!("the issuing CA, because a read ended in {}", error.name()))
            }
        }
    }
    let own = format!("{}. An auditor can run `conclave policy check --stored`", gaps.join("; "));
    let others = account.others().map(|it| {
        format!(
            "the policies, people and access keys of {it}, which only their own auditors can read"
        )
    });
    let parts: Vec<_> = others.into_iter().chain((!gaps.is_empty()).then_some(own)).collect();
    PolicyCheck { problems, choices, gap: (!parts.is_empty()).then(|| parts.join("; ")) }
}

/// Without marks, the first account can get a second person by itself, because it has the offline CA.
async fn check_people(
    client: &Client,
    model: &Model,
    ca: &GetIssuingCaResponse,
    gaps: &mut Vec<String>,
    choices: &mut Vec<Choice>,
) -> Option<Problem> {
    if !model.account.is_further() && !ca.requires_marks {
        return None;
    }
    let inventory = match tokio::time::timeout(TIME_MAX, fetch_inventory(client)).await {
        Ok(Ok(inventory)) => inventory,
        Ok(Err(_)) | Err(_) => {
            gaps.push(
                "whether the people's certificates are valid; see `conclave certificate list`"
                    .to_owned(),
            );
            Vec::new()
        }
    };
    let problem = check_second_person(model.principals.values(), &inventory, ca.requires_marks)?;
    if !model.account.is_further()
        && let Ok(status) = client.status(StatusRequest { local_only: true }).await
        && let Some(choice) = find_sole_operator(
            model.principals.values(),
            &inventory,
            status.value.operator_threshold,
        )
    {
        choices.push(choice);
        return None;
    }
    Some(problem)
}

fn check_enrolment_rule(ca: &GetIssuingCaResponse) -> Option<Problem> {
    let message = "the issuing CA has no rule for enrolment, so it does not keep one operator from enrolling a principal that reads all data";
    let next_step =
        "let k operators choose a rule; `conclave certificate ca status` prints the command";
    let is_open = ca.is_in(CaState::Active) && ca.offers_enrolment_rule && ca.enrolment.is_empty();
    is_open.then(|| Problem::warning(Code::EnrolmentRuleMissing, "", message.to_owned(), next_step))
}
