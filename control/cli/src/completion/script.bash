_callboard() {
  local line=${COMP_LINE:0:COMP_POINT} kept word
  # Bash replaces only what follows the last = or : of a word.
  kept=${line%"$2"}
  kept=${kept##* }
  COMPREPLY=()
  while IFS= read -r word; do
    printf -v word %q "$word"
    COMPREPLY+=("${word#"$kept"}")
  done < <("$1" completion bash -line "$line" 2>/dev/null)
  # Bash 3.2, which macOS has, lacks compopt.
  if [[ ${COMPREPLY[0]-} == */ && ${BASH_VERSINFO[0]} -ge 4 ]]; then
    compopt -o nospace
  fi
}
complete -o default -F _callboard callboard
