"""A grid whose HTTP port has rules and tokens, and the clients of that port."""

import contextlib
import shutil
from collections.abc import Iterator, Sequence

import httpx

from support.grid import PEER_TOKEN, REASON, Grid
from support.tokens import accept_jwts, jwt
from support.waiting import SECONDS_MAX
from workers.flows import RUST_PROTO
from workers.grid import metric
from workers.project import Project

TOKEN_SECONDS = 3_600
SECRETS = {"STRIPE_SECRET": "whsec_test", "GITHUB_SECRET": "of-github", "SLACK_SECRET": "of-slack"}


class PublicGrid:
    """Has one region, whose limits are those of one unit. Commands act as the administrator."""

    def __init__(self, project: Project, last_type: str) -> None:
        project.write_proto()
        shutil.copytree(RUST_PROTO, project.proto / "rust")
        self.project, self._clients = project, contextlib.ExitStack()
        self.grid = grid = Grid(
            project.afdg,
            tls=False,
            regions=1,
            http_origins=["https://shop.example"],
            is_ready=lambda grid: last_type in grid.execute("type", "list").stdout,
            pause_seconds=0.05,
        )
        accept_jwts(grid, claims=["org", "role=realm.roles", "plan=https://example.com/app.plan"])
        grid.configure("extension", memory_bytes=512 << 20)
        variables = [f"{name}={value}" for name, value in (SECRETS | {"AFDG_PEER_TOKEN": PEER_TOKEN}).items()]
        for node in grid.nodes:
            flags = ["--config", grid.folder / f"{node}.toml", "--workers=1", *project.flags]
            grid.commands[node] = ["env", *variables, project.afdg.with_name("afdg-conformance"), *flags]

    @contextlib.contextmanager
    def running(self) -> Iterator["PublicGrid"]:
        with self.grid, self._clients:
            self.grid.wait_for_newest_format()
            yield self
            assert "panicked" not in self.grid.log("extension")

    def add_rules(self, *rules: Sequence[str]) -> None:
        """Returns once the extension applies them."""
        listed = self.grid.json("rule", "list")
        for rule in [*([] if listed else [["jwt:admin", "admin"]]), *rules]:
            self.grid.output("rule", "add", *rule, REASON)
        # A rule of its own shows when the others have arrived.
        probe = f"probe{len(listed)}"
        self.grid.output("rule", "add", f"jwt:{probe}", "call", "rust.v1.Holding/none", REASON)
        client = self.client(probe)

        def applies() -> bool:
            paths = client.get("/openapi.json").json()["paths"]
            return "/rust.v1.Holding/Run" in paths and "/rust.v1.Releasing/Run" not in paths

        self.grid.wait("the rules apply", applies)

    def client(self, subject: str | None = None, **claims: object) -> httpx.Client:
        headers = {"authorization": f"Bearer {jwt(TOKEN_SECONDS, subject, **claims)}"} if subject else {}
        client = httpx.Client(
            base_url=f"http://{self.grid.http['extension']}",
            headers=headers,
            timeout=SECONDS_MAX,
            trust_env=False,
            verify=False,
            limits=httpx.Limits(max_connections=None),
        )
        return self._clients.enter_context(client)

    def stored_entries(self) -> float:
        """Returns a number that grows whenever the region stores something."""
        return sum(metric(self.grid, node, "afdg_node_commit_seconds_count") for node in self.grid.nodes)


def reason_of(response: httpx.Response) -> tuple[int, str]:
    assert response.is_error, response.text
    return response.status_code, response.json()["details"][0]["debug"]["reason"]
