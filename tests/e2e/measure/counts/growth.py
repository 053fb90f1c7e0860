"""Compares counts with recorded ones."""

from measure.counts.callgrind import COUNTS
from measure.counts.runs import Results

# System calls and clock reads depend on how often threads sleep, and vary by up to 10 %.
GROWTH_MAX = dict.fromkeys(COUNTS, 0.05) | dict.fromkeys(["system calls", "clock reads"], 0.2)
# Small counts vary more, so growth must also exceed this share of the three roles' sum.
SHARE_MIN = 0.01
# It must exceed this amount per operation too.
AMOUNT_MIN = 1
COUNTS_DESPITE_PREEMPTION = ["instructions", "allocations"]


def find_growth(baseline: Results, results: Results, is_preempted: bool = False) -> list[str]:
    """Describes each count that has grown. Context switches depend on the machine, and are not compared."""
    found = []
    for load in sorted(baseline.keys() & results.keys()):
        for count in COUNTS_DESPITE_PREEMPTION if is_preempted else COUNTS:
            total = sum(counts[count] for counts in baseline[load].values())
            for role, counts in baseline[load].items():
                before, now = counts[count], results[load][role][count]
                if now - before > max(before * GROWTH_MAX[count], total * SHARE_MIN, AMOUNT_MIN):
                    found.append(f"{load}, {role}: {count} from {before:,.2f} to {now:,.2f}")
    return found
