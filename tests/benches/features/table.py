"""Turns samples into rows, ranks them, and writes them as Markdown."""

import statistics
from collections import defaultdict
from dataclasses import dataclass, field

from .bench import COMMAND, FLOOR, SOCKET, Sample

GROWTH_MAX = 12
# Seconds at the small and at the large size.
Pair = tuple[float, float]


@dataclass
class Row:
    group: str
    name: str
    way: str
    seconds: Pair | None
    cpu: Pair | None
    old_seconds: Pair | None
    wait: float
    # Docker, or the name of the floor.
    reference: str
    reference_seconds: Pair | None
    # The worse one of both sizes.
    ratio: float | None = None
    # The ratio of the CPU times at the large size. Other work on the machine changes it less.
    cpu_ratio: float | None = None
    # Large / small; in CPU time if a fixed wait would hide it.
    growth: float | None = None
    marks: list[str] = field(default_factory=list)


def rows(samples: list[Sample], sizes: tuple[int, int]) -> list[Row]:
    by_row: dict[tuple[str, str, str, str], list[Sample]] = defaultdict(list)
    for sample in samples:
        by_row[sample.system, sample.group, sample.name, sample.way].append(sample)

    def medians(*key: str, of: str = "seconds") -> Pair | None:
        system, group, name, way = key
        found = by_row.get((system, group, name, way), [])
        small, large = ([getattr(each, of) for each in found if each.size == size and each.seconds is not None] for size in sizes)
        return (statistics.median(small), statistics.median(large)) if small and large and not any(each.error for each in found) else None

    result = []
    for (system, group, name, way), found in by_row.items():
        if system != "rswarm" or way == FLOOR:
            continue
        floor, wait = max(each.floor for each in found), max(each.wait for each in found)
        choices = [("docker", group, name, SOCKET), (system, group, floor, FLOOR), (system, group, floor, COMMAND)]
        chosen = next((key for key in choices if medians(*key)), choices[-1])
        peer, reference, reference_cpu = chosen[0] == "docker", medians(*chosen), medians(*chosen, of="cpu")
        seconds, cpu = medians(system, group, name, way), medians(system, group, name, way, of="cpu")
        row = Row(group, name, way, seconds, cpu, medians("old", group, name, way), wait, "Docker" if peer else floor, reference)
        if seconds and reference:
            row.ratio = max(ours / (theirs + (0 if peer else wait)) for ours, theirs in zip(seconds, reference, strict=True))
            row.marks += ["slower than Docker"] * (peer and row.ratio > 1)
        if cpu and reference_cpu:
            row.cpu_ratio = growth((reference_cpu[1], cpu[1]))
        if seconds and cpu:
            row.growth = growth(cpu if wait else seconds)
            row.marks += [f"grows more than {GROWTH_MAX} ×"] * (row.growth > GROWTH_MAX)
        row.marks += ["failed"] * any(each.error for each in found)
        result.append(row)
    return sorted(result, key=lambda row: -(row.ratio or 0))


def growth(pair: Pair) -> float:
    # The kernel counts the time of a running thread only at its ticks, so less than a millisecond means nothing.
    return pair[1] / max(pair[0], 0.001)


def times(pair: Pair | None) -> str:
    return " / ".join(f"{each * 1000:.3g} ms" if each < 0.9995 else f"{each:.3g} s" for each in pair) if pair else "not measured"


def markdown(ranked: list[Row], with_old: bool) -> str:
    head = ["row", "way", "small / large", "compared with", "its time", "ratio", "in CPU time", "growth", "in CPU time", *["old program"] * with_old, "mark"]
    lines = [head, ["---"] * len(head)]
    for row in ranked:
        reference = row.reference + (f", plus a wait of {row.wait:g} s" if row.wait and row.reference != "Docker" else "")
        figures = [row.ratio, row.cpu_ratio, row.seconds and not row.wait and growth(row.seconds), row.cpu and growth(row.cpu)]
        cells = [row.name, row.way, times(row.seconds), reference, times(row.reference_seconds), *(f"{x:.2f}" if x else "" for x in figures)]
        lines.append([*cells, *[times(row.old_seconds)] * with_old, ", ".join(row.marks)])
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)
