//! How many threads serve the agent's requests.

use std::num::NonZero;

use super::AgentArgs;

/// Tokio's own setting, which has precedence.
const THREADS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// `None` leaves the choice to tokio, which starts a thread for each processor.
pub(crate) fn choose_worker_threads(args: &AgentArgs) -> Option<usize> {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    count_threads(args, processors).filter(|_| std::env::var_os(THREADS_VARIABLE).is_none())
}

/// Forwarding an AWS request takes little work, and its caller needs the same processors. With a
/// thread on each of them, waking one another costs more than the threads gain. The other protocols
/// compute more, and one slow request must not hold up the rest.
fn count_threads(args: &AgentArgs, processors: usize) -> Option<usize> {
    let computes = args.pkcs11.pkcs11_socket.is_some()
        || args.kmip.settings().is_some()
        || args.transit_address().is_some();
    (!computes).then(|| processors.div_ceil(2))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: AgentArgs,
    }

    fn count(line: &str, processors: usize) -> Option<usize> {
        count_threads(&Line::parse_from(line.split(' ')).args, processors)
    }

    #[test]
    fn only_an_agent_that_just_forwards_takes_half_of_the_processors() {
        let counts = [1, 2, 3, 16].map(|processors| count("agent --socket a", processors));
        assert_eq!(counts, [1, 1, 2, 8].map(Some));
        assert_eq!(count("agent --socket a --pkcs11-socket p --pkcs11-key k", 2), None);
        assert_eq!(count("agent --transit-socket t --transit-token-file f", 2), None);
    }
}
