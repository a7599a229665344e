//! Which segments of the log may leave the nodes.

/// The segments that may leave.
pub struct Removable {
    /// The number and the first index of each segment that may become the oldest, in order.
    pub starts: Vec<(u64, u64)>,
    /// Why later segments stay.
    pub limit: String,
}

impl Removable {
    /// All full segments. `starts` are those of all segments but the oldest.
    pub fn new(starts: Vec<(u64, u64)>) -> Self {
        Self { starts, limit: "the newest segment is not full".to_owned() }
    }

    /// Keeps the entries from `end` on.
    pub fn limit_to(&mut self, end: u64, reason: String) {
        let allowed = self.starts.partition_point(|(_, first)| *first <= end);
        if allowed < self.starts.len() {
            self.starts.truncate(allowed);
            self.limit = reason;
        }
    }
}

/// The first entry that stays after a trim to nine tenths of the window, or 0 if the log fits. Each of
/// the `segments` has its first index and its bytes. The newest one always stays.
pub fn find_goal(segments: &[(u64, u64)], window_bytes: u64) -> u64 {
    let mut kept_bytes: u64 = segments.iter().map(|(_, bytes)| bytes).sum();
    if kept_bytes <= window_bytes {
        return 0;
    }
    for (first, bytes) in segments {
        if kept_bytes <= window_bytes / 10 * 9 || kept_bytes == *bytes {
            return *first;
        }
        kept_bytes -= bytes;
    }
    0
}
