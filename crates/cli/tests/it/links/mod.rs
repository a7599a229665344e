//! Linked domains and multi-region keys.

mod agent;
mod commands;
mod evidence;
mod sdks;
mod server;
