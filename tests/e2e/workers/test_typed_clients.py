"""The typed clients against a cluster with TLS, in which a token expires and extensions are killed."""

import functools
import ssl
import subprocess
from pathlib import Path

import httpx
import pytest

from support.grid import REASON, SERVERS, Grid
from support.tokens import accept_jwts, jwt
from workers.project import LANGUAGES, Project

# The extension accepts a token for a minute after its expiry.
LEEWAY_SECONDS = 60
EXPIRY_SECONDS = 5


@pytest.mark.parametrize("language", ["python", pytest.param("typescript", marks=pytest.mark.release)])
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
        grid.output("rule", "add", "jwt:ann", "admin", REASON)
        for extension in grid.of_role("extension"):
            grid.wait("the rule applies", functools.partial(is_admitted, grid, extension))
        process = grid.spawn(
            "user", command, cwd=project.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        requests, token = [], ""
        for line in process.stdout:
            requests.append(line.strip())
            token = answer(grid, requests[-1], token)
            print(token, file=process.stdin, flush=True)
        grid.finish("user")
        assert requests == ["token", "expiring token", "expire", "kill"]
        grid.check_logs()


def answer(grid: Grid, request: str, last_token: str) -> str:
    """Causes the fault that the client requests, if any, and returns a new token."""
    if request == "expire":
        grid.wait("the token expires", lambda: is_refused(grid, last_token))
    elif request == "kill":
        # The client may use either one.
        for extension in grid.of_role("extension"):
            grid.kill(extension)
            grid.start_and_wait(extension)
    return jwt(3_600 if request == "token" else EXPIRY_SECONDS - LEEWAY_SECONDS)


def is_admitted(grid: Grid, extension: str) -> bool:
    return bool(describe(grid, extension, jwt(3_600)).json()["paths"].get("/counter.v1.Counter/Get"))


def is_refused(grid: Grid, token: str) -> bool:
    return describe(grid, "extension", token).status_code == 401


def describe(grid: Grid, extension: str, token: str) -> httpx.Response:
    url, headers = f"https://{grid.http[extension]}/openapi.json", {"authorization": f"Bearer {token}"}
    trust = ssl.create_default_context(cafile=grid.admin / "ca.crt")
    return httpx.get(url, headers=headers, verify=trust, trust_env=False, timeout=30)
