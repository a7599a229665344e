//! The rows, each with the fixture that lets its neighbour fail.

pub mod audit_archive;
pub mod audit_targets;
pub mod cache_directory;
pub mod credential_files;
pub mod issuer;
pub mod key_stores;
pub mod linked_domain;
pub mod name_server;
pub mod repository;
pub mod seals;
pub mod standard_error;
pub mod time_source;
pub mod tls_files;
