#compdef callboard
_callboard() {
  local -a found
  found=(${(f)"$($words[1] completion zsh -line "${words[1,CURRENT-1]} $PREFIX" 2>/dev/null)"})
  if (( $#found )); then
    compadd -S '' -- ${(M)found:#*/}
    compadd -- ${found:#*/}
    return 0
  fi
  _files
}
if [[ $funcstack[1] == _callboard ]]; then
  _callboard "$@"
else
  compdef _callboard callboard
fi
