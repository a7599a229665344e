//! KMIP. The numbers of the standard are written out here, apart from the agent's own.

mod appliances;
mod attributes;
mod batches;
mod client;
mod codec;
mod encryption;
mod failures;
mod formats;
mod import;
mod objects;
mod port;
