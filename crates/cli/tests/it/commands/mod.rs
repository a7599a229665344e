//! The command line, the scripts and the AWS clients, as users run them.

mod agent;
mod audit;
mod aws_clients;
mod cli;
mod client_examples;
mod dev;
mod http_proxy;
mod inputs;
mod jwt;
mod key_pages;
mod key_search;
mod limits;
mod quickstart;
pub mod reference;
mod reference_formats;
mod reference_numbers;
mod terminal;
mod usability;
mod vectors;
