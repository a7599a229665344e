//! The report for an auditor, over the entries of the real engine and over scripted entries.

use conclave_analysis::access::Model;
use conclave_analysis::evidence::{Evidence, LogEvidence};
use conclave_analysis::inventory::Inventory;
use conclave_audit::{Checkpoint, Head, Origin, Report, VerifierKey};
use conclave_crypto::{Key, SigningKey};
use conclave_proto::{audit::Entry, v1};

use crate::common::*;

/// The inputs of a report on the period from [`START_MS`] on.
pub(crate) struct Inputs<'a> {
    model: &'a Model,
    inventory: Inventory,
    status: v1::StatusResponse,
    log: LogEvidence,
    verified: Report,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(model: &'a Model, entries: &[Entry]) -> Self {
        let mut log = LogEvidence::new(START_MS);
        (0..).zip(entries).for_each(|(index, entry)| log.add(index, entry));
        let origin = Origin::new("test", "local").unwrap();
        let key = SigningKey::from_seed(&Key::from_slice(&[7; 32]).unwrap());
        let end = Head::genesis(&[0; 16]);
        let verified = Report {
            signed_by: VerifierKey::new(origin.as_str(), key.verifying_key()).unwrap(),
            checkpoint: Checkpoint::of(origin, &end, model.now_ms),
            first: 0,
            end,
            first_ms: None,
            last_ms: None,
            expectations_met: 0,
        };
        let status = v1::StatusResponse::default();
        Self { model, inventory: Inventory::default(), status, log, verified }
    }

    pub(crate) fn evidence(&self) -> Evidence<'_> {
        let Self { model, inventory, status, log, verified } = self;
        Evidence { model, inventory, status, log, verified }
    }
}
