# shellcheck shell=bash disable=SC2154
# The steps of .ci/run, in the order in which they run. Each step builds and installs what it needs.

cache=${AFDG_CI_CACHE:-/var/tmp/afdg-ci}
own_target=${CARGO_TARGET_DIR:-$PWD/target}
export AFDG_CI_CACHE=$cache CARGO_TARGET_DIR=${AFDG_CI_TARGET:-$cache/target}
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PYTHONDONTWRITEBYTECODE=1
# The servers of the tests must not send traces to the machine's collector.
unset "${!OTEL_@}"
debug=$CARGO_TARGET_DIR/debug release=$CARGO_TARGET_DIR/release sim=$CARGO_TARGET_DIR/sim

# shellcheck source=.ci/tools.sh
source .ci/tools.sh

# Builds the programs that tests/e2e and the stress tools run, and the simulators. Runs cargo once at most, because a
# step in the background would otherwise hold cargo's lock.
build_debug() {
  [ -e "$work/built" ] || cargo build --quiet --locked -p afdg-test-features -p afdg-cli -p afdg-tests \
    -p afdg-example-manual -p afdg-sim -p afdg-region-sim --bins
  touch "$work/built"
}

# Without the workspace's default members, so with the features that ship.
build_release() {
  cargo build --locked --release -p afdg-cli -p afdg-tests --bins
}

build_simulators() {
  cargo build --locked --profile sim -p afdg-sim -p afdg-region-sim
}

step change format 10 "rustfmt"
step_format() {
  cargo fmt --all --check
  cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
}

step change scripts 50 "shellcheck, actionlint, ruff, mypy, biome"
step_scripts() {
  local scripts typescript options=(--no-cache --line-length=110)
  local folders=(.ci cli/template cli/template-python deploy/connect examples sdk/package sdk/start sdk/python
    tests/conformance tests/e2e tests/stress)
  mapfile -t scripts < <(git ls-files '*.sh' '*.bash')
  run_python_tool shellcheck --external-sources .ci/run deploy/connect/run tests/e2e/run "${scripts[@]}"
  run_conda_tool actionlint -shellcheck "$cache/python-lint/bin/shellcheck" .github/workflows/*.yml
  run_python_tool ruff check --quiet "${options[@]}" --select=E,F,B,UP,SIM,RET "${folders[@]}"
  run_python_tool ruff format --quiet "${options[@]}" --check "${folders[@]}"
  # The excluded file is older than this check.
  run_python_tool mypy --strict --cache-dir=/dev/null --exclude check_packages.py .ci deploy/connect sdk/package
  run_python_tool mypy --strict --cache-dir=/dev/null sdk/start
  (cd extension/console && run_npm_tool biome ci --error-on-warnings --colors=off)
  (cd examples/tickets && run_npm_tool biome ci --error-on-warnings --colors=off)
  (cd sdk/typescript && run_npm_tool biome ci --error-on-warnings --colors=off)
  mapfile -t typescript < <(list_users_of_typescript_sdk && git ls-files 'tests/e2e/measure/*.mjs')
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

step change dependencies 80 "lock files, licences, unused crates, packages"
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
  local python modules files folder copy=$work/typescript
  python=$(tests/e2e/run --python -c 'import sys; print(sys.executable)')
  mapfile -t files < <(git ls-files {cli/template-python,examples/{chat,counter,webhooks},tests/conformance}'/*.py' ':!*/test_*')
  run_python_tool mypy --strict --cache-dir="$cache/mypy" --python-executable="$python" sdk/python/afdg "${files[@]}"
  # The second versions have the same names as the first.
  for folder in examples/manual/python{,/v2}; do
    mapfile -t files < <(git ls-files ":(glob)$folder/*.py" | grep -v /test_)
    MYPYPATH=sdk/python run_python_tool mypy --strict --cache-dir="$cache/mypy" --python-executable="$python" "${files[@]}"
  done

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

# In one run of cargo, which keeps all cores busy. The commands of the README then reuse this build.
step change build 1100 "all programs and tests"
step_build() {
  cargo build --workspace --locked --bins --tests
  build_debug
}

# With the development build: for so few seeds, optimizing costs more than it saves. It uses the time in which the
# tests of grids wait.
background_step change simulation 600 "50 new seeds; determinism; orders of shifts"
step_simulation() {
  build_debug
  "$debug/afdg-region-sim" --events 1000000 --seed "$seed"
  "$debug/afdg-sim" --seeds 46 --first "$seed"
  "$debug/afdg-sim" --seeds 4 --first $((seed + 46)) --twice
  "$debug/afdg-stress" shifts
  "$debug/afdg-stress" shifts --fallbacks 1
  "$debug/afdg-stress" shifts --fallbacks 1 --bug missing-slots-served
}

step change demo 30 "the README's first command"
step_demo() {
  cargo run --locked -- demo
}

interface_tests=(tests/e2e/reference tests/e2e/compatibility/test_{interface,protos}.py)

step change interfaces 90 "generated pages; interfaces of each release"
step_interfaces() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run "${interface_tests[@]}"
}

