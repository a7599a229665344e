//! Times in reports and events.

use std::fmt;

use time::UtcDateTime;

/// Milliseconds since the Unix epoch, shown in UTC as in RFC 3339.
pub struct Utc(pub u64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(time) = UtcDateTime::from_unix_timestamp((self.0 / 1000).cast_signed()) else {
            // Later than the year 9999.
            return write!(f, "{} ms after 1970-01-01T00:00:00.000Z", self.0);
        };
        let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
        let (hour, minute, second) = time.as_hms();
        let millis = self.0 % 1000;
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_utc() {
        assert_eq!(Utc(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(Utc(951_782_400_001).to_string(), "2000-02-29T00:00:00.001Z");
        assert_eq!(Utc(1_767_225_599_999).to_string(), "2025-12-31T23:59:59.999Z");
        // The largest time must not cause a panic.
        assert!(Utc(u64::MAX).to_string().ends_with('Z'));
    }
}
