//! Decides when the administrator and the principal `safe` get new certificates.

/// The certificate of a person, and the ends that a new one would have. All are Unix seconds.
#[derive(Clone, Copy, Debug)]
pub struct PersonFacts {
    /// The middle of the certificate's life.
    pub renewal_time: i64,
    /// Its last valid second.
    pub not_after: i64,
    /// `None` without the CA's key.
    pub root_end: Option<i64>,
    /// `None` without an issuing CA.
    pub issuing_end: Option<i64>,
}

/// The way to a new key and a new certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upkeep {
    /// The present certificate asks the issuing CA.
    Renew,
    /// The CA's key signs, or else the share holders approve.
    Replace,
}

/// `None` while the certificate is not due, or no new one would last notably longer. The root comes
/// first, because a sealed or restored node may lack the record of a renewal.
pub fn plan_upkeep(facts: PersonFacts, now: i64) -> Option<Upkeep> {
    let PersonFacts { renewal_time, not_after, root_end, issuing_end } = facts;
    let is_gain = |end: i64| end > not_after + (not_after - now) / 10;
    if now < renewal_time {
        None
    } else if now > not_after || root_end.is_some_and(is_gain) {
        Some(Upkeep::Replace)
    } else {
        issuing_end.is_some_and(is_gain).then_some(Upkeep::Renew)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_due_certificate_never_gives_way_to_a_shorter_one() {
        // The unit is a day, and the certificate ends on day 365.
        for (now, root_end, issuing_end, expected) in [
            (100, Some(465), Some(498), None),
            (200, Some(565), Some(598), Some(Upkeep::Replace)),
            (200, None, Some(598), Some(Upkeep::Renew)),
            (200, Some(370), Some(598), Some(Upkeep::Renew)),
            (200, None, Some(230), None),
            (340, None, Some(370), Some(Upkeep::Renew)),
            (340, None, Some(365), None),
            (340, None, None, None),
            (366, None, Some(764), Some(Upkeep::Replace)),
        ] {
            let facts = PersonFacts { renewal_time: 182, not_after: 365, root_end, issuing_end };
            assert_eq!(plan_upkeep(facts, now), expected, "day {now}: {facts:?}");
        }
    }
}
