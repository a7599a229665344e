//! The models, and a test of the search itself.

mod search;
