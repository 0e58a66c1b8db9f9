"""Draws throughput beside that of a rival, as an SVG file with a transparent background."""

import dataclasses
import importlib
import sys
from collections.abc import Sequence
from pathlib import Path

from harness import programs
from harness.turns import Runs

MATPLOTLIB = "matplotlib==3.11.*"
# Each has a contrast of at least 3:1 with white and with near-black.
TEXT, OURS, THEIRS = "#737d89", ["#2f81f7", "#1a9c93"], ["#8a8f98", "#b08442"]
# The share of a row that its bars fill.
BARS = 0.8
# A higher ratio shows that the rival has stalled, and is left out.
MAX_RATIO = 100


@dataclasses.dataclass
class Panel:
    """Each row has a label, and the runs of the servers `ours` and then `theirs`. Ratios refer to the first of `theirs`."""

    ours: list[str]
    theirs: list[str]
    rows: list[tuple[str, list[Runs]]]


def install() -> None:
    """Makes matplotlib importable. It is installed once, into the user's cache."""
    packages = programs.CACHE / f"plot-{sys.implementation.cache_tag}"
    if not (packages / "matplotlib").exists():
        print(f"installing {MATPLOTLIB} into {packages}", file=sys.stderr)
        programs.output(sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--upgrade", "--target", packages, MATPLOTLIB)
    sys.path.insert(0, str(packages))


def draw(file: Path, panels: Sequence[Panel], caption: str) -> None:
    """Needs `install` first. A bar is the median, and its line goes from the lowest to the highest run."""
    style = {"svg.fonttype": "none", "svg.hashsalt": "moon", "font.size": 11}
    importlib.import_module("matplotlib").rcParams.update(style | dict.fromkeys(["text.color", "ytick.color", "axes.edgecolor"], TEXT))
    height = 1.2 + 0.2 * max(sum(len(all_runs) for _, all_runs in panel.rows) for panel in panels)
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=(5 * len(panels), height), layout="constrained")
    for axes, panel in zip(figure.subplots(1, len(panels), squeeze=False)[0], panels):
        series = [*zip(panel.ours, OURS), *zip(panel.theirs, THEIRS)]
        bar = BARS / len(series)
        for row, (_, all_runs) in enumerate(panel.rows):
            scale, rival = max(runs.spread()[1] for runs in all_runs), all_runs[len(panel.ours)]
            for index, (runs, (name, color)) in enumerate(zip(all_runs, series)):
                y = row - BARS / 2 + (index + 0.5) * bar
                lowest, highest = (value / scale for value in runs.spread())
                axes.barh(y, runs.throughput() / scale, 0.92 * bar, color=color, label=None if row else name)
                axes.hlines(y, lowest, highest, color="#59626d", linewidth=1.2)
                label = f"{runs.throughput() / 1000:,.{runs.throughput() < 10_000:d}f}k"
                ratio = runs.throughput() / rival.throughput()
                label += f"  ({ratio:.2f}×)" if name in panel.ours and ratio < MAX_RATIO else ""
                axes.annotate(label, (highest, y), (4, 0), textcoords="offset points", va="center", fontsize=9)
        axes.set_yticks(range(len(panel.rows)), [label for label, _ in panel.rows])
        axes.set_xticks([])
        axes.set_xlim(0, 1.5)
        axes.set_ylim(-0.6, len(panel.rows) - 0.4)
        axes.invert_yaxis()
        axes.tick_params(length=0)
        axes.spines[["top", "right", "bottom"]].set_visible(False)
        axes.legend(loc="lower left", bbox_to_anchor=(0, 1), frameon=False, borderaxespad=0, borderpad=0)
    figure.supxlabel(caption, fontsize=10)
    figure.savefig(file, format="svg", transparent=True, metadata={"Date": None, "Creator": None})
