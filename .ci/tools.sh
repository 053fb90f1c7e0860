# shellcheck shell=bash disable=SC2154
# The cache of .ci/run, and the linters that it installs there in pinned versions.

declare -A conda_versions=([actionlint]=1.7.12 [cargo-deny]=0.19.0 [cargo-machete]=0.9.1)
npm_packages=(@biomejs/biome@2.6.13 remark-cli@12.0.1 remark-validate-links@13.1.0)
cargo_fuzz_version=0.13.2
npm_folder=$cache/npm-lint

# Cargo never deletes the output of older checkouts. A target directory above this size is deleted, so that it can't
# fill the disk.
target_mib_max=20000

prepare_cache() {
  local mib
  mkdir -p "$cache" "$CARGO_TARGET_DIR"
  mib=$(du -sm "$CARGO_TARGET_DIR" | cut -f1)
  if [ "$mib" -gt "$target_mib_max" ]; then
    echo "deleting $CARGO_TARGET_DIR with $mib MiB of build output"
    rm -rf "$CARGO_TARGET_DIR"
  fi
  forget_builds_of_other_checkouts
}

# Makes cargo rebuild the workspace's crates if another checkout used the target directory last. Cargo compares only
# modification times, so it would reuse that checkout's newer builds. The builds of outside crates stay valid.
forget_builds_of_other_checkouts() {
  local record=$CARGO_TARGET_DIR/checkout
  mkdir -p "$CARGO_TARGET_DIR"
  [ "$(cat "$record" 2>/dev/null)" != "$PWD" ] || return 0
  find "$CARGO_TARGET_DIR" -path '*/build/afdg-*/fingerprint' -prune -exec rm -r {} +
  echo "$PWD" >"$record"
}

run_conda_tool() {
  local package=$1=${conda_versions[$1]} prefix=$cache/$1-${conda_versions[$1]}
  [ -x "$prefix/bin/$1" ] || micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$package"
  "$prefix/bin/$1" "${@:2}"
}

run_python_tool() {
  local venv=$cache/python-lint
  if ! cmp -s .ci/requirements.txt "$venv/installed.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement .ci/requirements.txt
    cp .ci/requirements.txt "$venv/installed.txt"
  fi
  "$venv/bin/$1" "${@:2}"
}

run_npm_tool() {
  if [ "$(cat "$npm_folder/installed" 2>/dev/null || true)" != "${npm_packages[*]}" ]; then
    npm install --silent --no-save --ignore-scripts --no-audit --no-fund --prefix "$npm_folder" "${npm_packages[@]}"
    echo "${npm_packages[*]}" >"$npm_folder/installed"
  fi
  "$npm_folder/node_modules/.bin/$1" "${@:2}"
}

install_cargo_fuzz() {
  cargo install --quiet --locked --debug --root "$cache/cargo-fuzz" "cargo-fuzz@$cargo_fuzz_version"
  PATH=$cache/cargo-fuzz/bin:$PATH
}
