//! The load program of `scripts/compare`. Users measure a cluster with `conclave bench` instead.
//!
//! Conclave, OpenBao and etcd get the same load generator, the same TLS and one connection per
//! client. The result is one line of JSON on standard output.

mod aws;
mod client;
mod etcd;
mod gap;
mod openbao;
mod target;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

use crate::client::create_workers;
use crate::target::{BoxError, FAILOVER_TIMEOUT, LOAD_TIMEOUT, Operation, System, Target};

#[derive(Parser)]
struct Args {
    /// The system to measure.
    #[arg(long, value_enum)]
    system: System,
    /// The host:port of each node, the leader first. Clients start at different nodes.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// A directory with ca.pem, client.pem and client.key.
    #[arg(long)]
    tls: PathBuf,
    /// OpenBao's token, or the agent's access key as ID:SECRET:REGION.
    #[arg(long, default_value = "", hide_default_value = true)]
    token: String,
    #[command(subcommand)]
    measurement: Measurement,
}

#[derive(Subcommand)]
enum Measurement {
    /// Measure throughput and latency.
    Load {
        #[arg(long, value_enum)]
        op: Operation,
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
        clients: u16,
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..=600))]
        seconds: u64,
    },
    /// Kill a process under load with SIGKILL, and measure the time until a write succeeds.
    Gap {
        #[arg(long)]
        kill: i32,
        #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
        clients: u16,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Args::parse()).await {
        Ok(measured) => {
            let _ = writeln!(std::io::stdout(), "{measured}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<serde_json::Value, BoxError> {
    let timeout = match args.measurement {
        Measurement::Load { .. } => LOAD_TIMEOUT,
        Measurement::Gap { .. } => FAILOVER_TIMEOUT,
    };
    let target = Target::new(args.system, args.endpoints, &args.tls, args.token, timeout)?;
    match args.measurement {
        Measurement::Load { op, clients, seconds } => {
            let workers = create_workers(target, op, clients).await?;
            let result = conclave_load::measure(workers, Duration::from_secs(seconds)).await;
            Ok(serde_json::json!({
                "ops_per_second": result.ops_per_second(),
                "p50_us": result.quantile_us(0.5),
                "p99_us": result.quantile_us(0.99),
                "errors": result.errors,
                "first_error": result.first_error,
            }))
        }
        Measurement::Gap { kill, clients } => {
            gap::run(create_workers(target, Operation::Write, clients).await?, kill).await
        }
    }
}
