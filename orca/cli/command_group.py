"""Commands that have subcommands, such as `orca backup`.

A group has no options of its own. It moves the subcommand's name to the front and passes everything else on, so an
option may stand anywhere on the line. Every subcommand also recognizes the options of its siblings, to say where they
belong. Mistakes in the subcommand, its arguments or a sibling's option have the error code `invalid_request`.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NoReturn

import asyncclick as click

from orca.cli.parser_and_dispatch import CONTEXT_SETTINGS, Command, global_options, table_help

if TYPE_CHECKING:
    from asyncclick.shell_completion import CompletionItem

_REMOVE: Final = ("rm", "revoke", "logout", "uninstall", "unshare", "release")
SYNONYMS: Final = {
    "ls": ("status", "show"),
    "list": ("ls", "status", "show"),
    "rm": _REMOVE,
    "remove": _REMOVE,
    "delete": _REMOVE,
    "add": ("create",),
    "create": ("add",),
    "show": ("inspect", "status"),
    "inspect": ("show",),
    "mv": ("move",),
    "key": ("keys",),
    "keys": ("key",),
    "repo": ("repository",),
    "rule": ("rules",),
    "zones": ("zone",),
}
"""Words that users guess, and the subcommands that each may stand for. The first that the group has is taken."""


def _reject(ctx: click.Context, message: str, cause: Exception | None = None) -> NoReturn:
    from orca.errors import InvalidRequestError

    raise InvalidRequestError(message, hint=f"{ctx.command_path} --help") from cause


def non_empty(ctx: click.Context, param: click.Parameter, value: str) -> str:
    """Reject an empty argument, as from an unset shell variable. Use it as the argument's `callback`."""
    if not value:
        _reject(ctx, f"{param.human_readable_name} must not be empty")
    return value


def _outermost_group(ctx: click.Context) -> CommandGroup:
    while ctx.parent is not None and isinstance(ctx.parent.command, CommandGroup):
        ctx = ctx.parent
    assert isinstance(ctx.command, CommandGroup), "a subcommand's context has its group's as a parent"
    return ctx.command


def _options(command: click.Command) -> Iterator[tuple[str, click.Option]]:
    """Yield every spelling of the command's options, with the option."""
    for param in command.params:
        if isinstance(param, click.Option):
            yield from ((flag, param) for flag in (*param.opts, *param.secondary_opts))


