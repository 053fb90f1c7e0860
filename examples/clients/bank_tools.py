"""An MCP server whose tools are chosen methods of agents."""

import os
from typing import Any

import httpx2
from fastmcp import FastMCP

GRID = "http://127.0.0.1:7470"
TIMEOUT_SECONDS = 30
TOOLS = {
    "get_balance": "/bank.v1.Account/GetBalance",
    "deposit": "/bank.v1.Account/Deposit",
    "withdraw": "/bank.v1.Account/Withdraw",
}
IDEMPOTENCY_KEY = {
    "name": "Idempotency-Key",
    "in": "header",
    "required": True,
    "schema": {"type": "string"},
    "description": "A new UUID for each operation. After a timeout, repeat the call with the same UUID.",
}


def tool(name: str, path: dict[str, Any]) -> dict[str, Any]:
    """Returns the path with only its POST operation, under the tool's name."""
    parameters = [one for one in path["post"]["parameters"] if one["name"] != "Idempotency-Key"]
    if "get" not in path:  # Read-only methods also have GET, and need no idempotency key.
        parameters.append(IDEMPOTENCY_KEY)
    return {"post": path["post"] | {"operationId": name, "parameters": parameters}}


headers = {"Connect-Timeout-Ms": str(TIMEOUT_SECONDS * 1000)}
if token := os.environ.get("AFDG_TOKEN"):
    headers["Authorization"] = f"Bearer {token}"

spec = httpx2.get(f"{GRID}/openapi.json", headers=headers).raise_for_status().json()
spec["paths"] = {path: tool(name, spec["paths"][path]) for name, path in TOOLS.items()}
# The client waits longer than the grid, so that the model gets the grid's error.
client = httpx2.AsyncClient(base_url=GRID, headers=headers, timeout=TIMEOUT_SECONDS + 5)
server = FastMCP.from_openapi(spec, client, name="bank", strict_input_validation=True)

if __name__ == "__main__":
    server.run(show_banner=False)
