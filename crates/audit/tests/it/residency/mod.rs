//! The fold behind `conclave residency report`.

mod copies;
mod holders;
mod model;
mod pins;
mod script;
