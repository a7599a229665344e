//! Policies do what they say, or their author gets a warning.
