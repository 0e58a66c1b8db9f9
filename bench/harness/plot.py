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
TEXT, OURS, THEIRS = "#737d89", "#2f81f7", "#8a8f98"
BAR = 0.38


@dataclasses.dataclass
class Panel:
    """Pairs of bars: a label, the runs of kvserver, and those of the rival."""

    ours: str
    theirs: str
    pairs: list[tuple[str, Runs, Runs]]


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
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=(5 * len(panels), 4), layout="constrained")
    for axes, panel in zip(figure.subplots(1, len(panels), squeeze=False)[0], panels):
        for row, (_, ours, theirs) in enumerate(panel.pairs):
            ratio = f"  ({ours.throughput() / theirs.throughput():.2f}×)"
            bars = (ours, row - BAR / 2, OURS, panel.ours, ratio), (theirs, row + BAR / 2, THEIRS, panel.theirs, "")
            for runs, y, color, name, note in bars:
                axes.barh(y, runs.throughput(), 0.92 * BAR, color=color, label=None if row else name)
                axes.hlines(y, *runs.spread(), color="#59626d", linewidth=1.2)
                label = f"{runs.throughput() / 1000:,.0f}k{note}"
                axes.annotate(label, (runs.spread()[1], y), (4, 0), textcoords="offset points", va="center", fontsize=10)
        axes.set_yticks(range(len(panel.pairs)), [label for label, _, _ in panel.pairs])
        axes.set_xticks([])
        axes.set_xlim(0, 1.4 * max(runs.spread()[1] for _, *pair in panel.pairs for runs in pair))
        axes.invert_yaxis()
        axes.tick_params(length=0)
        axes.spines[["top", "right", "bottom"]].set_visible(False)
        axes.legend(loc="lower left", bbox_to_anchor=(0, 1), frameon=False, borderaxespad=0, borderpad=0)
    figure.supxlabel(caption, fontsize=10)
    figure.savefig(file, format="svg", transparent=True, metadata={"Date": None, "Creator": None})
