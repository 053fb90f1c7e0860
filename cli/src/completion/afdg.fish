# Completion of afdg for fish. Load it with: afdg completion fish | source
function __afdg_complete
    set -l line (commandline --current-process --cut-at-cursor | string collect)
    for candidate in (printf %s $line | afdg completion fish --replacing= 2>/dev/null)
        if test -z "$candidate"
            __fish_complete_path (commandline --current-token)
        else
            printf '%s\n' $candidate
        end
    end
end
complete --command afdg --no-files --arguments '(__afdg_complete)'
