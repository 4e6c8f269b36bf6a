"""The `completion` command: shell scripts generated from the declarations.

The scripts complete commands, flags and the known values of flags. They never start the program or contact a cluster.
All use one algorithm. They walk the words before the cursor and skip the values of flags. Each subcommand on the way
replaces the list of commands and adds its flags to those in scope. If nothing matches, the shell completes file names.
"""

from collections.abc import Iterator
from typing import NamedTuple

from quorate.cli.framework.command import Command
from quorate.cli.framework.program import Context


class Node(NamedTuple):
    """What a script learns when it reaches a command."""

    path: str  # the words that lead here, starting with the program's name
    resets: bool  # the flags of the parent commands go out of scope
    commands: dict[str, str]  # subcommands or fixed arguments, with their descriptions
    flags: dict[str, str]  # with their descriptions
    valued: list[str]  # the flags that take the next word as their value
    values: list[str]  # each is "FLAG=VALUE"


def _nodes(command: Command, parent: Command | None = None, parent_path: str = "") -> Iterator[Node]:
    path = f"{parent_path} {command.name}".strip()
    resets = parent is None or not command.inherits_flags
    below = parent.commands if parent and command.name == "help" else command.commands
    commands = {each.name: each.short for each in below if not each.hidden} | dict.fromkeys(command.choices, "")
    flags = {f"--{flag.name}": flag.usage for flag in command.flags} | ({"--help": "show help"} if resets else {})
    valued = {
        spelling: flag
        for flag in command.flags
        for spelling in (f"--{flag.name}", f"-{flag.short}")
        if spelling != "-" and not (flag.kind.boolean or flag.kind.optional)
    }
    values = [f"{spelling}={value}" for spelling, flag in valued.items() for value in flag.completions()]
    yield Node(path, resets, commands, flags, list(valued), values)
    for each in command.commands:
        if not each.hidden:
            yield from _nodes(each, command, path)


def _enter_function(root: Command) -> str:
    """Return the function, valid in bash and zsh, that updates the caller's arrays for the command in $node."""
    cases = []
    for node in _nodes(root):
        lists = {"flags": list(node.flags), "valued": node.valued, "values": node.values}
        operator = "=" if node.resets else "+="
        updates = [f" {name}{operator}({' '.join(words)});" for name, words in lists.items() if words or node.resets]
        cases.append(f'    "{node.path}")' + "".join(updates) + f" subcommands=({' '.join(node.commands)}) ;;\n")
    return f"""_{root.name}_enter() {{
  case "$node" in
{"".join(cases)}    *) subcommands=() ;;
  esac
}}"""


def _walk(name: str) -> str:
    """Return the code, valid in bash and zsh, that fills $candidates from the array $given and the word $current."""
    return f"""  local node={name} pending="" prefix="" word subcommands flags valued values candidates
  _{name}_enter
  for word in "${{given[@]}}"; do
    if [[ -n "$pending" ]]; then pending=""
    elif [[ " ${{valued[*]}} " == *" $word "* ]]; then pending="$word"
    elif [[ " ${{subcommands[*]}} " == *" $word "* ]]; then node="$node $word"; _{name}_enter
    fi
  done
  if [[ -z "$pending" && "$current" == -*=* ]]; then
    pending="${{current%%=*}}" prefix="${{current%%=*}}=" current="${{current#*=}}"
  fi
  candidates=()
  if [[ -n "$pending" ]]; then
    for word in "${{values[@]}}"; do
      if [[ "$word" == "$pending="* ]]; then candidates+=("${{word#*=}}"); fi
    done
  elif [[ "$current" == -* ]]; then candidates=("${{flags[@]}}")
  else candidates=("${{subcommands[@]}}")
  fi"""


def bash(root: Command) -> str:
    """Return the script for bash. It splits the line itself, because bash also breaks words at "=" and ":"."""
    name = root.name
    return f"""# bash completion for {name}
{_enter_function(root)}
_{name}() {{
  local line="${{COMP_LINE:0:COMP_POINT}}" current="" given
  read -ra given <<< "$line"
  if [[ "$line" != *" " ]]; then
    current="${{given[${{#given[@]}}-1]}}"
    given=("${{given[@]:0:${{#given[@]}}-1}}")
  fi
  given=("${{given[@]:1}}")
{_walk(name)}
  [[ "$COMP_WORDBREAKS" != *=* ]] || prefix=""
  COMPREPLY=($(compgen -P "$prefix" -W "${{candidates[*]}}" -- "$current"))
}}
complete -o default -F _{name} {name}
"""


