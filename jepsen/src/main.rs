//! The fault harness: real clusters under faults, with judged histories. `jepsen/README.md` explains the use.
//!
//! Start with [`run`]: a [`cluster`] serves a [`workload`] while one [`fault`] follows another, and then the [`judge`]s
//! compare the [`history`] with the [`model`].

#![expect(clippy::print_stdout, reason = "a command for people")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod cluster;
mod fault;
mod history;
mod judge;
mod links;
mod measure;
mod model;
mod plan;
mod regions;
mod report;
mod run;
mod system;
mod workload;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};

use crate::measure::Measurement;
use crate::plan::{Plan, Tier};
use crate::report::Summary;

/// Runs Conclave clusters under faults, and judges the histories. Needs root.
#[derive(Parser)]
struct Args {
    /// The binary under test.
    #[arg(long, global = true, default_value = "target/release/conclave")]
    conclave: PathBuf,
    /// The folder for histories, node logs and verdicts.
    #[arg(long, global = true, default_value = "target/jepsen")]
    out: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one workload under one kind of fault, or a whole tier.
    Run {
        /// Run the plans of a tier, with --seed and --rounds. Plans with a verdict in --out are not run again.
        #[arg(long, conflicts_with_all = ["workload", "fault", "nodes", "topology", "ipv6", "seal"])]
        tier: Option<Tier>,
        #[command(flatten)]
        plan: Plan,
    },
    /// Run the plan in a folder again, with the same seed. The new results go into the subfolder `replay`.
    Replay { folder: PathBuf },
    /// Print all verdicts in --out as Markdown.
    Report,
    /// Measure availability against the promised limits. Use a release build on an idle machine.
    #[command(subcommand)]
    Measure(Measurement),
    /// Lose regions, promote standbys, and measure the cost of distance.
    Regions(regions::Selection),
    /// Measure Encrypt, rotations and a full pass between two linked domains, 150 ms apart.
    Links(links::Options),
}

fn main() -> Result<()> {
    let Args { conclave, out, command } = Args::parse();
    let prepare = || {
        system::enter_namespaces()?;
        conclave.canonicalize().with_context(|| format!("build {} first", conclave.display()))
    };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let _entered = runtime.enter();
    match command {
        Command::Run { tier: Some(tier), plan } => {
            run_all(&prepare()?, &tier.plans(plan), &out, true)
        }
        Command::Run { tier: None, plan } => run_all(&prepare()?, &[plan], &out, false),
        Command::Replay { folder } => {
            run_all(&prepare()?, &[Summary::load(&folder)?.plan], &folder.join("replay"), false)
        }
        Command::Regions(selection) => selection.run(&prepare()?, &out.join("regions")),
        Command::Links(options) => options.run(&prepare()?, &out.join("links")),
        Command::Report => report::print(&out),
        Command::Measure(measurement) => measurement.run(&prepare()?, &out.join("measure")),
    }
}

fn run_all(conclave: &Path, plans: &[Plan], out: &Path, resume: bool) -> Result<()> {
    let mut failed = 0;
    for plan in plans {
        let folder = out.join(plan.to_string());
        let summary = match Summary::load(&folder) {
            Ok(earlier) if resume => earlier,
            _ => run::run(conclave, *plan, &folder)?,
        };
        println!("{summary}");
        if summary.verdict != judge::Verdict::Valid {
            println!("  repeat with: jepsen replay {}", folder.display());
            failed += 1;
        }
    }
    ensure!(failed == 0, "{failed} of {} runs are invalid or undecided", plans.len());
    Ok(())
}
