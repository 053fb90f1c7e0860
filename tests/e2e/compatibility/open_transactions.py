"""Writes the data folders of grids that were killed in the middle of a transaction between two regions.

In both grids, the payee's region has stored its part, and has not resolved it.
"""

from compatibility.data_folders import HOST, read_data_folders
from compatibility.grid import TIMEOUT, all_regions_answer, tell
from compatibility.programs import Programs
from support.grid import NODES, Grid
from support.ports import LOOPBACK

ACCOUNT = "bank.v1.Account"
# These keys are in different regions.
PAYER, PAYEE = "ann", "cy"
FIRST_CENTS, PAID_CENTS = 1_000, 100
TRANSFER = [
    "call",
    f"{ACCOUNT}/{PAYER}",
    "TransferAtomically",
    f'{{"to":"{PAYEE}","cents":{PAID_CENTS}}}',
    "--idempotency-key=transfer",
    TIMEOUT,
]
# The step that no leader survives, by the name of the grid: the root's commit, or the payee's resolution.
FAIL_POINTS = {
    "undecided": f"before-turn:{ACCOUNT}/{PAYER}",
    "decided": f"before-recorded-turn:{ACCOUNT}/{PAYEE}",
}


def create_grid(programs: Programs, host: str = LOOPBACK) -> Grid:
    return Grid(programs.afdg, tls=False, regions=2, host=host, is_ready=all_regions_answer)


def record(programs: Programs) -> dict[str, bytes]:
    """Returns the data folders of each grid, in a folder with its name."""
    return {
        f"{name}/{path}": content
        for name, fail_point in FAIL_POINTS.items()
        for path, content in interrupt_transfer(programs, fail_point).items()
    }


def interrupt_transfer(programs: Programs, fail_point: str) -> dict[str, bytes]:
    with create_grid(programs, HOST) as grid:
        for key in [PAYER, PAYEE]:
            tell(grid, "call", f"{ACCOUNT}/{key}", "Deposit", cents=FIRST_CENTS)
        regions = {grid.json("agent", "describe", f"{ACCOUNT}/{key}")["region"] for key in [PAYER, PAYEE]}
        assert len(regions) == 2, "a participant in the root's region stores no part"

        grid.kill(*NODES)
        for node in NODES:
            grid.commands[node][:0] = ["env", f"AFDG_FAIL_POINTS={fail_point}"]
        grid.start_and_wait(*NODES)
        grid.may_exit = {*NODES, "transfer"}
        grid.spawn("transfer", grid.command(*TRANSFER))
        # The last node has no majority, so the transaction stays as it is.
        grid.wait("two leaders end", lambda: sum("fail point: " in grid.log(node) for node in NODES) == 2)
        grid.kill(*grid.running)
        return read_data_folders(grid)
