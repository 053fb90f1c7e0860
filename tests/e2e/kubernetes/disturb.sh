#!/usr/bin/env bash
# shellcheck disable=SC2329 # Steps are functions that are called by name.
# Installs the Helm chart in the cluster of $KUBECONFIG and disturbs the grid, while a client calls agents
# without retries. Prints the duration, the failed calls and the longest pause of each step. The exit code is 0
# if all steps succeed and no acknowledged call is lost.
#
#   tests/e2e/kubernetes/disturb.sh --image registry.example.com/afdg:0.1.0 [OPTION ...] [STEP ...]
#
#   --image REPOSITORY:TAG   image of deploy/Dockerfile; it must contain `sh`
#   --namespace NAME         namespace to create [default: afdg-e2e]
#   --timeout SECONDS        time limit of each step [default: 600]
#   --set NAME=VALUE         value for the chart; can be given several times
#   --keep                   keep the namespace with the grid and its volumes
#
# Steps, in this order by default:
steps=(install restart crash lose-volume scale-up scale-down configure reinstall)
# It needs kubectl, helm and 5 machines, or `--set separateMachines=false`.
set -euo pipefail
chart=$(dirname "$0")/../../../deploy/helm/afdg
name=afdg

image='' namespace=afdg-e2e timeout=600 keep=false
values=()
while [[ ${1:-} == --* ]]; do
  case $1 in
    --image) image=${2:?} && shift 2 ;;
    --namespace) namespace=${2:?} && shift 2 ;;
    --timeout) timeout=${2:?} && shift 2 ;;
    --set) values+=(--set "${2:?}") && shift 2 ;;
    --keep) keep=true && shift ;;
    *) echo "unknown option $1: see the head of $0" >&2 && exit 2 ;;
  esac
done
[[ $image == *:* ]] || { echo "--image REPOSITORY:TAG is missing" >&2 && exit 2; }
[ $# -eq 0 ] || steps=("$@")
values+=(--set "image.repository=${image%:*}" --set "image.tag=${image##*:}")

k() { kubectl --namespace "$namespace" "$@"; }

helm_upgrade() {
  helm upgrade --install "$name" "$chart" --namespace "$namespace" --create-namespace --wait \
    --timeout "${timeout}s" "${values[@]}" "$@" >/dev/null
}

# Prints the manifest of a pod that runs a shell script in the image. It conforms to the pod security standard
# `restricted`.
pod() {
  local pod=$1 script=$2
  cat <<YAML
apiVersion: v1
kind: Pod
metadata:
  name: $pod
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  enableServiceLinks: false
  securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: client
      image: $image
      command:
        - sh
        - -c
        - |
$(printf '%s' "$script" | sed 's/^/          /')
      env:
        - {name: AFDG_ENDPOINT, value: "https://$name-extension:7400"}
        - {name: AFDG_TLS, value: /run/afdg-tls}
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: tls, mountPath: /run/afdg-tls, readOnly: true}
  volumes:
    - name: tls
      secret: {secretName: $name-tls-client}
YAML
}

# Runs a command of the image in a pod. Prints its output and returns whether it succeeded.
run_in_pod() {
  local phase=''
  k delete pod command --ignore-not-found >/dev/null
  pod command "$1" | k apply --filename - >/dev/null
  until [[ $phase == Succeeded || $phase == Failed ]]; do
    sleep 0.5
    phase=$(k get pod command --output 'jsonpath={.status.phase}')
  done
  k logs command
  [ "$phase" = Succeeded ]
}

# Calls 64 counters in turn. Each line of the log is the time in ms, then `ok`, or the error.
keys=e2e-$(date +%s)
client=$(cat <<SH
keys=$keys
SH
cat <<'SH'
n=0
while true; do
  n=$(((n + 1) % 64))
  if error=$(afdg call "counter.v1.Counter/$keys-$n" Add '{"delta":1}' --timeout 10s 2>&1 >/dev/null); then
    echo "$(date +%s%3N) ok"
  else
    echo "$(date +%s%3N)" $error
    sleep 0.1
  fi
done
SH
)

fail() {
  echo "$*" >&2
  return 1
}

# Waits until `afdg status` finds no problems, which includes regions with too few replicas.
wait_until_healthy() {
  local end=$((SECONDS + timeout)) status
  until status=$(run_in_pod 'afdg status'); do
    [ "$SECONDS" -lt "$end" ] || fail "the grid still has problems after $timeout s: $status" || return
    sleep 2
  done
}

