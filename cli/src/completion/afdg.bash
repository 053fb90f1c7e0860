# Completion of afdg for bash. Load it with: eval "$(afdg completion bash)"
_afdg() {
  local candidate program=${1/#\~/$HOME}
  # Bash does not expand an alias that comes from a variable.
  [[ $(type -t -- "$program") != alias ]] || program=afdg
  COMPREPLY=()
  while IFS= read -r candidate; do
    if [[ -z $candidate ]]; then
      compopt -o default 2>/dev/null
    else
      COMPREPLY+=("$candidate")
    fi
  done < <(printf %s "${COMP_LINE:0:COMP_POINT}" | "$program" completion bash --replacing="$2" 2>/dev/null)
  if [[ ${COMPREPLY[0]-} == *[/=] ]]; then
    compopt -o nospace 2>/dev/null
  fi
  return 0
}
complete -F _afdg afdg
