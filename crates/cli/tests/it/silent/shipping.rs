//! Shipping loses no event, and a search finds what the user means.
