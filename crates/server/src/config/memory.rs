//! `[memory]`: the kind of memory page for secrets.

use conclave_memory::PageKind;
use serde::Deserialize;

/// `[memory]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawMemory {
    #[serde(default)]
    secret_pages: SecretPages,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
enum SecretPages {
    #[default]
    #[serde(rename = "memfd_secret")]
    MemfdSecret,
    #[serde(rename = "mlock")]
    Mlock,
}

impl RawMemory {
    /// The preferred kind of page. The node falls back to a weaker kind if the system lacks
    /// support.
    pub(super) fn best_pages(&self) -> PageKind {
        match self.secret_pages {
            SecretPages::MemfdSecret => PageKind::Secret,
            SecretPages::Mlock => PageKind::Locked,
        }
    }
}
