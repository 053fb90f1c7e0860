"""Installs the tools of the pages for Go, Java and MCP.

The libraries for Go and Java are Debian's, because CI reaches neither Go's modules nor Maven's.
"""

import hashlib
import sys
from pathlib import Path

from connect_cases.commands import run
from google.rpc import error_details_pb2

from support.tools import INSTALLER

FASTMCP_REQUIREMENTS = Path(__file__).with_name("fastmcp.txt")
# The second package contains descriptor.proto.
PROTOC = ["protobuf-compiler", "libprotobuf-dev"]
JARS = [
    *(f"grpc-{part}" for part in ["api", "context", "core", "netty", "protobuf", "protobuf-lite", "stub"]),
    *(f"netty-{part}" for part in ["buffer", "codec", "codec-http", "codec-http2", "common", "handler"]),
    *(f"netty-{part}" for part in ["codec-socks", "handler-proxy", "resolver", "transport"]),
    *["geronimo-annotation-1.3-spec", "guava", "jctools-core", "perfmark-api"],
    *["proto-google-common-protos", "protobuf"],
]


def go() -> Path:
    """Returns a root folder with Go, grpc-go, protoc and its plugins."""
    libraries = ["golang-github-golang-protobuf-1-5-dev", "golang-google-protobuf-dev"]
    programs = ["golang-go", "protoc-gen-go", "protoc-gen-go-grpc"]
    return INSTALLER.unpacked_debian_packages("golang-google-grpc-dev", *libraries, *programs, *PROTOC)


def java() -> Path:
    """Returns a root folder with grpc-java, protoc and its plugin. Puts `javac` on PATH."""
    INSTALLER.debian_program("javac", "default-jdk-headless")
    names = ["geronimo-annotation-1.3-spec", "google-common-protos", "guava", "netty", "perfmark", "protobuf"]
    libraries = [f"lib{name}-java" for name in names]
    plugin = "protobuf-compiler-grpc-java-plugin"
    return INSTALLER.unpacked_debian_packages("libgrpc-java", *libraries, plugin, *PROTOC)


def jars(root: Path) -> list[Path]:
    """Returns the jars for a client. Those that the machine has already may not have been unpacked."""
    unpacked = [root / f"usr/share/java/{name}.jar" for name in JARS]
    return [jar if jar.exists() else Path("/usr/share/java", jar.name) for jar in unpacked]


def error_details_proto() -> Path:
    """Returns the definition of `google.rpc.ErrorInfo`, which Debian's jars lack."""
    return Path(error_details_pb2.__file__).with_name("error_details.proto")


def fastmcp() -> Path:
    """Returns a virtual environment with FastMCP."""

    def fill(folder: Path) -> None:
        run(sys.executable, "-m", "venv", folder)
        options = ["--quiet", "--disable-pip-version-check", "--no-deps"]
        run(folder / "bin/pip", "install", *options, "--requirement", FASTMCP_REQUIREMENTS)

    digest = hashlib.sha256(sys.version.encode() + FASTMCP_REQUIREMENTS.read_bytes()).hexdigest()
    return INSTALLER.once(f"fastmcp-{digest[:12]}", fill)
