//! Shell completion scripts.

use std::io::Write as _;

use crate::{Command, Failure, Invocation, text};

/// Builds the `completion` command, which prints a script for a shell. The scripts query the binary
/// for candidates, so they never go out of date.
pub fn completion(program: &'static str) -> Command {
    Command::new(
        "completion [bash|zsh|fish|powershell]",
        "Prints a script for tab completion in a shell",
    )
    .long(LONG_HELP.replace("PROGRAM", program).leak())
    .bare_usage()
    .exactly(1)
    .valid_args(&["bash", "zsh", "fish", "powershell"])
    .run(move |call: &mut Invocation| -> Result<(), Failure> {
        let script = completion_script(program, &text(&call.args[0]));
        call.out.write_all(script.as_bytes())?;
        Ok(())
    })
}

const LONG_HELP: &str = "Prints a script that completes commands, flags and values in your shell. Load it once to try it:\n\n  \
     bash:        source <(PROGRAM completion bash)\n  \
     zsh:         source <(PROGRAM completion zsh)\n  \
     fish:        PROGRAM completion fish | source\n  \
     PowerShell:  PROGRAM completion powershell | Out-String | Invoke-Expression\n\n\
     To load it in every session, save it in your shell's completion directory.";

/// Returns the script for `bash`, `zsh`, `fish` or `powershell`.
pub fn completion_script(program: &str, shell: &str) -> String {
    let script = match shell {
        "bash" => BASH,
        "zsh" => ZSH,
        "fish" => FISH,
        _ => POWERSHELL,
    };
    script.replace("PROGRAM", program)
}

/// Bash splits `--flag=value` into three words and completes the last one.
const BASH: &str = r#"# bash completion for PROGRAM                              -*- shell-script -*-
__PROGRAM_complete() {
    local words=() word part glue= line directive=0 candidates=()
    for word in "${COMP_WORDS[@]:1:COMP_CWORD}"; do
        if [[ ( $word == = || $glue ) && ${#words[@]} -gt 0 ]]; then
            words[${#words[@]}-1]+=$word
        else
            words+=("$word")
        fi
        [[ $word == = ]] && glue=1 || glue=
    done
    part=${COMP_WORDS[COMP_CWORD]}
    [[ $part == = ]] && part=
    while IFS= read -r line; do
        if [[ $line == :* ]]; then
            directive=${line#:}
        elif [[ ${line%%$'\t'*} == "$part"* ]]; then
            candidates+=("${line%%$'\t'*}")
        fi
    done < <("${COMP_WORDS[0]}" __completeNoDesc "${words[@]}" 2>/dev/null)
    COMPREPLY=("${candidates[@]}")
    if [[ ${#candidates[@]} -eq 0 && $directive -ne 4 ]]; then
        compopt -o filenames 2>/dev/null
        [[ $directive -eq 16 ]] && word=-d || word=-f
        mapfile -t COMPREPLY < <(compgen "$word" -- "$part")
    fi
}
complete -F __PROGRAM_complete PROGRAM
"#;

const ZSH: &str = r#"#compdef PROGRAM
compdef _PROGRAM PROGRAM
_PROGRAM() {
    local line directive=0
    local -a candidates
    while IFS= read -r line; do
        if [[ $line == :* ]]; then
            directive=${line#:}
        else
            # A colon separates a candidate from its description.
            line=${line//:/\\:}
            candidates+=("${line/$'\t'/:}")
        fi
    done < <("${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)
    if (( ${#candidates} )); then
        compset -P '*='
        _describe 'PROGRAM' candidates
    elif (( directive == 16 )); then
        _files -/
    elif (( directive != 4 )); then
        _files
    fi
}
if [[ $funcstack[1] == _PROGRAM ]]; then
    _PROGRAM
fi
"#;

const FISH: &str = r#"# fish completion for PROGRAM
function __PROGRAM_complete
    set -l words (commandline -opc) (commandline -ct)
    set -l lines ($words[1] __complete $words[2..-1] 2>/dev/null)
    set -l directive (string replace ':' '' -- $lines[-1])
    set -l glued (string match -r -- '^--?[^=]+=' $words[-1])
    set -e lines[-1]
    if test (count $lines) -gt 0
        for line in $lines
            echo -- $glued$line
        end
    else if test "$directive" = 16
        __fish_complete_directories $words[-1]
    else if test "$directive" != 4
        __fish_complete_path $words[-1]
    end
end
complete -c PROGRAM -f -a '(__PROGRAM_complete)'
"#;

const POWERSHELL: &str = r#"# powershell completion for PROGRAM
Register-ArgumentCompleter -Native -CommandName 'PROGRAM' -ScriptBlock {
    param($part, $ast, $cursor)
    $words = @($ast.CommandElements | Where-Object { $_.Extent.EndOffset -le $cursor } | ForEach-Object { "$_" })
    $rest = @($words | Select-Object -Skip 1)
    if ($part -eq '') { $rest += '""' }
    & $words[0] __complete @rest 2>$null | Where-Object { $_ -notlike ':*' } | ForEach-Object {
        $name, $about = $_ -split "`t", 2
        if ($name -like "$part*") {
            if (-not $about) { $about = $name }
            [System.Management.Automation.CompletionResult]::new($name, $name, 'ParameterValue', $about)
        }
    }
}
"#;
