"""`orca completion`: print the shell script that completes commands, options and names."""

import asyncclick as click

from orca.cli.parser_and_dispatch import Session, argument, make_group, subcommand

_HOW = """
\b
bash:  source <(orca completion bash)           in ~/.bashrc
zsh:   source <(orca completion zsh)            in ~/.zshrc, after compinit
fish:  orca completion fish | source            in ~/.config/fish/config.fish
"""


@subcommand(
    "completion",
    argument("shell", type=click.Choice(["bash", "zsh", "fish"])),
    more=_HOW,
    examples=["orca completion bash"],
)
def completion_command(session: Session, shell: str) -> None:
    """Print the completion script for `shell`."""
    from asyncclick.shell_completion import get_completion_class

    kind = get_completion_class(shell)
    assert kind is not None, f"asyncclick completes {shell}"
    script = kind(make_group(), {}, "orca", "_ORCA_COMPLETE").source()
    if shell == "fish":  # the library's script truncates descriptions at the first comma
        script = script.replace('string split ","', 'string split -m 1 ","')
    if session.console.as_json:
        session.console.data({"shell": shell, "script": script})
    else:
        session.console.line(script)