class CommandGroup(click.Group):
    """A command with subcommands. `path` is its name with that of its own group, if any, such as `alerts rules`.

    `default` runs if no subcommand is named. `fallback` receives a first argument that is not a subcommand.
    """

    def __init__(
        self,
        path: str,
        *,
        more: str = "",
        default: str = "",
        fallback: str = "",
    ) -> None:
        text = more if " " in path else table_help(path, more)
        epilog = f"Run `orca {path} COMMAND --help` for more."
        if default:
            epilog = f"The default is `{default}`. {epilog}"
        super().__init__(
            path.rpartition(" ")[2],
            help=text,
            short_help=text.partition("\n")[0],
            epilog=epilog,
            invoke_without_command=bool(default),
            no_args_is_help=False,
            context_settings=dict(CONTEXT_SETTINGS),
        )
        self.path = path
        self.default = default
        self.fallback = fallback

    def subcommand[Function: Callable[..., Any]](
        self, name: str, *params: click.Parameter, **settings: Any
    ) -> Callable[[Function], Function]:
        """Register a function as a subcommand. Its docstring is the help. See `Command` for the settings."""

        def decorate(function: Function) -> Function:
            command = _Subcommand(f"{self.path} {name}", function, params, function.__doc__ or "", **settings)
            self.add_command(command)
            return function

        return decorate

    def subgroup(self, name: str, description: str, *, default: str = "") -> CommandGroup:
        """Add a subcommand that has subcommands of its own."""
        group = CommandGroup(f"{self.path} {name}", more=description, default=default)
        self.add_command(group)
        return group

    def leaves(self) -> Iterator[Command]:
        """Yield the subcommands that can be run, including those of subgroups."""
        for command in self.commands.values():
            if isinstance(command, CommandGroup):
                yield from command.leaves()
            elif isinstance(command, Command):
                yield command

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names in the order of their definition."""
        return list(self.commands)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the subcommand with this name or synonym, or None."""
        return self.commands.get(self._standard_name(cmd_name))

    def _standard_name(self, word: str) -> str:
        return next((name for name in (word, *SYNONYMS.get(word, ())) if name in self.commands), "")

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return all options that may precede the subcommand, so that their values are not taken for its name."""
        shared = global_options()
        others = _outermost_group(ctx).options_except({flag for param in shared for flag in param.opts})
        return [*shared, *others, *super().get_params(ctx)]

    def options_except(self, known: set[str]) -> list[click.Option]:
        """Return a hidden stand-in for each flag of the subcommands that is not in `known`."""
        options = {flag: option for leaf in self.leaves() for flag, option in _options(leaf) if flag not in known}
        return [
            click.Option(
                [flag, f"sibling_{index}"],
                is_flag=option.is_flag,
                hidden=True,
                expose_value=False,
                callback=self._check,
            )
            for index, (flag, option) in enumerate(options.items())
        ]

    def _check(self, ctx: click.Context, param: click.Parameter, value: Any) -> None:
        """Reject a sibling's option, unless its value is empty."""
        flag = param.opts[0]
        if value and not ctx.resilient_parsing:
            owners = [f"`orca {leaf.path}`" for leaf in self.leaves() if flag in dict(_options(leaf))]
            _reject(ctx, f"{flag} applies only to {' and '.join(owners)}")

    async def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Select the subcommand, and leave all other arguments to it."""
        _, rest, _ = await self.make_parser(ctx).parse_args(list(args))
        name = self._standard_name(rest[0]) if rest else ""
        if name:
            args = [*args[: len(args) - len(rest)], *rest[1:]]
        elif ctx.resilient_parsing:
            name = self.fallback if rest else ""
        elif any(flag in args for flag in ctx.help_option_names):
            return await super().parse_args(ctx, ["--help"])
        else:
            name = self.fallback if rest else self.default
            if not name:
                self._reject_subcommand(ctx, rest)
        ctx._protected_args, ctx.args = ([name], args) if name else ([], [])  # noqa: SLF001 - as the base class does
        return ctx.args

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a subcommand, or an option of the default one."""
        if incomplete.startswith("-") and self.default:
            return self.commands[self.default].shell_complete(ctx, incomplete)
        return super().shell_complete(ctx, incomplete)

    def _reject_subcommand(self, ctx: click.Context, arguments: Sequence[str]) -> NoReturn:
        import difflib

        expected = f"expected one of: {', '.join(self.commands)}"
        if not arguments:
            message = f"`orca {self.path}` needs a command; {expected}"
            if " " not in self.path:
                raise click.UsageError(message, ctx)
            _reject(ctx, message)
        word = arguments[0][:64]
        if close := difflib.get_close_matches(word.lower(), self.commands, n=1, cutoff=0.7):
            expected = f"did you mean `orca {self.path} {close[0]}`?"
        _reject(ctx, f"`orca {self.path}` has no command {word!r}; {expected}")


class _Subcommand(Command):
    """A command in a group."""

    allow_extra_args = True  # `parse_args` rejects them

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        siblings = _outermost_group(ctx).options_except({flag for flag, _ in _options(self)})
        return [*siblings, *super().get_params(ctx)]

    async def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            extra = await super().parse_args(ctx, args)
        except click.MissingParameter as error:
            _reject(ctx, f"{error.format_message()} {self._usage(ctx)}", error)
        if extra and not ctx.resilient_parsing:
            # The argument is not quoted, because it may be a secret's value.
            _reject(ctx, f"Too many arguments. {self._usage(ctx)}")
        return extra

    def _usage(self, ctx: click.Context) -> str:
        return " ".join(("Usage:", ctx.command_path, *self.collect_usage_pieces(ctx)))
