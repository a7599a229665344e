//! Settings, flags and process limits do what they say, or cause a warning.
