"""The files of the connectors `file-source` and `file-sink`."""

from collections.abc import Iterable
from pathlib import Path


class Files:
    def __init__(self, folder: Path) -> None:
        self.input, self.output = folder / "in.txt", folder / "out.txt"
        self.input.touch()
        self.output.touch()

    def variables(self) -> dict[str, str]:
        """Returns the variables that the connectors' files name."""
        return {"INPUT_FILE": str(self.input), "OUTPUT_FILE": str(self.output)}

    def append(self, lines: Iterable[str]) -> None:
        with self.input.open("a", encoding="utf-8") as file:
            file.writelines(f"{line}\n" for line in lines)

    def copied(self) -> list[str]:
        """Returns the complete lines of the output."""
        return self.output.read_text(encoding="utf-8", errors="replace").split("\n")[:-1]
