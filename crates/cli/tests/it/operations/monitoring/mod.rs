//! `conclave doctor`, restart readiness, the metrics, the alert rules and the dashboard.

mod calendar;
mod choices;
mod commands;
mod files;
mod planted;
