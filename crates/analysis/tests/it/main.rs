//! The answers, compared with the real engine and with scripted logs.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod accounts;
mod actions;
mod advice;
mod aliases;
mod calendar;
mod choices;
mod common;
mod disaster_advice;
mod domain_id;
mod folder_check;
mod history;
mod key_stores;
mod key_versions;
mod month;
mod one_call;
mod plan;
mod remedies;
mod report;
mod rights;
mod services;
mod summaries;
mod teams;
mod usage;
mod use_limits;
mod versions;
