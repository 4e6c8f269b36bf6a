"""The declaration of `quorate completion`."""

from __future__ import annotations

from quorate.cli.framework.command import COMPLETION as STANDARD_COMPLETION

_ABOUT = """\
Print a script that makes your shell complete the commands and flags of quorate, including those of "quorate ctl" and \
"quorate utl". To load it in every new shell, add the matching line below to the shell's startup file."""
_EXAMPLES = """\
# bash (~/.bashrc)
eval "$(quorate completion bash)"

# zsh (~/.zshrc, after compinit)
eval "$(quorate completion zsh)"

# fish (~/.config/fish/config.fish)
quorate completion fish | source

# PowerShell ($PROFILE)
quorate completion powershell | Out-String | Invoke-Expression"""

COMPLETION = STANDARD_COMPLETION.replace(
    short="Print a shell completion script",
    run="completion.command:run",
    long=_ABOUT,
    example=_EXAMPLES,
)
