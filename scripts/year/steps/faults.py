"""The faults. Each lasts for a `with` block, during which the domains serve, and yields a proof of its effect."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from year.deployment.domain import Domain
from year.deployment.network import Cut
from year.plan import Fault
from year.steps.context import Context


@contextmanager
def kill_leader(context: Context) -> Iterator[str]:
    with killed(context.eu, context.eu.settle()["leader"]) as proof:
        yield proof


@contextmanager
def kill_follower(context: Context) -> Iterator[str]:
    domain = context.random.choice([context.eu, context.eu, context.us])
    leader = domain.settle()["leader"]
    with killed(domain, context.random.choice([name for name in domain.serving if name != leader])) as proof:
        yield proof


@contextmanager
def pause_node(context: Context) -> Iterator[str]:
    name = context.random.choice(context.eu.serving)
    with context.eu.paused(name), _without(context.eu, name):
        yield f"{name} is paused"


@contextmanager
def isolate_node(context: Context) -> Iterator[str]:
    """The clients still reach the node."""
    eu = context.eu
    name = context.random.choice(eu.serving)
    cut = Cut([eu.hosts[name]], eu.hosts_of([other for other in eu.serving if other != name]))
    with _without(eu, name):
        yield f"{name} is isolated, and {cut.wait_for_effect()}"
    cut.end()


@contextmanager
def cut_link(context: Context) -> Iterator[str]:
    cut = Cut(list(context.eu.hosts.values()), list(context.us.hosts.values()))
    context.is_link_cut = True
    yield cut.wait_for_effect()
    context.is_link_cut = False
    cut.end()


@contextmanager
def kill_all(context: Context) -> Iterator[str]:
    """Nobody enters a share, so the HSMs must open the nodes."""
    domain = context.random.choice([context.eu, context.eu, context.us])
    domain.kill(*domain.serving)
    domain.cluster.start(*domain.nodes.values())
    domain.settle()
    yield f"all nodes of {domain.name} were killed, and are open again"


@contextmanager
def kill_agent(context: Context) -> Iterator[str]:
    context.deployment.agent.kill()
    context.deployment.agent.start()
    yield "the agent was killed, and runs again"


@contextmanager
def killed(domain: Domain, name: str) -> Iterator[str]:
    domain.kill(name)
    with _without(domain, name):
        yield f"{name} is killed"
    domain.cluster.start(domain.nodes[name])


@contextmanager
def _without(domain: Domain, name: str) -> Iterator[None]:
    """The operators avoid the node, and wait for a leader among the others."""
    before = domain.serving
    domain.serving = [other for other in before if other != name]
    domain.settle()
    yield
    domain.serving = before


FAULTS: dict[Fault, Callable[[Context], AbstractContextManager[str]]] = {
    Fault.KILL_LEADER: kill_leader,
    Fault.KILL_FOLLOWER: kill_follower,
    Fault.PAUSE_NODE: pause_node,
    Fault.ISOLATE_NODE: isolate_node,
    Fault.CUT_LINK: cut_link,
    Fault.KILL_ALL: kill_all,
    Fault.KILL_AGENT: kill_agent,
}