step change test 800 "the README's test command; none is skipped"
step_test() {
  cargo test --workspace --locked --no-fail-fast | tee "$cache/test.log"
  python3 .ci/check_tests.py "$cache/test.log"
}

step change old-projects 150 "the Rust sources of each release, unchanged"
step_old_projects() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run -m project tests/e2e/compatibility/test_sources.py
}

step change e2e 1200 "stock clients, chart, data of each release"
step_e2e() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run "${interface_tests[@]/#/--ignore=}"
}

step change power 240 "power failures and failing disks"
step_power() {
  build_debug
  timeout 900 "$debug/afdg-stress" power --rounds 9 --seed "$seed" --afdg "$debug/afdg"
  storage() { timeout 600 "$debug/afdg-stress" storage --rows-mib 6 "$@"; }
  local part
  for part in rows log segments damage; do storage "$part" --images 20 --seed "$seed"; done
  storage rows --images 300 --bug sled-write-not-synced
  storage damage --images 300 --bug damaged-store-opened
  storage damage --images 300 --bug any-sum-adopted
}

# Runs a tool of afdg-stress with the agents in Python. The arguments are a time limit, the folder of the programs, and
# those of the tool. With --python, the tool fails instead of leaving these agents out.
stress_with_python() {
  local python
  python=$(tests/e2e/run --python -c 'from support import sdks; print(sdks.python_sdk())')
  timeout "$1" "$2/afdg-stress" "${@:3}" --afdg "$2/afdg" --python "$python"
}

# Faults for which the machine lacks permissions or tools are skipped and reported.
step change small-chaos 150 "faults of processes; frequent checkpoints"
step_small_chaos() {
  build_debug
  stress_with_python 900 "$debug" chaos --small --minutes 2 --seed "$seed" --report "$cache/chaos"
}

# Succeeds if a program contains the switch of the planted bugs.
has_planted_bugs() {
  grep --quiet --text planted7PLANTED "$1"
}

step release release-build 900 "the program that ships, without planted bugs"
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

step release counts 360 "the work of a call against recorded counts"
step_counts() {
  build_release
  tests/e2e/run --python -m measure.counts --afdg "$release/afdg" --baseline tests/counts.json
}

step release chaos 180 "faults of processes; default settings"
step_chaos() {
  build_release
  stress_with_python 900 "$release" chaos --minutes 2 --seed "$seed" --report "$cache/chaos"
}

