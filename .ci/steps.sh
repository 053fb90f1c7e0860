# shellcheck shell=bash disable=SC2154
# The steps of .ci/run, in the order in which they run. Each step builds and installs what it needs.

cache=${AFDG_CI_CACHE:-/var/tmp/afdg-ci}
own_target=${CARGO_TARGET_DIR:-$PWD/target}
export AFDG_CI_CACHE=$cache CARGO_TARGET_DIR=${AFDG_CI_TARGET:-$cache/target}
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PYTHONDONTWRITEBYTECODE=1
# The servers of the tests must not send traces to the machine's collector.
unset "${!OTEL_@}"
debug=$CARGO_TARGET_DIR/debug release=$CARGO_TARGET_DIR/release

# shellcheck source=.ci/tools.sh
source .ci/tools.sh

# Builds the programs that tests/e2e and the stress tools run. After `cargo test`, there is nothing to do. Runs cargo
# once at most, because a build in the background would block it.
build_debug() {
  [ -e "$work/built" ] || cargo build --quiet --locked -p afdg-test-features -p afdg-cli -p afdg-tests --bins
  touch "$work/built"
}

# Without the workspace's default members, so with the features that ship.
build_release() {
  cargo build --locked --release -p afdg-cli -p afdg-tests --bins
}

step change format 10 "rustfmt"
step_format() {
  cargo fmt --all --check
  cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
}

step change scripts 50 "shellcheck, actionlint, ruff, mypy, biome"
step_scripts() {
  local scripts typescript options=(--no-cache --line-length=110)
  local folders=(.ci cli/template cli/template-python deploy/connect examples sdk/package sdk/python tests/conformance tests/e2e)
  mapfile -t scripts < <(git ls-files '*.sh' '*.bash')
  run_python_tool shellcheck --external-sources .ci/run deploy/connect/run tests/e2e/run "${scripts[@]}"
  run_conda_tool actionlint -shellcheck "$cache/python-lint/bin/shellcheck" .github/workflows/*.yml
  run_python_tool ruff check --quiet "${options[@]}" --select=E,F,B,UP,SIM,RET "${folders[@]}"
  run_python_tool ruff format --quiet "${options[@]}" --check "${folders[@]}"
  # The excluded file is older than this check.
  run_python_tool mypy --strict --cache-dir=/dev/null --exclude check_packages.py .ci deploy/connect sdk/package
  (cd extension/console && run_npm_tool biome ci --error-on-warnings --colors=off)
  (cd examples/tickets && run_npm_tool biome ci --error-on-warnings --colors=off)
  (cd sdk/typescript && run_npm_tool biome ci --error-on-warnings --colors=off)
  mapfile -t typescript < <(list_users_of_typescript_sdk)
  run_npm_tool biome ci --error-on-warnings --colors=off --indent-style=space --line-width=110 "${typescript[@]}"
}

list_users_of_typescript_sdk() {
  git ls-files '*.ts' ':!sdk/typescript'
}

# Prints the code blocks of a page without their comments.
print_code() {
  awk '/^```$/ { code = 0 } code { print } /^```(sh|rust|proto|python|ts)$/ { code = 1 }' "$1" | sed -E 's,[[:space:]]*(#|//) .*,,'
}

step change docs 10 "links; the same code in both READMEs"
step_docs() {
  run_npm_tool remark --no-config --frail --quiet \
    --use "$npm_folder/node_modules/remark-validate-links/index.js=repository:false" ./*.md docs deploy
  diff <(print_code README.md) <(print_code README.ja.md)
}

# The tier `quick` begins with these.
# shellcheck disable=SC2034
static_steps=(format scripts docs)

# Uses the checkout's own incremental build, which `cargo run` and `cargo test` have warmed.
step quick changed-crates 230 "clippy and tests of the changed crates"
step_changed_crates() {
  local base=${AFDG_CI_BASE:-HEAD} arguments packages tests
  arguments=$(python3 .ci/changed_crates.py "$base")
  if [ -z "$arguments" ]; then
    echo "no crate differs from $base; AFDG_CI_BASE selects another commit"
    return
  fi
  { read -ra packages && read -ra tests; } <<<"$arguments"
  export CARGO_TARGET_DIR=$own_target CARGO_INCREMENTAL=1
  cargo clippy --locked -p afdg-test-features "${packages[@]}" --all-targets -- -D warnings
  cargo test --locked -p afdg-test-features "${tests[@]}" -- --quiet
}

step change dependencies 60 "lock files, licences, unused crates, packages"
step_dependencies() {
  cargo metadata --locked --format-version 1 >/dev/null
  cargo metadata --locked --format-version 1 --manifest-path tests/fuzz/Cargo.toml >/dev/null
  # Advisories are not checked, because their database is a git repository that CI can't reach.
  run_conda_tool cargo-deny --log-level error --locked check licenses bans sources
  run_conda_tool cargo-machete
  python3 .ci/check_packages.py
}

step change features 30 "builds share crates; no test feature ships"
step_features() {
  python3 .ci/check_features.py
}

step change clippy 380 "clippy, and links in the API's documentation"
step_clippy() {
  cargo clippy --workspace --all-targets --locked -- -D warnings
  RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps --lib \
    -p afdg-test-features -p afdg-agent -p afdg-agent-build -p afdg-program -p afdg-client
}

# The libraries come from the installation for tests/e2e, which runs beside the earlier steps.
step change sdk-types 40 "strict mypy and tsc on the SDKs and their users"
step_sdk_types() {
  local python modules files copy=$work/typescript
  python=$(tests/e2e/run --python -c 'import sys; print(sys.executable)')
  mapfile -t files < <(git ls-files {cli/template-python,examples/{chat,counter},tests/conformance}'/*.py' ':!*/test_*')
  run_python_tool mypy --strict --cache-dir="$cache/mypy" --python-executable="$python" sdk/python/afdg "${files[@]}"

  modules=$(tests/e2e/run --python -m support.sdks)
  mkdir "$copy"
  ln -s "$modules" "$copy/node_modules"
  { git ls-files sdk/typescript && list_users_of_typescript_sdk; } | xargs cp --parents --target-directory="$copy"
  "$modules/.bin/tsc" --project "$copy/sdk/typescript"
  # The other files see the built SDK, with the settings of a new project.
  rm -r "$copy/sdk"
  cp cli/template-typescript/tsconfig.json "$copy"
  echo '{"type": "module"}' >"$copy/package.json"
  "$modules/.bin/tsc" --project "$copy"
}

