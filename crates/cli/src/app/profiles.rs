//! The profiles of the command line, which also checks their audit keys.

use conclave_audit::VerifierKey;
use conclave_client::settings::profiles;

pub(crate) type Profile = profiles::Profile<VerifierKey>;
pub(crate) type Profiles = profiles::Profiles<VerifierKey>;
