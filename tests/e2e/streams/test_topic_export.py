"""`afdg topic export` to a real S3 server. cli/tests covers folders, and the behaviour of all locations."""

import json
import subprocess

import pytest

from connect_cases.stores import Bucket
from connect_cases.supervisor import Supervisor

from support import tools
from support.grid import Grid

PARTITIONS, ROUNDS, RECORDS_PER_ROUND = 3, 6, 60


@pytest.mark.release
def test_two_exporters_that_are_killed_write_each_record_once_to_s3(afdg, scratch):
    with Grid(afdg, tls=False) as grid, Supervisor(scratch) as supervisor:
        bucket = Bucket(supervisor, tools.weed(), "archive")
        endpoint = f"--endpoint={grid.listen['extension']}"
        export = [afdg, "topic", "export", "t", f"--to={bucket.location}/a", endpoint, "--follow"]
        grid.output("topic", "create", "t", f"--partitions={PARTITIONS}")
        objects = {}

        def start(name):
            supervisor.start(name, [*export, "--write-within=10ms"], bucket.variables)

        def exported():
            names = [name for name in bucket.names("a/t-") if name.endswith(".jsonl")]
            objects.update({name: bucket.read(name) for name in names if name not in objects})
            return sorted(
                json.loads(line)["value"] for text in objects.values() for line in text.splitlines()
            )

        start("exporter-0")
        start("exporter-1")
        for round_ in range(ROUNDS):
            published = (round_ + 1) * RECORDS_PER_ROUND
            lines = "".join(f"{n}={n}\n" for n in range(published - RECORDS_PER_ROUND, published))
            publish = [afdg, "topic", "publish", "t", "--key-separator==", endpoint]
            subprocess.run(publish, input=lines, text=True, check=True)
            supervisor.kill(f"exporter-{round_ % 2}")
            start(f"exporter-{round_ % 2}")
            supervisor.wait("the records are exported", lambda count=published: len(exported()) >= count)

        # Reading all objects again also shows that none was overwritten.
        first_read = dict(objects)
        objects.clear()
        assert exported() == list(range(ROUNDS * RECORDS_PER_ROUND))
        assert objects == first_read