def zsh(root: Command) -> str:
    """Return the script for zsh. It can be evaluated, or installed in $fpath as _NAME."""
    name = root.name
    return f"""#compdef {name}
{_enter_function(root)}
_{name}() {{
  local current="$PREFIX" given
  given=("${{(@)words[2,CURRENT-1]}}")
{_walk(name)}
  [[ -z "$prefix" ]] || compset -P 1 '*='
  compadd -a candidates || _files
}}
if [[ "${{funcstack[1]}}" == _{name} ]]; then
  _{name} "$@"
else
  (( $+functions[compdef] )) || {{ autoload -U compinit && compinit; }}
  compdef _{name} {name}
fi
"""


def _fish_words(described: dict[str, str]) -> str:
    """Return fish's literals for candidates: each is a word, a tab and a description."""
    escaped = {word: text.replace("\\", "\\\\").replace("'", "\\'") for word, text in described.items()}
    return " ".join([f"{word}\\t'{text}'" for word, text in escaped.items()])


def fish(root: Command) -> str:
    name, cases = root.name, ""
    for node in _nodes(root):
        lists = {"flags": _fish_words(node.flags), "valued": " ".join(node.valued), "values": " ".join(node.values)}
        cases += f"    case '{node.path}'\n      set subcommands {_fish_words(node.commands)}\n"
        for variable, words in lists.items():
            if words or node.resets:
                cases += f"      set {'' if node.resets else '-a '}-- {variable} {words}\n"
    return f"""# fish completion for {name}
function __{name}_enter --no-scope-shadowing
  switch $node
{cases}    case '*'
      set subcommands
  end
end
function __{name}_complete
  set -l node {name}
  set -l pending; set -l subcommands; set -l flags; set -l valued; set -l values
  set -l current (commandline -ct)
  __{name}_enter
  for word in (commandline -opc)[2..]
    if test -n "$pending"
      set pending
    else if contains -- $word $valued
      set pending $word
    else if contains -- $word (string replace -r -- '\\t.*' '' $subcommands '')
      set node "$node $word"
      __{name}_enter
    end
  end
  if test -n "$pending"
    string replace -f -r -- "^$pending=" '' $values ''; or __fish_complete_path "$current"
  else if string match -q -- '-*=*' "$current"
    set -l parts (string split -m 1 = -- $current)
    string match -- "$parts[1]=*" $values ''; or printf '%s\\n' $parts[1]=(__fish_complete_path "$parts[2]")
  else if string match -q -- '-*' "$current"
    printf '%s\\n' $flags
  else if set -q subcommands[1]
    printf '%s\\n' $subcommands
  else
    __fish_complete_path "$current"
  end
end
complete -c {name} -f -a '(__{name}_complete)'
"""


def powershell(root: Command) -> str:
    rows = ""
    for node in _nodes(root):
        lists = ", ".join([f"'{' '.join(words)}'" for words in (node.commands, node.flags, node.valued, node.values)])
        rows += f"    '{node.path}' = ${str(node.resets).lower()}, {lists}\n"
    return f"""# powershell completion for {root.name}
Register-ArgumentCompleter -Native -CommandName {root.name} -ScriptBlock {{
  param($current, $ast, $position)
  $nodes = @{{
{rows}  }}
  $enter = {{
    $row = $nodes[$node]
    if (-not $row) {{ $row = $false, '', '', '', '' }}
    if ($row[0]) {{ $flags = @(); $valued = @(); $values = @() }}
    $subcommands = -split $row[1]; $flags += -split $row[2]; $valued += -split $row[3]; $values += -split $row[4]
  }}
  $node = '{root.name}'; $pending = ''
  . $enter
  $given = $ast.CommandElements | Select-Object -Skip 1 | Where-Object {{ $_.Extent.EndOffset -lt $position }}
  foreach ($word in $given.Extent.Text) {{
    if ($pending) {{ $pending = '' }}
    elseif ($valued -ccontains $word) {{ $pending = $word }}
    elseif ($subcommands -ccontains $word) {{ $node = "$node $word"; . $enter }}
  }}
  $candidates = if ($pending) {{ @($values -clike "$pending=*") -replace '^[^=]*=', '' }}
    elseif ($current -like '-*=*') {{ $values }}
    elseif ($current -like '-*') {{ $flags }}
    else {{ $subcommands }}
  $candidates | Where-Object {{ $_ -clike "$current*" }} | ForEach-Object {{
    [System.Management.Automation.CompletionResult]::new($_)
  }}
}}
"""


SHELLS = {"bash": bash, "zsh": zsh, "fish": fish, "powershell": powershell}


def run(context: Context) -> None:
    context.print(SHELLS[context.args[0]](context.path[0]))
