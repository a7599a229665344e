//! `conclave cluster`: from a description to running nodes.

mod archive;
mod description;
mod first_start;
mod install;
mod lifetimes;
mod site;
mod terms;
