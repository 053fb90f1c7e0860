"""A substitute for Kafka's jar connect-basic-auth-extension, which `tools.kafka_3()` lacks."""

import hashlib
import tempfile
from pathlib import Path

from support import tools

EXTENSION = "org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension"


def connect_jars() -> list[Path]:
    """Returns the jars that the chart's workers need."""
    kafka, sources = tools.kafka_3(), sorted(Path(__file__).parent.glob("*.java"))
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in sources)).hexdigest()

    def fill(folder: Path) -> None:
        folder.mkdir()
        with tempfile.TemporaryDirectory() as classes:
            tools.run("javac", "-proc:none", "-d", classes, "-cp", f"{kafka}/*", *sources)
            services = Path(classes, "META-INF/services")
            services.mkdir(parents=True)
            (services / "org.apache.kafka.connect.rest.ConnectRestExtension").write_text(EXTENSION)
            tools.run("jar", "--create", "--file", folder / "basic-auth.jar", "-C", classes, ".")

    return [*kafka.glob("*.jar"), tools.install_once(f"basic-auth-{digest[:12]}", fill) / "basic-auth.jar"]
