//! The last audited failure of a procedure at this node. Clients and joining nodes retry many
//! times, and the same failure needs only one audit entry.

/// The command and the reason of the failure. `None` after a success.
#[derive(Debug, Default)]
pub(crate) struct LastFailure(parking_lot::Mutex<Option<(String, String)>>);

impl LastFailure {
    /// Stores the result of `command`, and returns whether the result repeats the last failure.
    /// `reason` is empty after a success.
    pub(crate) fn repeats(&self, command: String, reason: &str) -> bool {
        let mut last = self.0.lock();
        let failure = (!reason.is_empty()).then(|| (command, reason.to_owned()));
        let previous = std::mem::replace(&mut *last, failure);
        previous.is_some() && previous == *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_failure_of_the_same_command_is_a_repeat() {
        let last = LastFailure::default();
        for (command, reason, expected) in [
            ("a", "down", false),
            ("a", "down", true),
            ("b", "down", false),
            ("b", "busy", false),
            ("b", "", false),
            ("b", "", false),
            ("b", "busy", false),
        ] {
            assert_eq!(last.repeats(command.to_owned(), reason), expected, "{command} {reason}");
        }
    }
}
