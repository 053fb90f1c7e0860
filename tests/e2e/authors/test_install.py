"""Installs `afdg` outside the checkout, with and without the lock file, and uses each installation."""

import json
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path

import pytest

from support.tools import ROOT

pytestmark = [pytest.mark.install, pytest.mark.timeout(3_600, func_only=True)]
each_version = pytest.mark.parametrize(
    "dependencies", ["locked", pytest.param("newest", marks=pytest.mark.long)]
)


@pytest.fixture
def run(author_env, scratch):
    """A function that runs a command, which must succeed, and returns its standard output."""

    def run(*command, cwd=scratch, **variables):
        environment = author_env | {"TMPDIR": str(scratch)} | variables
        done = subprocess.run(command, cwd=cwd, env=environment, stdout=subprocess.PIPE, text=True)
        assert done.returncode == 0, f"{command} has exited with {done.returncode}:\n{done.stdout[-5_000:]}"
        return done.stdout

    return run


@each_version
def test_an_installation_from_the_packaged_crates_works(run, scratch, dependencies):
    crates = unpack_crates(run, scratch)
    version = read_toml(crates["afdg-cli"] / "Cargo.toml")["package"]["version"]
    afdg = install(run, scratch, dependencies, "--path", crates["afdg-cli"])
    assert use(run, afdg) == f"={version}"


@each_version
def test_an_installation_from_git_works(run, scratch, dependencies):
    url, commit = commit_checkout(run, scratch)
    clean_own_crates(run)
    afdg = install(run, scratch, dependencies, "--git", url, "afdg-cli")
    assert use(run, afdg) == {"git": url, "rev": commit}


def unpack_crates(run, scratch):
    """Returns the folder of each packaged crate. Below `scratch`, cargo uses them instead of crates.io's."""
    target = scratch / "packaging"
    run(sys.executable, ".ci/check_packages.py", cwd=ROOT, CARGO_TARGET_DIR=str(target))
    for file in target.glob("package/*.crate"):
        with tarfile.open(file) as archive:
            archive.extractall(scratch / "crates", filter="data")
    folders = (scratch / "crates").iterdir()
    crates = {read_toml(folder / "Cargo.toml")["package"]["name"]: folder for folder in folders}
    patches = [f'{name}.path = "{folder}"\n' for name, folder in crates.items() if name != "afdg-cli"]
    (scratch / ".cargo").mkdir()
    (scratch / ".cargo/config.toml").write_text("".join(["[patch.crates-io]\n", *patches]))
    return crates


def commit_checkout(run, scratch):
    """Returns the URL and the commit of a new repository with the checkout's current files."""
    repository = scratch / "afdg.git"
    run("git", "init", "--quiet", "--bare", repository)
    git = ["git", f"--git-dir={repository}", f"--work-tree={ROOT}"]
    run(*git, "add", "--all", cwd=ROOT)
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    tree = run(*git, "write-tree").strip()
    commit = run(*git, *identity, "commit-tree", "-m", "Copy the checkout", tree).strip()
    run(*git, "update-ref", "HEAD", commit)
    return repository.as_uri(), commit


def clean_own_crates(run):
    """Deletes the builds of the workspace's crates from the shared target directory.

    `cargo install --git` would reuse the builds of another commit:
    https://github.com/rust-lang/cargo/issues/13259.
    """
    own = [package for package in read_toml(ROOT / "Cargo.lock")["package"] if "source" not in package]
    run("cargo", "clean", "--locked", *(f"--package={package['name']}" for package in own), cwd=ROOT)


def install(run, scratch, dependencies, *source):
    """Returns the program, as installed with the `locked` or the `newest` dependencies."""
    root = scratch / dependencies
    options = ["--locked"] if dependencies == "locked" else []
    options += ["--root", root, "--debug", "--message-format=json-render-diagnostics"]
    artifacts = read_artifacts(run("cargo", "install", *source, *options, *author_profile()))
    reused = [one["target"]["name"] for one in artifacts if one["fresh"]]
    assert not [name for name in reused if name.startswith("afdg")], "an earlier build was installed"
    manifests = {Path(one["manifest_path"]) for one in artifacts}
    assert manifests and not any(manifest.is_relative_to(ROOT) for manifest in manifests), manifests
    if dependencies == "locked":
        tested = {
            (package["name"], package["version"]) for package in read_toml(ROOT / "Cargo.lock")["package"]
        }
        packages = [read_toml(manifest)["package"] for manifest in manifests]
        outside = {(one["name"], one["version"]) for one in packages if not one["name"].startswith("afdg-")}
        assert outside <= tested, outside - tested
    return root / "bin/afdg"


def author_profile():
    """Returns options that turn the workspace's profile into that of a project's dependencies.

    All builds in the shared target directory can then reuse each other's outside crates.
    """
    optimized = read_toml(ROOT / "Cargo.toml")["profile"]["dev"]["package"]
    settings = ["debug=false", "lto=false", 'package."*".debug=false']
    settings += [f'package."{name}".opt-level=0' for name in optimized]
    return [f"--config=profile.dev.{setting}" for setting in settings]


def read_artifacts(output):
    messages = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return [one for one in messages if one["reason"] == "compiler-artifact"]


def use(run, afdg):
    """Runs the demo and the tests of a new project. Returns the project's dependency on `afdg-agent`."""
    # The exit code is 0 only if the totals are exact.
    run(afdg, "demo", "--customers", "50", "--purchases", "200")
    project = afdg.parents[1] / "installed-shop"
    run(afdg, "new", project)
    assert "3 passed" in run("cargo", "test", cwd=project)
    return read_toml(project / "Cargo.toml")["workspace"]["dependencies"]["afdg-agent"]


def read_toml(file):
    return tomllib.loads(file.read_text())
