"""The purchases of CDNOW, which are not in the repository. $AFDG_CDNOW names their file."""

import os
from pathlib import Path

import pytest


def file() -> Path:
    """Returns the file. Without the variable, skips the test and says why. A wrong path is a failure."""
    name = os.environ.get("AFDG_CDNOW")
    if not name:
        pytest.skip("AFDG_CDNOW does not name the CSV file with the purchases of CDNOW")
    if not Path(name).is_file():
        raise FileNotFoundError(f"AFDG_CDNOW names {name}, which is no file")
    return Path(name).resolve()
