"""Checks that the programs and the data of every release still work. See docs/reference/compatibility.md.

- To rename something, keep the old name as a visible alias.
- Run each new command with `-o json` in json_fields.py. Fields of `afdg bench --topics`, and fields and
  metrics that appear only during moves or faults, are not checked.
- Keep the stored data of the agents `bank`, `counter`, `relay`, `alarm` and `checkout` readable.
- test_sources.py compiles the Rust projects on every change. test_project.py builds them with their own
  manifests and lock files, which takes minutes for each, so only the release tier does that.
- test_migration.py checks the data of `596bf1a`, which first_data.py has written.
- test_earlier_formats.py checks data that only earlier formats have, which earlier_formats.py has written.
- Write a new kind of stored data in contents.py or app_data.py, and check it in test_data.py or
  test_app_data.py.

To add a release, build its commit with `cargo test --workspace`, and run this in its checkout. Commit the
new folder, list the release on the compatibility page, and never change earlier fixtures. Once a later
format version exists, make the commit `PREVIOUS_RELEASE` in support/programs.py, for updates under load.

    tests/e2e/run --python -m compatibility.add_release "$(git rev-parse --short HEAD)"
"""
