# Builds the packages for Python and TypeScript. For a tag vVERSION, attaches them to its release, or to a new draft.
#
# Nothing is published to PyPI or npm. For that, the artifacts `registry-*` have the files: upload the wheels, then the
# four npm archives with the program, and afdg-VERSION.tgz last, because it names the other four.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  package:
    strategy:
      fail-fast: false
      matrix:
        # A program needs the glibc with which it was linked. 2.28 is that of Debian 10 and RHEL 8.
        include:
          - {platform: linux-x64, runner: ubuntu-24.04, image: quay.io/pypa/manylinux_2_28_x86_64}
          - {platform: linux-arm64, runner: ubuntu-24.04-arm, image: quay.io/pypa/manylinux_2_28_aarch64}
          - {platform: darwin-x64, runner: macos-15-intel}
          - {platform: darwin-arm64, runner: macos-15}
    name: ${{ matrix.platform }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      # The compiler and the settings of deploy/Dockerfile.
      RUSTUP_TOOLCHAIN: 1.100.1
      CARGO_PROFILE_RELEASE_LTO: fat
      CARGO_PROFILE_RELEASE_OPT_LEVEL: "3"
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The oldest versions that the SDKs support.
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal

      - name: Build for Linux
        if: matrix.image
        env:
          IMAGE: ${{ matrix.image }}
        run: |
          # shellcheck disable=SC2016
          docker run --rm --user "$(id -u):$(id -g)" --workdir /source \
            --volume "$PWD:/source" --volume "$(rustc --print sysroot):/rust:ro" \
            --env CARGO_HOME=/tmp/cargo --env CARGO_PROFILE_RELEASE_LTO --env CARGO_PROFILE_RELEASE_OPT_LEVEL \
            "$IMAGE" bash -c 'PATH=/rust/bin:$PATH cargo build --release --locked -p afdg-cli'
      - name: Build for macOS
        if: ${{ !matrix.image }}
        run: cargo build --release --locked -p afdg-cli

      - name: Compare the tag with the program's version
        if: github.ref_type == 'tag'
        run: diff <(echo "afdg ${GITHUB_REF_NAME#v}") <(target/release/afdg --version)
      - name: Pack
        run: |
          sdk/package --afdg target/release/afdg --out "$RUNNER_TEMP/files"
          sdk/package --afdg target/release/afdg --out "$RUNNER_TEMP/registry" --for-registry
      - name: Test the packages
        run: .github/try-packages.sh "$RUNNER_TEMP/files"
      - name: Keep one copy of the TypeScript SDK
        if: matrix.platform != 'linux-x64'
        run: rm "$RUNNER_TEMP"/{files,registry}/afdg-[0-9]*.tgz

      - uses: actions/upload-artifact@v5
        with:
          name: files-${{ matrix.platform }}
          path: ${{ runner.temp }}/files
          if-no-files-found: error
      - uses: actions/upload-artifact@v5
        with:
          name: registry-${{ matrix.platform }}
          path: ${{ runner.temp }}/registry
          if-no-files-found: error

  attach:
    if: github.ref_type == 'tag'
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: files-*
          merge-multiple: true
      - name: Attach the packages and their checksums
        run: |
          sha256sum afdg-* >SHA256SUMS
          gh release view "$GITHUB_REF_NAME" ||
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md."
          gh release upload "$GITHUB_REF_NAME" afdg-* SHA256SUMS --clobber
