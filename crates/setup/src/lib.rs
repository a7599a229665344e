//! The pure part of `conclave cluster`: parsers and generators of text, without I/O.
//!
//! A [`Description`] is the file `cluster.toml`, which an operator writes; `docs/cluster.toml` is
//! the reference. A [`SetupFile`] carries the configuration and the certificates of one node to
//! its machine, and holds no secret. [`up`] has the rules of `conclave cluster up`.

mod archive;
mod description;
mod host;
mod lifetimes;
mod node_config;
mod review;
mod setup_file;
mod ssh_target;
mod terms;
mod text;
mod tool_config;
pub mod up;

pub use archive::check_archive;
pub use description::{
    Agent, Balancer, Client, DESCRIPTION_BYTES_MAX, Description, MONITOR, Node, Ports,
};
pub use host::Host;
pub use lifetimes::DefaultLifetimes;
pub use node_config::{
    BackupLayout, backup_layout, differing_settings, differs_only_in_domain_id, node_config,
    read_domain_id, read_setting, with_domain_id,
};
pub use review::{InitialValues, edited_keys, initial_values, keep_defaults, review, review_edits};
pub use setup_file::{SETUP_BYTES_MAX, SetupFile};
pub use ssh_target::SshTarget;
pub use terms::{Issuer, IssuerKeys, Terms};
pub use text::SetupError;
pub use tool_config::{haproxy_config, prometheus_config};
