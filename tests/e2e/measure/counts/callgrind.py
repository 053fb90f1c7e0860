"""Runs a server under valgrind's callgrind, and reads the counts of its profile."""

import collections
import re
from pathlib import Path

from support.grid import Word

ALLOCATIONS = {"__rustc::__rust_alloc", "__rustc::__rust_alloc_zeroed", "__rustc::__rust_realloc"}
TASK_POLL = "tokio::runtime::task::raw::poll"
# callgrind would count each byte of `rep movsb` and `rep stosb` as an instruction.
NO_REP = ":".join(f"glibc.cpu.x86_rep_{name}_threshold={1 << 30}" for name in ["movsb", "stosb"])
COUNTS = ["instructions", "allocations", "bytes copied", "system calls", "task polls", "clock reads"]


def command(output: Path) -> list[Word]:
    """Returns the words before a server's command. The profiles are `output.1`, `output.2` and so on."""
    options = ["--instr-atstart=no", "--collect-systime=yes", "--compress-strings=no", "--compress-pos=no"]
    return [
        "env",
        f"GLIBC_TUNABLES={NO_REP}",
        "valgrind",
        "--tool=callgrind",
        "--quiet",
        "--vgdb=no",
        *options,
        f"--callgrind-out-file={output}",
    ]


def read(profile: str) -> dict[str, int]:
    """Returns the `COUNTS` of a profile, without the instructions of the preloaded library."""
    counts = collections.Counter[str]()
    callee, is_own, is_inclusive = "", True, False
    for line in profile.splitlines():
        key, _, value = line.partition("=")
        if line[:1].isdigit():
            # The line after `calls=` repeats costs of the callee. Trailing zeros are left out.
            if not is_inclusive:
                _, instructions, system_calls, *_ = *map(int, line.split()), 0, 0
                counts["instructions"] += instructions if is_own else 0
                counts["system calls"] += system_calls
            is_inclusive = False
        elif key == "ob":
            is_own = not value.endswith("lockstep.so")
        elif key == "cfn":
            # Generic arguments, and the depth of a recursive call, follow the name.
            callee = re.sub(r"(::<.*|'\d+)$", "", value)
        elif key == "calls":
            is_inclusive = True
            if name := _count_of_calls(callee):
                counts[name] += int(value.split()[0])
        elif key.endswith("copied_bytes"):
            counts["bytes copied"] = int(value)
    return {name: counts[name] for name in COUNTS}


def _count_of_calls(function: str) -> str | None:
    if function in ALLOCATIONS:
        return "allocations"
    return {TASK_POLL: "task polls", "clock_gettime": "clock reads"}.get(function)
