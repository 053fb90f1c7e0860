"""The locations to which topics are exported."""

import secrets
import subprocess
from pathlib import Path
from typing import Protocol
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from .commands import curl, run
from .ports import free_port
from .supervisor import Supervisor


class Store(Protocol):
    # The argument of `--to`, and the variables with which `afdg` reaches the store.
    location: str
    variables: dict[str, str]

    def names(self, prefix: str) -> list[str]:
        """Returns the sorted names of the objects that begin with `prefix`."""

    def read(self, name: str) -> str: ...


class Folder:
    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self._folder, self.location = folder, str(folder)
        self.variables: dict[str, str] = {}

    def names(self, prefix: str) -> list[str]:
        return sorted(str(file.relative_to(self._folder)) for file in self._folder.glob(f"{prefix}*/*/*"))

    def read(self, name: str) -> str:
        return (self._folder / name).read_text(encoding="utf-8")


class Bucket:
    """A bucket in a new server of SeaweedFS, with made-up credentials."""

    def __init__(self, supervisor: Supervisor, weed: Path, name: str) -> None:
        parts = ["master", "volume", "filer", "s3"]
        ports = {f"{part}.port{kind}": free_port() for part in parts for kind in ["", ".grpc"]}
        endpoint, secret, region = f"http://127.0.0.1:{ports['s3.port']}", secrets.token_hex(), "us-east-1"
        self.location, self.url = f"s3://{name}", f"{endpoint}/{name}"
        self.variables = {
            "AWS_ACCESS_KEY_ID": "dummy",
            "AWS_SECRET_ACCESS_KEY": secret,
            "AWS_REGION": region,
            "AWS_ENDPOINT": endpoint,
            "AWS_ALLOW_HTTP": "true",
        }
        signature = ["--aws-sigv4", f"aws:amz:{region}:s3", "--user", f"dummy:{secret}"]
        self._curl = curl("--fail", *signature, "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD")

        data = supervisor.folder / "seaweedfs"
        data.mkdir()
        options = ["-s3", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0"]
        options += ["-volume.max=100", "-volume.minFreeSpace=100MiB"]
        options += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
        options += [f"-{option}={port}" for option, port in ports.items()]
        for part in parts:
            # SeaweedFS has no option for these sockets, and leaves them behind.
            socket = Path(f"/tmp/seaweedfs-{part}-grpc-{ports[f'{part}.port.grpc']}.sock")
            supervisor.callback(socket.unlink, missing_ok=True)
        supervisor.start("seaweedfs", [weed, "-logdir=.", "server", *options], self.variables, cwd=data)

        def create() -> bool:
            subprocess.run([*self._curl, "--request", "PUT", self.url], capture_output=True)
            return subprocess.run([*self._curl, self.url], capture_output=True).returncode == 0

        supervisor.wait("the bucket exists", create)

    def names(self, prefix: str) -> list[str]:
        names = [""]
        while True:
            # curl before 8.1 signs the parameters without sorting them.
            query = urlencode({"marker": names[-1], "prefix": prefix})
            page = ElementTree.fromstring(run(*self._curl, f"{self.url}?{query}"))
            names += [key.text or "" for key in page.iterfind("{*}Contents/{*}Key")]
            if page.findtext("{*}IsTruncated") != "true":
                return sorted(names[1:])

    def read(self, name: str) -> str:
        return run(*self._curl, f"{self.url}/{quote(name)}")
