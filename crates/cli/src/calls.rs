//! The helpers of [`conclave_inspect::calls`], with the errors of commands.

use conclave_client::Client;
use conclave_inspect::{InspectError, NamedError, calls};

use crate::error::CliError;

pub(crate) async fn retry_throttled<
    T,
    E: NamedError + Into<CliError>,
    F: Future<Output = Result<T, E>>,
>(
    client: &Client,
    call: impl Fn() -> F,
) -> Result<T, CliError> {
    calls::retry_throttled(client, call).await.map_err(E::into)
}

impl NamedError for CliError {
    fn name(&self) -> &str {
        self.name()
    }
}

impl From<InspectError> for CliError {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::Client(error) => Self::Client(error),
            InspectError::Protocol(defect) => Self::Protocol(defect),
            InspectError::Invalid(message) => Self::Usage(message),
            InspectError::Unproven(message) => Self::Unproven(message),
            InspectError::NotDone(message) => Self::NotDone(message),
        }
    }
}
