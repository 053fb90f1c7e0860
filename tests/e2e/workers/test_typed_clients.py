"""The typed clients against a cluster with TLS, in which a token expires and extensions are killed."""

import subprocess
import time
from pathlib import Path

import pytest

from support.grid import SERVERS, Grid
from support.tokens import accept_jwts, jwt
from workers.project import LANGUAGES, Project

# The extension accepts a token for a minute after its expiry.
LEEWAY_SECONDS = 60
EXPIRY_SECONDS = 5


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_typed_client_outlasts_its_token_and_its_extension(
    afdg: Path, python_sdk: Path, scratch: Path, language: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = ["billing", "relays", "models", "user"]
    billing, relays, models, user = (name + LANGUAGES[language] for name in names)
    project = Project(afdg, scratch / "project", billing, relays)
    project.copy(models, user)
    project.write_proto()
    flags = ["--with-examples", "--workers=1", *project.flags]
    grid = Grid(afdg, [*SERVERS, "extension-2"], http_origins=["https://shop.example"], node_flags=flags)
    accept_jwts(grid)
    monkeypatch.setenv("NODE_EXTRA_CA_CERTS", str(grid.admin / "ca.crt"))
    runtime = [python_sdk] if language == "python" else ["node", "--import=tsx"]
    command = [*runtime, user, *(f"https://{address}" for address in grid.http.values())]
    with grid:
        grid.wait_for_newest_format()
        process = grid.spawn(
            "user", command, cwd=project.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        requests = []
        for line in process.stdout:
            requests.append(line.strip())
            print(answer(grid, requests[-1]), file=process.stdin, flush=True)
        grid.finish("user")
        assert requests == ["token", "expiring token", "expire", "kill"]
        grid.check_logs()


def answer(grid: Grid, request: str) -> str:
    if request == "expire":
        time.sleep(EXPIRY_SECONDS + 2)
    elif request == "kill":
        # The client may use either one.
        for extension in grid.of_role("extension"):
            grid.kill(extension)
            grid.start_and_wait(extension)
    return jwt(3_600 if request == "token" else EXPIRY_SECONDS - LEEWAY_SECONDS)
