//! GetCallerIdentity, the only operation of STS that Conclave offers.

use conclave_proto::v1::GetCallerIdentityResponse;

use crate::error::AwsError;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

/// Whether the form in `body` asks for GetCallerIdentity.
pub fn is_get_caller_identity(body: &[u8]) -> bool {
    body.split(|byte| *byte == b'&').any(|pair| pair == b"Action=GetCallerIdentity")
}

/// The XML of a successful response.
pub fn caller_identity_body(identity: &GetCallerIdentityResponse, request_id: &str) -> Vec<u8> {
    let name = identity.principal.as_ref().map_or("", |principal| &principal.name);
    let [arn, name, account, id] = [&identity.arn, name, &identity.account, request_id].map(escape);
    let result = format!("<Arn>{arn}</Arn><UserId>{name}</UserId><Account>{account}</Account>");
    format!(
        "<GetCallerIdentityResponse xmlns=\"{NAMESPACE}\">\
         <GetCallerIdentityResult>{result}</GetCallerIdentityResult>\
         <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata>\
         </GetCallerIdentityResponse>"
    )
    .into()
}

pub(crate) fn error_body(error: &AwsError, request_id: &str) -> Vec<u8> {
    let party = if error.status.is_server_error() { "Receiver" } else { "Sender" };
    let [name, message, id] = [&error.name, &error.message, request_id].map(escape);
    format!(
        "<ErrorResponse xmlns=\"{NAMESPACE}\">\
         <Error><Type>{party}</Type><Code>{name}</Code><Message>{message}</Message></Error>\
         <RequestId>{id}</RequestId></ErrorResponse>"
    )
    .into()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
