//! The audit log tells the true outcome, and a region changes only on purpose.
