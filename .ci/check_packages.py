"""Packages the crates, and checks that each archive has its licence and the files that its code includes.

Nothing is compiled. Before a release, `--verify` also builds each crate from its archive.
"""

import json
import posixpath
import re
import subprocess
import sys
import tarfile

INCLUDE = re.compile(r'(?:include(?:_str|_bytes)?!\(\s*(?:concat!\(\s*)?|#\[path = )"([^"]+)"')


def problems(archive):
    files = {member.name.partition("/")[2]: member for member in archive if member.isfile()}
    if "LICENSE" not in files:
        yield "LICENSE is missing: add a symbolic link to the one in the root folder"
    for name in (name for name in files if name.endswith(".rs")):
        code = archive.extractfile(files[name]).read().decode()
        if name == "build.rs" and '"..' in code:
            yield "build.rs uses a path outside of the crate"
        for included in INCLUDE.findall(code):
            path = posixpath.normpath(posixpath.join(posixpath.dirname(name), included))
            if not any(file == path or file.startswith(f"{path}/") for file in files):
                yield f"{name} includes {included}, which is not packaged: move or link it into the crate"


def main():
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version=1", "--no-deps"]))
    crates = [crate for crate in metadata["packages"] if crate["publish"] != []]
    options = [] if "--verify" in sys.argv else ["--no-verify", "--quiet"]
    options += [f"--package={crate['name']}" for crate in crates]
    subprocess.run(["cargo", "package", "--locked", "--allow-dirty", *options], check=True)
    wrong = []
    for crate in crates:
        name = crate["name"]
        wrong += [f"{name}: no {key}" for key in ["description", "license", "readme"] if not crate[key]]
        with tarfile.open(
            f"{metadata['target_directory']}/package/{name}-{crate['version']}.crate"
        ) as archive:
            wrong += [f"{name}: {problem}" for problem in problems(archive)]
    if wrong:
        sys.exit("\n".join(wrong))
    print(f"{len(crates)} crates are packaged")


if __name__ == "__main__":
    main()
