"""Draws the comparison with OpenBao and etcd as SVG. Each bar has its name and its value, so there is no legend."""

import statistics
from dataclasses import dataclass

from lib.compare_aims import Round, load_name
from lib.figures.results import FigureError

WIDTH = 880
PANEL_WIDTH = 440
MARGIN = 16
NAME_WIDTH = 150
BAR_WIDTH_MAX = 180
ROW_HEIGHT = 28
HEADING_HEIGHT = 54
OWN_COLOUR = "#1f6feb"
PEER_COLOUR = "#8c959f"
STYLE = (
    "text{font:15px sans-serif;fill:#1f2328}.title{font-size:17px;font-weight:bold}.unit{fill:#57606a}"
    ".better{font-weight:bold;fill:#1f2328}.name{text-anchor:end}"
)


@dataclass(frozen=True)
class Bar:
    name: str
    system: str
    load: str


@dataclass(frozen=True)
class Panel:
    title: str
    bars: list[Bar]
    field: str = "ops_per_second"
    unit: str = "operations a second"
    better: str = "higher"


def encrypt_bars(clients: int) -> list[Bar]:
    return [
        Bar("Conclave, gRPC", "conclave", load_name("encrypt", clients)),
        Bar("Conclave, AWS API", "conclave", load_name("encrypt", clients, "aws")),
        Bar("Conclave, agent", "conclave", load_name("encrypt", clients, "agent")),
        Bar("OpenBao", "openbao", load_name("encrypt", clients)),
    ]


def system_bars(load: str, etcd: str) -> list[Bar]:
    return [Bar("Conclave, gRPC", "conclave", load), Bar("OpenBao", "openbao", load), Bar(etcd, "etcd", load)]


PANEL_ROWS = [
    [Panel("Encrypt 1 KiB, 64 clients", encrypt_bars(64)), Panel("Encrypt 1 KiB, 1 client", encrypt_bars(1))],
    [
        Panel("Create a key, 64 clients", system_bars(load_name("write", 64), "etcd, put 1 KiB")),
        Panel("Outage after the leader is killed", system_bars("gap", "etcd"), "gap_ms", "milliseconds", "lower"),
    ],
]


def draw_chart(rounds: list[Round]) -> str:
    body, top = [], MARGIN
    for panels in PANEL_ROWS:
        for column, panel in enumerate(panels):
            body += draw_panel(panel, rounds, MARGIN + column * PANEL_WIDTH, top)
        top += HEADING_HEIGHT + ROW_HEIGHT * max(len(panel.bars) for panel in panels) + MARGIN
    return wrap(body, top)


def wrap(body: list[str], height: int) -> str:
    """The background keeps the text readable on a dark page."""
    size = f'viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}"'
    head = [f'<svg xmlns="http://www.w3.org/2000/svg" {size}>', f"<style>{STYLE}</style>"]
    return "\n".join([*head, '<rect width="100%" height="100%" fill="#fff"/>', *body, "</svg>\n"])


def draw_panel(panel: Panel, rounds: list[Round], left: int, top: int) -> list[str]:
    values = [median(rounds, bar, panel.field) for bar in panel.bars]
    better = f'<tspan class="better">{panel.better} is better</tspan>'
    body = [
        f'<text x="{left}" y="{top + 16}" class="title">{panel.title}</text>',
        f'<text x="{left}" y="{top + 38}" class="unit">{panel.unit}; {better}</text>',
    ]
    for row, (bar, value) in enumerate(zip(panel.bars, values, strict=True)):
        x = left + NAME_WIDTH + 8
        y = top + HEADING_HEIGHT + row * ROW_HEIGHT
        # A tiny value still gets a visible bar.
        width = max(2, round(BAR_WIDTH_MAX * value / (max(values) or 1)))
        colour = OWN_COLOUR if bar.system == "conclave" else PEER_COLOUR
        body += [
            f'<text x="{x - 8}" y="{y + 15}" class="name">{bar.name}</text>',
            f'<rect x="{x}" y="{y}" width="{width}" height="20" fill="{colour}"/>',
            f'<text x="{x + width + 6}" y="{y + 15}">{value:,.0f}</text>',
        ]
    return body


def median(rounds: list[Round], bar: Bar, field: str) -> float:
    try:
        return statistics.median(float(one[bar.system][bar.load][field]) for one in rounds)
    except KeyError:
        raise FigureError(f"the comparison lacks the load `{bar.load}` of {bar.system}") from None
