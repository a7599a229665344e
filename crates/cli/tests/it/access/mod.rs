//! Access control: roles, policies, approvals, and the commands that manage and explain them.

pub(crate) mod accounts;
mod apply;
mod commands;
mod explain;
mod sessions;
mod situations;
