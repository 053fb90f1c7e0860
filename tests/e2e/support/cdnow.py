"""The purchases of CDNOW, which are not in the repository. $AFDG_CDNOW names their file."""

import os
from pathlib import Path

MISSING = "AFDG_CDNOW does not name the CSV file with the purchases of CDNOW"


def is_given() -> bool:
    return bool(os.environ.get("AFDG_CDNOW"))


def file() -> Path:
    """Returns the file, or fails. A wrong path is never a reason to skip a test."""
    path = Path(os.environ.get("AFDG_CDNOW", ""))
    if not path.is_file():
        raise FileNotFoundError(f"{MISSING}: there is no file {path}" if is_given() else MISSING)
    return path.resolve()
