"""A local grid with Kafka ports, and the client processes that use it."""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import urllib.request

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from kafka_checks.software import node_clients
from support.grid import SECONDS_MAX, SERVERS, LocalGrid, wait_until
from support.tools import kafka_3, kafka_4

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# These options shorten the start of short-lived programs.
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx768m"]
NODE_LIBRARIES = ["kafkajs", "platformatic"]
REASON = "--reason=test"


class KafkaGrid(LocalGrid):
    """Three region nodes and three extensions. `full` selects the large form of the checks."""

    def __init__(self, afdg, full, regions=3):
        servers = [*SERVERS, "extension-2", "extension-3"]
        super().__init__(afdg, tls=False, servers=servers, regions=regions, kafka=True)
        self.full, self.broker = full, self.kafka["extension"]
        self.class_path = f"{kafka_4() if full else kafka_3()}/*:{self.folder}"
        self.clients = {}
        # With a short log, the short form also makes nodes catch up from files.
        for config in [] if full else self.folder.glob("node-*.toml"):
            with config.open("a") as file:
                file.write(f"checkpoints.memory_bytes = {16 << 20}\n")

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.push(super().__enter__())
            self.wait_until_healthy()
            on_failure.pop_all()
        return self

    def __exit__(self, *error):
        self.kill_clients()
        super().__exit__(*error)

    def end_part(self):
        self.wait_until_healthy()
        for name in self.commands:
            assert "panicked" not in self.log(name), f"{name} has panicked"
        self.kill_clients()
        for log in self.folder.glob("*.log"):
            if log.stem not in self.commands:
                log.unlink()

    def kill_clients(self):
        while self.clients:
            _, process = self.clients.popitem()
            process.kill()
            process.wait()

    def wait(self, what, condition, seconds=SECONDS_MAX):
        """Waits for a condition, but fails as soon as a server or a client has failed."""

        def check():
            for name, process in (self.running | self.clients).items():
                assert not process.poll(), f"{name} has exited with {process.returncode} before: {what}"
            return condition()

        wait_until(what, check, seconds)

    def wait_until_healthy(self):
        def is_healthy():
            status = self.execute("status")
            return status.returncode == 0 and "cluster upgrade" not in status.stdout

        self.wait("the grid is healthy and has the newest format", is_healthy)
        self.wait("all extensions are ready", lambda: all(map(self.is_ready, self.kafka)))

    def is_ready(self, extension):
        command = [self.afdg, "topic", "list", "--endpoint", self.listen[extension]]
        return subprocess.run(command, capture_output=True).returncode == 0

    def spawn(self, name, command, **options):
        """Starts a program that runs at most until the end of the part."""
        with (self.folder / f"{name}.log").open("a") as log:
            options = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log, "cwd": self.folder} | options
            self.clients[name] = subprocess.Popen(list(map(str, command)), text=True, **options)
        return self.clients[name]

    def java(self, *arguments):
        """Returns a command that runs Java. Native libraries are unpacked into the grid's folder."""
        return ["java", *JVM_OPTIONS, f"-Djava.io.tmpdir={self.folder}", *arguments]

    def client(self, library, verb, *arguments, through="extension", stdout=subprocess.PIPE):
        """Starts Client.java, client.py or a client for Node. `through` names one or more extensions."""
        program, env = [sys.executable, "-m", "kafka_checks.client", library], None
        if library in NODE_LIBRARIES:
            program = ["node", HERE / f"{library}_client.cjs"]
            env = os.environ | {"NODE_PATH": str(node_clients())}
        if library == "java":
            program = self.java("-cp", self.class_path, "Client")
            if not (self.folder / "Client.class").exists():
                javac = ["javac", "-proc:none", *(f"-J{option}" for option in JVM_OPTIONS), "-d", self.folder]
                subprocess.run([*javac, "-cp", self.class_path, HERE / "Client.java"], check=True)
        name = f"{library}-{verb}-{len(self.clients)}"
        command = [*program, verb, ",".join(self.kafka[one] for one in through.split()), *arguments]
        return self.spawn(name, command, stdout=stdout, cwd=HERE.parent, env=env)

    def json(self, *arguments, until=lambda _: True):
        """Repeats a command that only reads, until it succeeds with an accepted result."""
        done = None

        def succeeds():
            nonlocal done
            done = self.execute(*arguments, "-ojson")
            return done.returncode == 0 and until(json.loads(done.stdout))

        try:
            self.wait(f"the expected result of {arguments}", succeeds)
        except TimeoutError as error:
            error.add_note(done.stdout + done.stderr)
            raise
        return json.loads(done.stdout)

    def create_topic(self, name, *options):
        self.output("topic", "create", name, *options, REASON)

    def partitions(self, topic):
        def is_complete(state):
            return all("end_offset" in partition for partition in state["partitions"])

        return self.json("topic", "describe", topic, until=is_complete)["partitions"]

    def end_offsets(self, topic):
        return dict(enumerate(partition["end_offset"] for partition in self.partitions(topic)))

    def metrics(self, server):
        """Returns the value of each series, by its name with the labels."""
        with urllib.request.urlopen(f"http://{self.health[server]}/metrics", timeout=SECONDS_MAX) as page:
            lines = [line for line in page.read().decode().splitlines() if not line.startswith("#")]
        return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines)}

    def wait_for_metric(self, name, labels, value):
        """Waits until a server reports this value, and no server reports another."""
        series = f"{name}{{{labels}}}"
        self.wait(
            f"{series} is {value}",
            lambda: {self.metrics(server).get(series) for server in self.running} - {None} == {value},
        )

    def leader(self, region):
        """Returns the name of the node that leads a region, once there is one."""

        def find(regions):
            return next(one["leader_name"] for one in regions if one["id"] == region)

        return find(self.json("region", "list", until=lambda regions: find(regions) in self.running))

    def produce(self, topic, records, settings=None):
        """Publishes records, which are arguments of librdkafka's `produce`, and returns the errors."""
        errors = []
        defaults = {
            "bootstrap.servers": self.broker,
            "enable.idempotence": True,
            "queue.buffering.max.kbytes": 32_768,
            "on_delivery": lambda error, _: error and errors.append(error),
        }
        producer = Producer(defaults | (settings or {}))
        for record in records:
            enqueue(producer, topic, record)
        assert producer.flush(SECONDS_MAX) == 0, f"records for {topic} are not acknowledged"
        return errors

    def records(self, topic):
        """Yields all records of a topic, as librdkafka reads them."""
        settings = {
            "bootstrap.servers": self.broker,
            "group.id": "unused",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "check.crcs": True,
            "fetch.wait.max.ms": 20,
            "fetch.queue.backoff.ms": 10,
        }
        with contextlib.closing(Consumer(settings)) as consumer:
            unfinished = set(consumer.list_topics(topic, SECONDS_MAX).topics[topic].partitions)
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
            while unfinished:
                record = consumer.poll(SECONDS_MAX)
                assert record is not None, f"no answer for the partitions {unfinished} of {topic}"
                if record.error():
                    assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                    unfinished.discard(record.partition())
                else:
                    yield record


def enqueue(producer, topic, record):
    """Hands a record to librdkafka, and waits while its queue is full."""
    while True:
        try:
            return producer.produce(topic, **record)
        except BufferError:
            producer.poll(0.05)


def finish(client, seconds=SECONDS_MAX):
    """Closes the input of a client, which must then succeed, and returns its output."""
    output, _ = client.communicate(timeout=seconds)
    assert client.returncode == 0, f"{client.args} has exited with {client.returncode}"
    return output
