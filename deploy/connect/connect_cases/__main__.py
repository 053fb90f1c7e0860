"""Installs and runs a worked case of Kafka Connect, with a development grid and two distributed workers."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import NoReturn

from . import Failure
from .cases import Case, DatabasesCase, FileCase
from .installer import Installer
from .supervisor import Supervisor

CASES: dict[str, type[Case]] = {"file": FileCase, "databases": DatabasesCase}
STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
EPILOG = """\
Uses $AFDG_PROGRAM, or afdg on PATH, or else builds it. Installs Java, Jetty, curl, unzip and pip with apt-get
if they are missing. Other software goes to $AFDG_CONNECT_CACHE (default: {cache}).
SeaweedFS comes from conda-forge, so `databases` needs micromamba, conda or weed on PATH.
All servers listen on loopback. Ctrl-C ends them, and deletes their data."""


def main() -> None:
    cases = "".join(f"  {name:11}{case.__doc__}\n" for name, case in CASES.items())
    parser = argparse.ArgumentParser(
        prog="deploy/connect/run",
        description=f"{__doc__}\n\n{cases}",
        epilog=EPILOG.format(cache=default_cache()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("case", choices=CASES)
    parser.add_argument(
        "--exit", action="store_true", help="end after the result, without waiting for Ctrl-C"
    )
    arguments = parser.parse_args()
    installer = Installer(Path(os.environ.get("AFDG_CONNECT_CACHE") or default_cache()).resolve())
    for number in STOP_SIGNALS:
        signal.signal(number, interrupt)

    folder = Path(tempfile.mkdtemp(prefix="afdg-connect-"))
    has_result = keeps_logs = False
    try:
        with Supervisor(folder) as supervisor:
            case = CASES[arguments.case](supervisor, installer)
            case.run()
            has_result = True
            if not arguments.exit:
                case.follow()
    except Failure as failure:
        keeps_logs = any(folder.glob("*.log"))
        sys.exit(f"error: {failure}" + (f"\nThe logs are in {folder}." if keeps_logs else ""))
    except KeyboardInterrupt:
        sys.exit(0 if has_result else "interrupted")
    finally:
        if not keeps_logs:
            shutil.rmtree(folder)


def default_cache() -> Path:
    # Under root, the databases run as `nobody`, who can't enter root's home.
    return Path("/var/cache" if os.geteuid() == 0 else Path.home() / ".cache") / "afdg-connect"


def interrupt(*_: object) -> NoReturn:
    # A second signal must not interrupt the cleanup.
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


if __name__ == "__main__":
    main()