# Waits until the splits and merges for a number of region nodes are complete. With `bootstrap.regions`, there are none.
wait_for_regions() {
  local end=$((SECONDS + timeout)) status per_node
  while true; do
    status=$(run_in_pod 'afdg status -o json' | tr -d ' \n') || true
    if [[ $status =~ \"regions_per_node\":([0-9]+) ]]; then
      per_node=${BASH_REMATCH[1]}
      [ "$per_node" -gt 0 ] || return 0
      [[ $status != *\"regions\":$((per_node * $1))[!0-9]* || $status != *'"region_changes":[]'* ]] || return 0
    fi
    [ "$SECONDS" -lt "$end" ] || fail "the regions don't match $1 nodes after $timeout s: $status" || return
    sleep 2
  done
}

wait_until_ready() {
  k rollout status "statefulset/$name-catalog" --timeout "${timeout}s" >/dev/null &&
    k rollout status "statefulset/$name-region-node" --timeout "${timeout}s" >/dev/null &&
    k rollout status "deployment/$name-extension" --timeout "${timeout}s" >/dev/null &&
    wait_until_healthy
}

one_pod_of() {
  k get pods --selector "app.kubernetes.io/component=$1" --output 'jsonpath={.items[0].metadata.name}'
}

all_servers='app.kubernetes.io/name=afdg,app.kubernetes.io/component in (catalog,region-node,extension)'

# Prints the servers' pods with their ids and restarts.
servers() {
  local fields='{.metadata.name} {.metadata.uid} {.status.containerStatuses[0].restartCount}'
  k get pods --selector "$all_servers" --output "jsonpath={range .items[*]}$fields{'\n'}{end}"
}

install() {
  helm_upgrade
  wait_until_ready
  helm test "$name" --namespace "$namespace" >/dev/null
  k delete pod client --ignore-not-found >/dev/null
  pod client "$client" | k apply --filename - >/dev/null
  k wait pod/client --for=condition=Ready --timeout 60s >/dev/null
  k logs client --follow >"$log" 2>/dev/null &
}

# Stops one pod of each role in the normal way.
restart() {
  local role
  for role in catalog region-node extension; do
    k delete pod "$(one_pod_of "$role")" >/dev/null
    wait_until_ready
  done
}

# Kills one pod of each role after 1 s.
crash() {
  local role
  for role in catalog region-node extension; do
    k delete pod "$(one_pod_of "$role")" --grace-period 1 >/dev/null
    wait_until_ready
  done
}

lose-volume() {
  k delete "persistentvolumeclaim/data-$name-region-node-1" --wait=false >/dev/null
  k delete "pod/$name-region-node-1" >/dev/null
  wait_until_ready
}

# Changes the number of region nodes, and with it that of the regions. No other pod may restart.
scale_to() {
  local before after
  before=$(servers)
  helm_upgrade --set "regionNode.replicas=$1"
  wait_for_regions "$1"
  wait_until_ready
  after=$(servers)
  if comm -3 <(echo "$before" | sort) <(echo "$after" | sort) | grep -vE "$name-region-node-[34] "; then
    fail "scaling restarted the pods above"
  fi
}
scale-up() { scale_to 5; }
scale-down() { scale_to 3; }

# Changes a setting of all servers, which replaces all pods one by one.
configure() {
  helm_upgrade --set catalog.settings.log_format=json --set regionNode.settings.log_format=json \
    --set extension.settings.log_format=json
  wait_until_ready
}

# Uninstalls the grid and installs it again with the same volumes. Each successful call must have taken effect
# once. Failed calls, and the one that was running at the end, may have taken effect or not.
reinstall() {
  local volumes ok failed sum
  k delete pod client >/dev/null
  volumes=$(k get persistentvolumeclaims --output name | wc -l)
  helm uninstall "$name" --namespace "$namespace" --wait >/dev/null
  k wait pod --selector "$all_servers" --for=delete --timeout "${timeout}s" >/dev/null
  [ "$(k get persistentvolumeclaims --output name | wc -l)" = "$volumes" ] || fail "volumes were deleted"
  helm_upgrade
  wait_until_ready
  ok=$(grep -c ' ok$' "$log")
  failed=$(grep -vc ' ok$' "$log" || true)
  sum=$(run_in_pod "afdg call 'counter.v1.Counter/$keys-*' Get" | grep -oE '"value": *"[0-9]+"' | tr -dc '0-9\n' |
    awk '{ sum += $1 } END { print sum + 0 }')
  [ "$sum" -ge "$ok" ] && [ "$sum" -le $((ok + failed + 1)) ] ||
    fail "the counters' sum is $sum after $ok successful and $failed failed calls"
}

log=$(mktemp)
finish() {
  $keep || kubectl delete namespace "$namespace" --wait=false --ignore-not-found >/dev/null
  rm "$log"
}
trap finish EXIT

# Prints the numbers of successful and failed calls and the longest time without success in ms, starting at a
# line of the log.
count_calls() {
  tail -n "+$1" "$log" | awk '
    $2 == "ok" { ok++; if (last && $1 - last > pause) pause = $1 - last; last = $1 }
    $2 != "ok" { failed++ }
    END { print ok + 0, failed + 0, pause + 0 }'
}

result=0
printf '%-12s %-7s %9s %9s %9s %12s\n' STEP RESULT SECONDS CALLS FAILED 'PAUSE, MS'
for step in "${steps[@]}"; do
  began=$SECONDS
  first=$(($(wc -l <"$log") + 1))
  # `set -e` has no effect in a condition, so the step runs in its own shell.
  set +e
  (set -e && "$step")
  code=$?
  set -e
  outcome=ok
  [ $code -eq 0 ] || { outcome=FAILED && result=1; }
  read -r ok failed pause < <(count_calls "$first")
  printf '%-12s %-7s %9d %9d %9d %12d\n' "$step" $outcome $((SECONDS - began)) "$ok" "$failed" "$pause"
done
if grep -qv ' ok$' "$log"; then
  echo 'Errors of failed calls:'
  grep -v ' ok$' "$log" | cut -d ' ' -f 2- | cut -c 1-200 | sort | uniq -c | sort -rn | head -10
fi
exit $result
