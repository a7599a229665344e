//! Chains as the CAs of companies issue them.

mod draft;
mod openssl;
mod rules;
mod upgrade;
mod verifiers;
