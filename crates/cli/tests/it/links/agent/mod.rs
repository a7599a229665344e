//! Profiles, the agent for several domains, and `conclave dev --domains`.

mod aws;
mod command_line;
mod dev;
mod domains;
mod routing;
mod tap;
