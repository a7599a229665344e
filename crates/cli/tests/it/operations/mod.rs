//! The regular work of operators.

mod rolling_upgrade;
mod upgrade;
