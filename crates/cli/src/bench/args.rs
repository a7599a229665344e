//! The options of `conclave bench`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::operation::Operation;
use crate::key_arg::OptionalKeyArg;
use crate::time::{SECOND, count_of};

#[derive(Clone, Debug, Args)]
pub(crate) struct BenchArgs {
    /// The number of clients. Each has its own connection and sends one request at a time.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) clients: u16,
    /// The operation to measure.
    #[arg(long, value_enum, default_value_t = Operation::Encrypt)]
    pub(crate) op: Operation,
    /// Send so many operations in each request, as a batch. The throughput then counts items, and
    /// the latency is that of a whole batch.
    #[arg(long, value_name = "ITEMS", conflicts_with = "compare", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) batch: Option<u16>,
    /// The API to call.
    #[arg(long, value_enum, default_value_t = Api::Grpc)]
    pub(crate) api: Api,
    /// The duration of the measurement, after one second of warm-up.
    #[arg(long, default_value_t = 10, value_parser = count_of::<u64>(SECOND, 1..=3600))]
    pub(crate) seconds: u64,
    /// Bytes of plaintext.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u16).range(0..=4096))]
    pub(crate) size: u16,
    #[command(flatten)]
    pub(crate) key: OptionalKeyArg,
    /// Choose the key of each request at random among all keys of your account. A request for a key
    /// that is disabled or of another kind counts as an error.
    #[arg(long, conflicts_with_all = ["any_key", "batch"])]
    pub(crate) all_keys: bool,
    /// Also measure the disk and an echo server. PROGRAM is the path of `conclave-echo`.
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) compare: Option<PathBuf>,
    /// The directory for the disk measurement. Choose the file system of the nodes' data.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) dir: PathBuf,
}

impl BenchArgs {
    pub(super) fn plaintext(&self) -> Vec<u8> {
        vec![b'x'; usize::from(self.size)]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Api {
    /// The gRPC API, which the other commands use.
    Grpc,
    /// The AWS API: JSON over HTTP/1.1.
    Aws,
}
