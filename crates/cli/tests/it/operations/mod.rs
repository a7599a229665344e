//! The regular work of operators.

mod monitoring;
