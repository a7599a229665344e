//! The listeners of a node: authentication, certificate reloads and denial of service.

mod accounts;
mod fairness;
mod flawed_chain;
mod load_balancer;
mod rapid_reset;
mod rotation;
mod slow_connections;
mod team;
mod throttling;
