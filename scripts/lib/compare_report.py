"""Writes the results of scripts/compare as JSON, and prints a Markdown table."""
import json
import os
import statistics
import subprocess
import time

from lib import compare_aims
from lib.compare_aims import load_name

CLIENTS = [1, 16, 64, 256]
WRITERS = [16, 64]
SYSTEMS = ["conclave", "openbao", "etcd"]
NAMES = {"conclave": "Conclave", "openbao": "OpenBao", "etcd": "etcd"}
APIS = {"conclave": "gRPC", "openbao": "HTTP", "etcd": "gRPC"}
PATHS = {"aws": "AWS API", "agent": "AWS API through the agent"}
DURABLE = {
    "conclave": "every operation with its audit entry: replicated, fsynced by two of three",
    "openbao": "new keys: replicated, fsynced by two of three; encrypt: nothing; audit: the active node's file, not fsynced",
    "etcd": "every put: replicated, fsynced by two of three; there is no audit log",
}


def api_name(system, path):
    return PATHS[path] if path else APIS[system]


def median(rounds, system, what, field):
    values = [one[system][what][field] for one in rounds if what in one[system]]
    return statistics.median(values) if values else None


def write_results(rounds, tools, args):
    cpus = os.cpu_count()
    rounds_text = "Medians of {} rounds".format(len(rounds)) if len(rounds) > 1 else "One round"
    commit = subprocess.check_output(["git", "describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"],
                                     cwd=os.path.dirname(__file__), text=True).strip()
    source = f"a given binary, measured from commit {commit}" if args.conclave else f"commit {commit}"
    if args.package:
        source = f"a package, measured from commit {commit}"
    has_sha = compare_aims.has_sha_instructions()
    # scripts/compatibility/build-release keeps the binary of a commit in releases/COMMIT/release/.
    if tools["conclave"].parts[-4:-3] == ("releases",):
        source = f"commit {tools['conclave'].parts[-3][:8]}"
    about = (f"{rounds_text}, {args.seconds} s a load, {cpus} cores {'with' if has_sha else 'without'} SHA "
             "instructions for three nodes, the agent and the clients, "
             f"{time.strftime('%d %B %Y')}. {version(tools['conclave'])} ({source}), {version(tools['bao'])}, "
             f"{version(tools['etcd'])}, all with mutual TLS. Loads go to the leader of OpenBao and of etcd, where "
             "they are fastest, and to all nodes of Conclave; clients that lose the leader try all nodes. "
             "A row names Conclave's API; OpenBao is called through HTTP with JSON, and etcd through gRPC.")
    aims = compare_aims.evaluate(rounds, is_package=bool(args.package))
    results = {"about": about, "has_sha_instructions": has_sha, "aims": [aim.to_json() for aim in aims], "rounds": rounds}
    (args.out / "compare.json").write_text(json.dumps(results, indent=1) + "\n")
    print("\n" + markdown(rounds, about))
    print(compare_aims.markdown(aims, is_package=bool(args.package)))
    print(f"written to {args.out}")


def version(binary):
    for flag in ["--version", "version"]:
        done = subprocess.run([binary, flag], capture_output=True, text=True)
        if done.returncode == 0 and done.stdout.strip():
            words = done.stdout.split("\n")[0].split("(")[0].replace("Version: ", "")
            return words.split(",")[0].strip()
    return binary.name


def markdown(rounds, about):
    def speed(system, what):
        rate = median(rounds, system, what, "ops_per_second")
        if rate is None:
            return "–"
        return f"{rate:,.0f} ({median(rounds, system, what, 'p99_us') / 1000:.1f})"
    lines = ["| operations/s (p99, ms) | " + " | ".join(NAMES[system] for system in SYSTEMS) + " |",
             "|---|" + "---:|" * len(SYSTEMS)]
    for op, counts, words in [("encrypt", CLIENTS, "encrypt 1 KiB"),
                              ("write", WRITERS, "create a key (etcd: put 1 KiB)")]:
        for clients in counts:
            plural = "s" if clients > 1 else ""
            for path in [None, *PATHS]:
                what = load_name(op, clients, path)
                if what in rounds[0]["conclave"]:
                    # Each peer has one API, so its figure stands beside every path.
                    cells = [speed(system, what if system == "conclave" else load_name(op, clients)) for system in SYSTEMS]
                    title = f"{words}, {clients} client{plural}, {api_name('conclave', path)}"
                    lines.append(f"| {title} | " + " | ".join(cells) + " |")
    gaps = []
    for system in SYSTEMS:
        all_gaps = sorted(one[system]["gap"]["gap_ms"] for one in rounds)
        gaps.append(f"{statistics.median(all_gaps):,.0f} ms ({all_gaps[0]:,.0f}–{all_gaps[-1]:,.0f})")
    lines.append("| leader killed to next write, 16 clients, gRPC | " + " | ".join(gaps) + " |")
    lines.append("| durable before the answer | " + " | ".join(DURABLE[system] for system in SYSTEMS) + " |")
    return "\n".join(lines) + f"\n\n{about}\n"
