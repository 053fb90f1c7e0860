"""Rewrites the generated pages in docs/reference, from the sources and from $AFDG_PROGRAM."""

import os
from pathlib import Path

from reference import FOLDER, PAGES

if __name__ == "__main__":
    for name, generate in PAGES.items():
        (FOLDER / name).write_text(generate(Path(os.environ["AFDG_PROGRAM"])), encoding="utf-8")
