//! The settings of the connection to a token.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::pin::PinSource;

/// The module, token and PIN source to connect with. Contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The vendor's PKCS#11 module: a shared library.
    pub module: PathBuf,
    /// The token to use among the module's tokens.
    pub token: TokenSelector,
    /// The location of the user PIN.
    pub pin: PinSource,
    /// The source of the initialization vectors.
    pub iv: IvSource,
}

/// Selects a token of a module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSelector {
    /// The token's label.
    Label(String),
    /// The token's serial number.
    Serial(String),
    /// The slot id. Some modules, including SoftHSM, assign a new slot when a token is recreated.
    Slot(u64),
}

impl fmt::Display for TokenSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(label) => write!(f, "with the label {label:?}"),
            Self::Serial(serial) => write!(f, "with the serial number {serial:?}"),
            Self::Slot(slot) => write!(f, "in slot {slot}"),
        }
    }
}

/// The source of the initialization vector (IV) of an encryption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IvSource {
    /// The node generates a random IV, as most modules expect.
    #[default]
    Node,
    /// The token generates the IV and writes the IV into the parameters. Required by AWS CloudHSM,
    /// and by modules that refuse external IVs in FIPS mode.
    Token,
}

/// Timeouts and intervals. Nodes use [`Timing::default`].
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The timeout of a step with up to four calls into the module. After the timeout, the HSM
    /// counts as unresponsive. An HSM that takes 2 s per call is slow, not dead.
    pub call: Duration,
    /// The timeout of a whole request, including the time in the queue. The timeout starts again
    /// after the generation of an RSA key.
    pub request: Duration,
    /// The first delay between connection attempts.
    pub backoff_min: Duration,
    /// The longest delay between connection attempts.
    pub backoff_max: Duration,
    /// The interval between health checks of an idle token.
    pub probe_interval: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            call: Duration::from_secs(12),
            request: Duration::from_secs(60),
            backoff_min: Duration::from_millis(500),
            backoff_max: Duration::from_secs(10),
            probe_interval: Duration::from_secs(5),
        }
    }
}