step release overload 200 "too much load: default, limited, in Python"
step_overload() {
  build_release
  overload() { timeout 300 "$release/afdg-stress" overload --seconds 12 --calm-seconds 3 --memory-mib 1024 "$@"; }
  # Only a rate limit protects the latency of other types. Without one, it is up to 100 times that of an idle grid.
  overload --limit 0 --neighbour-times-max 200 --afdg "$release/afdg"
  overload --limit 300 --goodput-min 0.6 --neighbour-times-max 10 --afdg "$release/afdg"
  # A call of another type also waits for the turns that its worker has already, which take a tenth of a second.
  local work_us
  for work_us in 500 5000; do
    stress_with_python 300 "$release" overload --seconds 12 --calm-seconds 3 --memory-mib 1024 --limit 0 \
      --neighbour-times-max 500 --work-us "$work_us"
  done
}

# All ids have begun to expire by the third minute, with which the end is compared. Memory and disk usage follow the
# rate, which varies with the machine's speed.
step release soak 330 "five minutes at full rate while ids expire"
step_soak() {
  build_release
  timeout 600 "$release/afdg-stress" soak --minutes 5 --ids-kept 10 --node-memory-mib 8 --growth-max 1.3 --rate-min 0.7
}

step release sim-build 1400 "the optimized simulators"
step_sim_build() {
  build_simulators
}

step release bugs 300 "new seeds find each planted bug"
step_bugs() {
  build_simulators
  "$sim/afdg-sim" --bugs --first "$seed"
  local bug
  for bug in accept-before-commit accept-out-of-order apply-without-fence recorded-turn-forgotten reply-before-commit; do
    "$sim/afdg-region-sim" --events 1000000 --seed "$seed" --bug "$bug"
  done
}