step change demo 420 "the README's first command"
step_demo() {
  cargo run --locked -- demo
}

interface_tests=(tests/e2e/reference tests/e2e/compatibility/test_{interface,protos}.py)

step change interfaces 90 "generated pages; interfaces of each release"
step_interfaces() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run "${interface_tests[@]}"
}

step change test 1380 "the README's test command; none is skipped"
step_test() {
  cargo test --workspace --locked --no-fail-fast | tee "$cache/test.log"
  python3 .ci/check_tests.py "$cache/test.log"
  build_debug
}

step change old-projects 150 "the Rust sources of each release, unchanged"
step_old_projects() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run -m project tests/e2e/compatibility/test_sources.py
}

background_step change simulation 1200 "50 seeds, determinism, all planted bugs"
step_simulation() {
  build_debug
  cargo build --locked --config .ci/simulator.toml -p afdg-test-features -p afdg-sim -p afdg-region-sim --bins
  "$debug/afdg-region-sim" --events 1000000 --seed "$RANDOM"
  local bug
  for bug in reply-before-commit $(awk '$2 == "afdg-region-sim" { print $1 }' tests/sim/known-seeds.txt); do
    "$debug/afdg-region-sim" --events 1000000 --bug "$bug"
  done
  "$debug/afdg-sim" --seeds 2 --twice
  "$debug/afdg-sim" --seeds 24 --first 3
  # These seeds simulate subscriptions and indexes.
  "$debug/afdg-sim" --seeds 1 --first 1000000003 --twice
  "$debug/afdg-sim" --seeds 5 --first 1000000004
  # These seeds simulate waits and streams.
  "$debug/afdg-sim" --seeds 1 --first 2000000003 --twice
  "$debug/afdg-sim" --seeds 7 --first 2000000004
  # These seeds simulate repairs, and a subscription to a compacted topic.
  "$debug/afdg-sim" --seeds 1 --first 3000000000 --twice
  "$debug/afdg-sim" --seeds 7 --first 3000000001
  "$debug/afdg-sim" --seeds 2 --first 4000000000
  "$debug/afdg-sim" --bugs
  "$debug/afdg-stress" shifts
  "$debug/afdg-stress" shifts --fallbacks 1
  "$debug/afdg-stress" shifts --fallbacks 1 --bug missing-slots-served
}

step change e2e 420 "stock clients, chart, data of each release"
step_e2e() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run "${interface_tests[@]/#/--ignore=}"
}

step change power 240 "power failures and failing disks"
step_power() {
  build_debug
  timeout 900 "$debug/afdg-stress" power --rounds 9 --seed "$RANDOM" --afdg "$debug/afdg"
  storage() { timeout 600 "$debug/afdg-stress" storage --rows-mib 6 "$@"; }
  local part
  for part in rows log segments damage; do storage "$part" --images 20 --seed "$RANDOM"; done
  storage rows --images 300 --bug sled-write-not-synced
  storage damage --images 300 --bug damaged-store-opened
  storage damage --images 300 --bug any-sum-adopted
}

# Faults for which the machine lacks permissions or tools are skipped and reported.
step change small-chaos 150 "faults of processes; frequent checkpoints"
step_small_chaos() {
  build_debug
  timeout 900 "$debug/afdg-stress" chaos --small --minutes 2 --seed "$RANDOM" --report "$cache/chaos" --afdg "$debug/afdg"
}

