//! Programs build the errors by literals, for example in their tests.

use std::collections::HashSet;

use conclave_client::{Endpoint, EndpointFailure, RequestId, ServiceError};
use conclave_proto::RefusalCause;
use tonic::Code;

#[test]
fn the_errors_have_exactly_their_released_fields_and_still_carry_a_cause() {
    let endpoint: Endpoint = "https://n1:7400".parse().unwrap();
    let mut refusal = ServiceError {
        name: "NotFoundException".to_owned(),
        code: Code::NotFound,
        message: "gone".to_owned(),
        revision: None,
        request_id: RequestId::random(),
        endpoint: endpoint.clone(),
    };
    let failure = EndpointFailure {
        endpoint: endpoint.clone(),
        name: Some(refusal.name.clone()),
        message: refusal.message.clone(),
    };
    assert_eq!(refusal.cause(), None);
    assert_eq!(failure.cause(), None);

    refusal.set_cause(Some(RefusalCause::UnknownAlias));
    assert!(HashSet::from([endpoint]).contains(&refusal.endpoint));
    let converted = EndpointFailure::from(refusal);
    assert_eq!(converted.cause(), Some(RefusalCause::UnknownAlias));
    assert_eq!(converted, failure);
    assert_eq!(converted.to_string(), "https://n1:7400: gone");
}
