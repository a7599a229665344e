//! KMIP. The numbers of the standard are written out here, apart from the agent's own.

mod attributes;
mod batches;
mod client;
mod codec;
mod encryption;
mod failures;
mod formats;
mod objects;
mod port;
