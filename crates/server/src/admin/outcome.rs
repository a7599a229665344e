//! Decides whether a procedure needs a closing audit entry, and what the entry says. No I/O.
//!
//! Each step of a procedure has an audit entry with the outcome of that step alone. So the last
//! entry must tell the result of the whole procedure. This entry is the last step, a denial, or
//! else a *closing entry* with `step=end`.

use std::collections::BTreeSet;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_audit::parameters::{EFFECT, Step};
use conclave_kms::Caller;

use crate::execute::system_events::{SystemEvent, shares_parameter};

/// The audit parameter that names the member which has passed a command on.
const FORWARDED_BY: &str = "forwardedBy";

/// How far a procedure has come. A phase never falls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The caller may be anybody. As for a malformed KMS request, an error gets no entry.
    #[default]
    Unauthorized,
    Authorized,
    /// The log has the first entry, from this attempt or an earlier attempt.
    Begun,
    /// This attempt has added an entry for a step.
    Audited,
    /// A step has taken effect.
    Changed,
    /// The log has the result.
    Ended,
}

/// The facts for the closing entry of a procedure.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) action: &'static str,
    pub(super) resources: Vec<String>,
    /// The numbers of the verified operator shares in the request.
    pub(super) shares: BTreeSet<u8>,
    /// The member that has authenticated the caller, if it is not this node.
    pub(super) forwarded_by: Option<String>,
    pub(super) phase: Phase,
}

impl Progress {
    /// Ends the procedure, and returns the closing entry, if the log needs one.
    pub(super) fn end(
        &mut self,
        caller: &Caller,
        error: Option<&RequestError>,
    ) -> Option<SystemEvent> {
        let phase = std::mem::replace(&mut self.phase, Phase::Ended);
        if matches!(phase, Phase::Unauthorized | Phase::Ended) {
            return None;
        }
        let mut event = self.event(caller, vec![Step::End.to_parameter()]);
        let Some(error) = error else { return Some(event) };
        event.refused = error.audit_reason();
        // An entry has no outcome "unknown", because older nodes would refuse such an entry.
        if error.kind == ErrorKind::OutcomeUnknown {
            event.parameters.push((EFFECT, "unknown".to_owned()));
        } else if phase == Phase::Changed {
            event.parameters.push((EFFECT, "partial".to_owned()));
        }
        Some(event)
    }

    /// An entry with the action, the resources and the shares of the procedure.
    pub(super) fn event(
        &self,
        caller: &Caller,
        mut parameters: Vec<(&'static str, String)>,
    ) -> SystemEvent {
        parameters.extend(self.common_parameters());
        SystemEvent { parameters, ..SystemEvent::by(caller, self.action, self.resources.clone()) }
    }

    /// The parameters that every entry of the procedure has.
    pub(super) fn common_parameters(&self) -> Vec<(&'static str, String)> {
        let forwarded_by = self.forwarded_by.clone().map(|name| (FORWARDED_BY, name));
        shares_parameter(&self.shares).into_iter().chain(forwarded_by).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_api::error::{precondition, unfinished};

    /// The parameters and the reason of the closing entry.
    fn close(phase: Phase, error: Option<RequestError>) -> Option<String> {
        let mut progress = Progress { shares: [5, 2].into(), phase, ..Progress::default() };
        let event = progress.end(&Caller::node("n1"), error.as_ref())?;
        assert!(progress.end(&Caller::node("n1"), error.as_ref()).is_none(), "a second entry");
        let pairs = event.parameters.iter().map(|(name, value)| format!("{name}={value} "));
        Some(pairs.chain([event.refused]).collect())
    }

    #[test]
    fn the_closing_entry_tells_the_result_and_the_effect() {
        let no = || Some(precondition("no"));
        for (phase, error, expected) in [
            (Phase::Begun, None, ""),
            (Phase::Changed, None, ""),
            (Phase::Authorized, no(), "KMSInvalidStateException: no"),
            (Phase::Audited, no(), "KMSInvalidStateException: no"),
            (Phase::Changed, no(), "effect=partial KMSInvalidStateException: no"),
            (Phase::Changed, no().map(unfinished), "effect=unknown OutcomeUnknownException: no"),
        ] {
            assert_eq!(close(phase, error), Some(format!("step=end shares=2,5 {expected}")));
        }
    }

    #[test]
    fn an_unauthorized_caller_and_an_audited_result_get_no_closing_entry() {
        for phase in [Phase::Unauthorized, Phase::Ended] {
            assert_eq!(close(phase, Some(precondition("no"))), None);
        }
    }
}
