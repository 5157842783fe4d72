function __callboard_words
    set -l found (callboard completion fish -line (commandline -cp | string collect) 2>/dev/null)
    if set -q found[1]
        printf '%s\n' $found
    else
        __fish_complete_path (commandline -ct)
    end
end
complete -c callboard -f -a '(__callboard_words)'
