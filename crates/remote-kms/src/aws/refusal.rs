//! Explains the refusals of STS and of the agents that hand out credentials.

use conclave_transport::explain_foreign_status;
use http::StatusCode;

use super::credentials::xml_text;

/// Names only the code of the error, because the message of STS may quote the token.
pub(super) fn describe_sts_refusal(status: StatusCode, xml: &str) -> String {
    let Some(code) = xml_text(xml, "Code") else {
        return format!("answered HTTP {status}; {}", explain_foreign_status(status.as_u16()));
    };
    let is_busy = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    let advice = match code {
        "ExpiredToken" | "ExpiredTokenException" => "check that token_file is renewed",
        "InvalidIdentityToken" => "check that STS knows the token's issuer and audience",
        "IDPCommunicationError" => "STS cannot reach the token's issuer",
        _ if is_busy || code.starts_with("Throttling") => {
            return format!("answered {code}; STS is down or overloaded");
        }
        _ => "check role_arn, and the role's trust policy",
    };
    format!("refused the token with {code}; {advice}")
}

/// The next step after an agent for credentials has answered with `status`.
pub(super) fn explain_agent_status(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 | 403 => "check the agent's token, and that this machine may use the agent",
        400 | 404 => "check the endpoint, and that a role is attached",
        other => explain_foreign_status(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_denial_blames_the_role() {
        let error = |code| format!("<Error><Code>{code}</Code><Message>token</Message></Error>");
        for (status, body, cause) in [
            (403, error("AccessDenied"), "trust policy"),
            (400, error("ExpiredTokenException"), "token_file is renewed"),
            (400, error("InvalidIdentityToken"), "issuer and audience"),
            (400, error("Throttling"), "overloaded"),
            (503, error("ServiceUnavailable"), "overloaded"),
            (502, "<html></html>".to_owned(), "overloaded"),
            (403, "<html></html>".to_owned(), "a proxy or a firewall"),
        ] {
            let text = describe_sts_refusal(StatusCode::from_u16(status).unwrap(), &body);
            assert!(text.contains(cause), "{text}");
            assert_eq!(text.contains("role_arn"), cause == "trust policy", "{text}");
        }
        assert!(explain_agent_status(StatusCode::NOT_FOUND).contains("a role is attached"));
        assert!(explain_agent_status(StatusCode::TOO_MANY_REQUESTS).contains("overloaded"));
    }
}