# Runs one part of the tests with a mark in a folder. The arguments are the part's number, the mark, the folder, and the
# `-k` expression of each part but the last, which gets all other tests.
e2e_part() {
  local part=$1 mark=$2 folder=$3 others expression
  shift 3
  others=$(printf '(%s) or ' "$@")
  if [ "$part" -le $# ]; then expression=${!part}; else expression="not (${others% or })"; fi
  [ $# -gt 0 ] || expression=
  tests/e2e/run "tests/e2e/$folder" -m "$mark" -k "$expression" "${e2e_options[@]}"
}

# The same with the optimized program. Long tests need both cores, so they take turns.
optimized_part() {
  build_release
  local e2e_options=()
  [ "$2" != long ] || e2e_options=(--numprocesses=0)
  AFDG_PROGRAM=$release/afdg e2e_part "$@"
}

step release release-e2e 900 "checks that need speed"
step_release_e2e() {
  # Only the development build has fail points.
  build_debug
  optimized_part 1 release . 'not authors and not manual'
}

# With the development build, which readers have, and which includes the program of the Rust examples.
step release manual 720 "examples in TypeScript and Rust; Compose; Go"
step_manual() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run tests/e2e/manual -m release
}

step release new-project 720 "a new project in each language"
step_new_project() {
  build_debug
  optimized_part 1 'release or project' authors
}

step release manifests 900 "each release's project with its own manifest"
step_manifests() {
  build_debug
  AFDG_PROGRAM=$debug/afdg tests/e2e/run -m project tests/e2e/compatibility/test_project.py
}

step_in_parts 2 release install 900 "installation from git; from packages"
step_install() {
  e2e_part "$1" 'install and not long' . git_works
}

# Runs a command on both cores, with two seeds. The first argument is the lower one.
with_two_seeds() {
  printf '%s\n' "$1" $(($1 + 1000000)) | xargs --max-procs=2 --max-args=1 "${@:2}" --seed
}

step long seeds 900 "1,250 new seeds, which reach every mark"
step_seeds() {
  build_simulators
  "$sim/afdg-sim" --seeds 1250 --first "$seed"
}

step long region-seeds 900 "100 million events of one region; determinism"
step_region_seeds() {
  build_simulators
  with_two_seeds "$seed" "$sim/afdg-region-sim" --events 50000000
  "$sim/afdg-sim" --seeds 50 --first "$seed" --twice
}

step long shift-orders 900 "all orders of shifts, with two losses of data"
step_shift_orders() {
  build_release
  "$release/afdg-stress" shifts --fallbacks 2
}

step_in_parts 2 long images 900 "2,500 crash images of rows"
step_images() {
  build_release
  with_two_seeds $((seed + $1)) "$release/afdg-stress" storage rows --images 1250 --rows-mib 6
}

step long large-images 900 "crash images of large rows, logs, segments"
step_large_images() {
  build_release
  with_two_seeds "$seed" "$release/afdg-stress" storage rows --images 150
  with_two_seeds "$seed" "$release/afdg-stress" storage log --images 500
  with_two_seeds "$seed" "$release/afdg-stress" storage segments --images 500
}

step_in_parts 2 long long-power 900 "25 power failures within checkpoints"
step_long_power() {
  build_release
  "$release/afdg-stress" power --checkpoints --rounds 25 --seed $((seed + $1)) --afdg "$release/afdg"
}

step_in_parts 3 long long-chaos 900 "10 minutes of faults; default settings"
step_long_chaos() {
  build_release
  stress_with_python 1200 "$release" chaos --minutes 10 --seed $((seed + $1)) --report "$cache/chaos"
}

# Ids begin to expire after 15 minutes, and two parts after that are compared. So it can't be shorter, or have parts.
step long long-soak 1900 "30 minutes of a default cluster with workers"
step_long_soak() {
  build_release
  stress_with_python 2400 "$release" soak --cluster --minutes 30
}

step long earlier 900 "the program of the previous release"
step_earlier() {
  tests/e2e/run --python -m support.programs
}

step_in_parts 4 long kafka 900 "Kafka clients under faults, at full size"
step_kafka() {
  optimized_part "$1" long kafka_port failover 'catch_up or overwrites or deposits' 'connect or report'
}

step_in_parts 2 long streams 900 "subscriptions and SQL, at full size"
step_streams() {
  optimized_part "$1" long streams purchases
}

step_in_parts 5 long workers 900 "Python and TypeScript under faults"
step_workers() {
  optimized_part "$1" long workers transfers 'purchases or isolation' expiries transactions
}

step_in_parts 3 long operations 900 "scaling, full disks, an update from the previous release"
step_operations() {
  optimized_part "$1" long operations scaling 'merging or space'
}

step long long-e2e 900 "speed against floors; all other long tests"
step_long_e2e() {
  build_release
  AFDG_PROGRAM=$release/afdg tests/e2e/run -m 'long and not install' --numprocesses=0 \
    --ignore=tests/e2e/{kafka_port,streams,workers,operations}
}

step_in_parts 2 long long-install 900 "authors' projects from git; from packages"
step_long_install() {
  e2e_part "$1" 'install and long' . git_works
}

# Needs root and cgroups v1.
step_in_parts 8 long kubernetes 900 "the chart on a real Kubernetes"
step_kubernetes() {
  optimized_part "$1" kubernetes kubernetes disturbances updates 'test_installation or jobs' rollbacks test_project conventions \
    test_apps
}

step long fuzz-build 900 "the decoders, with libFuzzer"
step_fuzz_build() {
  install_cargo_fuzz
  RUSTC_BOOTSTRAP=1 cargo fuzz build "${fuzz_options[@]}"
}

fuzz_options=(--fuzz-dir tests/fuzz --target-dir "$CARGO_TARGET_DIR/fuzz" --sanitizer none decoders)

step long fuzz 660 "10 minutes of libFuzzer on all decoders"
step_fuzz() {
  install_cargo_fuzz
  mkdir -p "$cache/fuzz/corpus"
  RUSTC_BOOTSTRAP=1 cargo fuzz run "${fuzz_options[@]}" "$cache/fuzz/corpus" -- \
    -max_total_time=600 -seed=$((seed % 2147483647 + 1)) "-artifact_prefix=$cache/fuzz/"
}
