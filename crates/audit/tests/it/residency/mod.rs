//! The fold behind `conclave residency report`.

mod holders;
mod model;
mod pins;
mod script;
