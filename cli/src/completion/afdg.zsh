#compdef afdg
# Completion of afdg for zsh. Load it after compinit with: eval "$(afdg completion zsh)"
_afdg() {
  local candidate result=1 line="${words[1,CURRENT-1]} $QIPREFIX$PREFIX"
  while IFS= read -r candidate; do
    case $candidate in
      '') compset -P '--*='; _files ;;
      *[/=]) compadd -S '' -- "$candidate" ;;
      *) compadd -- "$candidate" ;;
    esac && result=0
  done < <(printf %s "$line" | ${~words[1]} completion zsh --replacing= 2>/dev/null)
  return result
}
# As a file in $fpath, this script is the body of _afdg, and runs for the first completion.
if [[ $funcstack[1] == _afdg ]]; then _afdg; else compdef _afdg afdg; fi
