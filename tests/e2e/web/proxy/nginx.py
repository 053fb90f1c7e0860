"""Debian's nginx in front of a grid's extensions: with its defaults, or with the project's configuration."""

import socket

from connect_cases.commands import run

from support import ports, tools
from support.grid import Grid
from support.tools import ROOT

MAIN = """
daemon off;
master_process off;
pid NAME.pid;
events {}
http {
    access_log NAME-access.txt;
    client_body_temp_path NAME-temp;
    proxy_temp_path NAME-temp;
    fastcgi_temp_path NAME-temp;
    uwsgi_temp_path NAME-temp;
    scgi_temp_path NAME-temp;
    SERVER
}
"""


def start_stock(grid: Grid) -> str:
    """Returns the URL of a proxy for the first extension, whose only setting is `proxy_pass`."""
    address = ports.free_address()
    _start(
        grid,
        "stock",
        address,
        f"server {{ listen {address}; location / {{ proxy_pass http://{grid.http['extension']}; }} }}",
    )
    return f"http://{address}"


def start_configured(grid: Grid) -> str:
    """Returns the URL of a proxy with deploy/nginx/afdg.conf, for both extensions."""
    address, certificates = ports.free_address(), grid.folder / "proxy-certificates"
    run(grid.afdg, "tls", "init", certificates)
    text = (ROOT / "deploy/nginx/afdg.conf").read_text()
    for old, new in {
        "127.0.0.1:7470": grid.http["extension"],
        "127.0.0.1:7471": grid.http["extension-2"],
        "listen 443": f"listen {address}",
        "/etc/nginx/tls": str(certificates / "extension"),
        "/var/log/nginx/afdg.log": "configured-access.txt",
    }.items():
        assert old in text, old
        text = text.replace(old, new)
    _start(grid, "configured", address, text)
    return f"https://{address}"


def _start(grid: Grid, name: str, address: str, server: str) -> None:
    file = grid.folder / f"{name}.conf"
    file.write_text(MAIN.replace("NAME", name).replace("SERVER", server))
    grid.spawn(name, [tools.nginx(), "-p", grid.folder, "-e", "stderr", "-c", file])
    host, port = address.split(":")

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    grid.wait(f"the {name} proxy listens", listens)