# Succeeds if a program contains the switch of the planted bugs.
has_planted_bugs() {
  grep --quiet --text planted7PLANTED "$1"
}

step release release-build 1200 "the program that ships, without planted bugs"
step_release_build() {
  build_release
  build_debug
  if has_planted_bugs "$release/afdg" || ! has_planted_bugs "$debug/afdg"; then
    echo "planted bugs must be in the development build, and only there" >&2
    return 1
  fi
  timeout 300 "$release/afdg" demo
}

step release ratios 60 "a default cluster against recorded ratios"
step_ratios() {
  build_release
  timeout 300 "$release/afdg" bench --baseline tests/performance.jsonl --seconds 3
}

step release chaos 180 "faults of processes; default settings"
step_chaos() {
  build_release
  timeout 900 "$release/afdg-stress" chaos --minutes 2 --seed "$RANDOM" --report "$cache/chaos" --afdg "$release/afdg"
}

# The limits are loose enough for a machine with other jobs.
step release overload 60 "ten times the load that the grid accepts"
step_overload() {
  build_release
  timeout 300 "$release/afdg-stress" overload --seconds 12 --calm-seconds 3 --limit 300 --memory-mib 1024 \
    --goodput-min 0.5 --neighbour-times-max 50 --afdg "$release/afdg"
}

# In the first minute, memory and disk usage still grow towards their steady state, so the growth limit is high. The
# parts are short, so their speed varies with the machine's: the limits on it only find a collapse.
step release soak 90 "a minute at full rate while ids expire"
step_soak() {
  build_release
  timeout 300 "$release/afdg-stress" soak --minutes 1 --ids-kept 10 --node-memory-mib 8 --growth-max 2.5 \
    --rate-min 0.4 --p99-max 5
}

step release release-e2e 420 "a new project; checks that need speed"
step_release_e2e() {
  build_release
  # Only the development build has fail points.
  build_debug
  AFDG_PROGRAM=$release/afdg tests/e2e/run -m 'release or project' -k 'not compatibility'
}

step release manifests 1800 "each release's project with its own manifest"
step_manifests() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run -m project tests/e2e/compatibility/test_project.py
}

step release install 1800 "installation from packages and from git"
step_install() {
  tests/e2e/run -m install
}

step long seeds 1800 "1,250 new seeds; all planted bugs"
step_seeds() {
  cargo build --locked --profile sim -p afdg-sim -p afdg-region-sim
  "$CARGO_TARGET_DIR/sim/afdg-region-sim" --events 100000000 --seed "$RANDOM"
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 650 --first $((1000 * (RANDOM + 1)))
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 140 --first $((1000000000 + 1000 * RANDOM))
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 10 --first $((1000000200 + 1000 * RANDOM)) --twice
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 190 --first $((2000000000 + 1000 * RANDOM))
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 10 --first $((2000000200 + 1000 * RANDOM)) --twice
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 200 --first $((3000000000 + 1000 * RANDOM))
  "$CARGO_TARGET_DIR/sim/afdg-sim" --seeds 50 --first $((4000000000 + 1000 * RANDOM))
  "$CARGO_TARGET_DIR/sim/afdg-sim" --bugs
}

step long long-power 3600 "5,000 crash images; failures in checkpoints"
step_long_power() {
  build_release
  "$release/afdg-stress" storage rows --images 5000 --rows-mib 6 --seed "$RANDOM"
  "$release/afdg-stress" storage rows --images 300 --seed "$RANDOM"
  "$release/afdg-stress" storage log --images 1000 --seed "$RANDOM"
  "$release/afdg-stress" storage segments --images 1000 --seed "$RANDOM"
  "$release/afdg-stress" power --checkpoints --rounds 50 --seed "$RANDOM" --afdg "$release/afdg"
  "$release/afdg-stress" shifts --fallbacks 2
}

step long long-chaos 2700 "30 minutes of faults; default settings"
step_long_chaos() {
  build_release
  timeout 3000 "$release/afdg-stress" chaos --minutes 30 --seed "$RANDOM" --report "$cache/chaos" --afdg "$release/afdg"
}

step long long-e2e 3600 "full Kafka checks; upgrades from releases"
step_long_e2e() {
  build_release
  AFDG_PROGRAM=$release/afdg tests/e2e/run -m long
}

# Needs root and cgroups v1.
step long kubernetes 2400 "the chart on a real Kubernetes"
step_kubernetes() {
  build_release
  AFDG_PROGRAM=$release/afdg tests/e2e/run -m kubernetes
}

step long fuzz 1800 "10 minutes of libFuzzer on all decoders"
step_fuzz() {
  install_cargo_fuzz
  mkdir -p "$cache/fuzz/corpus"
  RUSTC_BOOTSTRAP=1 cargo fuzz run --fuzz-dir tests/fuzz --target-dir "$CARGO_TARGET_DIR" --sanitizer none decoders \
    "$cache/fuzz/corpus" -- -max_total_time=600 "-artifact_prefix=$cache/fuzz/"
}
