//! Backups of a domain.
