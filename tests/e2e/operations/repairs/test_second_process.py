"""A second process is started on an old copy of a running node's folder."""

from operations.repairs.copies import take_copies
from support.grid import SPARE_NODE, Grid
from support.waiting import SECONDS_MAX


def is_listed(nodes, address):
    [node] = [node for node in nodes if node["name"] == "node-1"]
    return (node["address"], node["zone"], node["state"]) == (address, "here", "live")


def test_the_running_node_gets_its_address_and_its_zone_back(afdg):
    grid = Grid(afdg, spare=[SPARE_NODE], tls=False)
    grid.configure("node-1", zone="here")
    grid.configure(SPARE_NODE, name="node-1", data="copy-of-node-1", zone="elsewhere")
    with grid:
        take_copies(grid, "node-1")
        for _ in range(10):
            grid.wait("a call succeeds", grid.call)
        grid.output("status", "--wait")

        # The second process registers before it learns that its data is old.
        grid.start(SPARE_NODE)
        assert grid.running.pop(SPARE_NODE).wait(SECONDS_MAX) != 0
        assert "the data folder is an old copy" in grid.log(SPARE_NODE)

        grid.answer("node", "list", until=lambda nodes: is_listed(nodes, grid.listen["node-1"]))
        grid.output("status", "--wait")
        grid.kill("node-2")
        grid.wait("node-1 is part of a majority", grid.call)
