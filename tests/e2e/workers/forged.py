"""A client of `afdg.admin.v1.Apps` that has the app's key, and deploys what `afdg deploy` never would."""

import hashlib
import io
import json
import tarfile
from typing import Any

import grpc
import zstandard
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from support import stubs
from support.waiting import SECONDS_MAX
from workers.apps import CART, App
from workers.client import CHANNEL_OPTIONS

PIECE_BYTES = 512 << 10
Entry = tuple[tarfile.TarInfo, bytes]


def entry(name: str, content: bytes = b"", kind: bytes = tarfile.REGTYPE, link: str = "") -> Entry:
    info = tarfile.TarInfo(name)
    info.size, info.type, info.linkname = len(content), kind, link
    return info, content


class Forger:
    def __init__(self, app: App) -> None:
        self.app = app
        self.messages, services = stubs.load("afdg/admin/v1/apps.proto")
        self.stub = services.AppsStub(grpc.insecure_channel(app.grid.listen["extension"], CHANNEL_OPTIONS))

    def layer(self, *additions: Entry) -> bytes:
        """Returns the app's code with further entries."""
        files = [self.app.folder / self.app.file, *self.app.proto.rglob("*.proto")]
        own = [entry(str(file.relative_to(self.app.folder)), file.read_bytes()) for file in files]
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
            for info, content in [*own, *additions]:
                tar.addfile(info, io.BytesIO(content))
        return zstandard.compress(archive.getvalue())

    def open(self, layer: bytes, signed_suffix: bytes = b"", **claims: int) -> Any:
        """Opens a deployment. `claims` replace the layer's sizes in the manifest."""
        source = {"digest": hashlib.sha256(layer).hexdigest(), "bytes": len(layer), "unpacked_bytes": 4 << 20}
        content = {"format": 1, "settings": self.app.settings, "types": [CART], "source": source | claims}
        manifest = json.dumps(content).encode()
        key: Any = load_pem_private_key(self.app.key.read_bytes(), None)
        signature = key.sign(b"afdg release manifest\0" + manifest + signed_suffix)
        request = self.messages.OpenDeploymentRequest(
            app=self.app.name, manifest=manifest, signature=signature, actor="forger", reason="test"
        )
        return self.stub.OpenDeployment(request, SECONDS_MAX)

    def upload(self, opened: Any, layer: bytes) -> None:
        for index, start in enumerate(range(0, len(layer), PIECE_BYTES)):
            request = self.messages.UploadPieceRequest(
                app=self.app.name,
                deployment=opened.deployment,
                layer=opened.missing_layers[0],
                index=index,
                data=layer[start : start + PIECE_BYTES],
            )
            self.stub.UploadPiece(request, SECONDS_MAX)

    def finish(self, opened: Any) -> tuple[str, str]:
        """Returns the final phase, and the nodes' problems."""
        request = self.messages.AdvanceDeploymentRequest(app=self.app.name, deployment=opened.deployment)
        while True:
            step = self.stub.AdvanceDeployment(request, SECONDS_MAX)
            phase = step.Phase.Name(step.phase)
            if phase not in {"PHASE_STAGING", "PHASE_CONFIRMING"}:
                return phase, " ".join(node.problem for node in step.nodes)
