//! The policy language: checked types for all elements, and the parser.

pub(crate) mod account;
pub(crate) mod condition;
pub(crate) mod document;
pub(crate) mod element;
mod json;
pub(crate) mod operator;
pub(crate) mod pattern;
pub(crate) mod principal;
mod use_limit;
pub(crate) mod wildcard;
