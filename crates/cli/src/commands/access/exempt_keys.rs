//! Counts the keys that an exception to the deletion protection would exempt.

use conclave_inspect::access::list_violations;
use conclave_inspect::calls::except;
use conclave_kms::access::ProtectionException;
use conclave_proto::Exception;
use conclave_proto::record::ResidencyRule;

use crate::{app::App, error::CliError};

/// Says how many keys have the tag, and returns that number. `None` if the caller may not ask.
pub(super) async fn report_exempt_keys(
    app: &App,
    exception: &ProtectionException,
) -> Result<Option<usize>, CliError> {
    // SearchKeys is not for operators, covers one account, and minds the case of a tag's name. But
    // exactly the keys with the tag violate a planned residency rule that pins them to no real region.
    let rules = [ResidencyRule {
        name: "deletion-protection-exception".to_owned(),
        regions: vec!["no-such-region".to_owned()],
        tag_key: exception.name().to_owned(),
        tag_value: exception.value().to_owned(),
        ..Default::default()
    }];
    let client = app.client_without_request_id()?;
    let listed = app.wait("counting the keys", list_violations(&client, &rules)).await;
    let count = except(Exception::AccessDenied.name(), listed)?.map(|keys| keys.len());
    if let Some(count) = count {
        app.print_warning(&format!(
            "Keys with the tag {exception}, in all accounts: {count}. The exception lets a key \
             administrator delete such keys while they are in use."
        ));
    }
    Ok(count)
}

/// The warning for a caller who may set the exception, but may not count its keys.
pub(super) fn uncounted_warning(exception: &ProtectionException) -> String {
    format!(
        "warning: counting the keys with the tag {exception} needs \
         conclave:ListResidencyViolations; see `conclave key list --tag {exception}`, which matches \
         the case of the tag's name exactly, whereas the exception ignores it"
    )
}
