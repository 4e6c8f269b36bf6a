"""Flag parsing with the syntax and the error texts of Go programs. Durations are stored as nanoseconds.

`FlagSet` follows spf13/pflag: `--name value`, `--name=value`, `-n value`, `-nvalue` and `--bool`, anywhere before `--`.
`GoFlagSet` follows Go's flag package: one or two dashes, until `--` or the first word that is not a flag.
"""

import os
lazy import csv
lazy import re
lazy from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
lazy from fractions import Fraction
lazy from typing import Any

from quorate.base.gotext import FlagValueError, format_duration, parse_duration, quote
from quorate.base.units import SECOND
lazy from quorate.base.redaction import REDACTED, redact

TRUE = frozenset(("1", "t", "T", "true", "TRUE", "True"))
FALSE = frozenset(("0", "f", "F", "false", "FALSE", "False"))

SHADOWED = (
    "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment "
    "variable or disable flag))"
)
"""etcd's message for a setting that is given both as a flag and as an environment variable."""


class UsageError(Exception):
    """An invalid command line. The text matches Go's."""


class HelpRequestedError(Exception):
    """-h or -help was given and is not defined as a flag."""


def parse_int(text: str, base: int, low: int, high: int, function: str) -> int:
    """Parse an integer as Go's strconv.ParseInt or ParseUint does. Raises FlagValueError."""
    digits = text[1:] if function == "ParseInt" and text[:1] in ("+", "-") else text
    if "_" in digits and base != 0:
        digits = "_"
    try:
        if not digits or digits[0] in "+-" or not digits.isascii() or digits != digits.strip():
            raise ValueError
        if base == 0 and len(digits) > 1 and digits[0] == "0" and digits[1] in "0123456789_":
            digits = "0o" + digits[1:]
        if base == 16 and digits[:2] in ("0x", "0X"):
            raise ValueError
        value = int(digits, base)
    except ValueError:
        raise FlagValueError(f"strconv.{function}: parsing {quote(text)}: invalid syntax") from None
    value = -value if text[0] == "-" else value
    if not low <= value <= high:
        raise FlagValueError(f"strconv.{function}: parsing {quote(text)}: value out of range")
    return value


def parse_int64(text: str, base: int = 0) -> int:
    return parse_int(text, base, -(2**63), 2**63 - 1, "ParseInt")


def parse_uint64(text: str, base: int = 0) -> int:
    return parse_int(text, base, 0, 2**64 - 1, "ParseUint")


def parse_size(text: str) -> int:
    """Parse a size in bytes. 8GB and 8G use powers of 1000, 8GiB and 8Gi powers of 1024. Raises FlagValueError."""
    # Helm and other templates write large numbers as 8.589934592e+09.
    found = re.fullmatch(r"([0-9]{1,20}(?:\.[0-9]{1,20})?(?:e\+?[0-9]{1,2})?) ?(?:([kmgt])(i?))?b?", text.lower())
    if found is None:
        raise FlagValueError(f"invalid size {quote(text)}")
    power = "kmgt".index(found[2]) + 1 if found[2] else 0
    size: Fraction = Fraction(found[1]) * (1024 if found[3] else 1000) ** power
    if 0 < size < 1:
        raise FlagValueError(f"invalid size {quote(text)}")
    return int(size)


def with_units(
    parse: Callable[[str], object], parse_quantity: Callable[[str], int], unit: int = 1, unit_name: str = ""
) -> Callable[[str], object]:
    """Extend an integer parser to sizes or durations, which are converted to multiples of `unit`."""

    def parse_either(text: str) -> object:
        try:
            return parse(text)
        except FlagValueError as error:
            try:
                count, rest = divmod(parse_quantity(text), unit)
            except FlagValueError:
                raise error from None
        if rest:
            raise FlagValueError(f"must be a whole number of {unit_name}, such as {count + 1}")
        return parse(str(count))

    return parse_either


def parse_list(text: str) -> list[str]:
    """Return the fields of the first CSV record, as pflag's StringSlice does. Raises FlagValueError."""
    if not any(char in text for char in '"\r\n'):
        return text.split(",") if text else []
    try:
        return next(filter(None, csv.reader(text.split("\n"), strict=True)), [])
    except csv.Error as error:
        raise FlagValueError(f"not a comma-separated list with balanced quotes: {error}") from None


def parse_bool(text: str) -> bool:
    """Return a boolean in one of Go's twelve spellings. Raises FlagValueError."""
    if text in TRUE or text in FALSE:
        return text in TRUE
    raise FlagValueError(f"strconv.ParseBool: parsing {quote(text)}: invalid syntax")


def incomplete_key_pair(cert: str, key: str) -> str:
    """Return etcd's error text if only one of the certificate file and the key file is given, otherwise ""."""
    return "" if bool(cert) == bool(key) else f"KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"


class Kind:
    """The type of a flag: its name in help, its parser (which raises ValueError), and whether it is boolean.

    A flag of an `optional` kind may be given with or without a value. It has no shorthand, and its value is a list with
    one item for each use: None for `--name`, and otherwise the text, and whether it was attached with "=".
    """

    def __init__(
        self, name: str, parse: Callable[[str], object], boolean: bool = False, optional: bool = False
    ) -> None:
        self.name = name
        self.parse = parse
        self.boolean = boolean
        self.optional = optional


STRING = Kind(" string", str)
BOOL = Kind("", parse_bool, boolean=True)
INT = Kind(" int", parse_int64)
UINT = Kind(" uint", parse_uint64)
UINT32 = Kind(" uint32", lambda text: parse_int(text, 0, 0, (1 << 32) - 1, "ParseUint"))
DURATION = Kind(" duration", parse_duration)
DURATION_WITH_DAYS = Kind(" duration", lambda text: parse_duration(text, days=True))
LIST = Kind(" strings", parse_list)
OPTIONAL_STRING = Kind(" [string]", lambda text: [(text, True)], optional=True)
SIZE = Kind(" int", with_units(parse_int64, parse_size))
UNSIGNED_SIZE = Kind(" uint", with_units(parse_uint64, parse_size))


class Flag:
    """The declaration of a flag. Help omits a `hidden` flag, such as one that upstream does not have."""

    def __init__(
        self, name: str, kind: Kind, default: object = None, usage: str = "", short: str = "", hidden: bool = False
    ) -> None:
        self.name = name
        self.kind = kind
        self.default = default
        self.usage = usage
        self.short = short
        self.hidden = hidden
        self.repeat: Callable[[Any, str], object] | None = None
        """If a `GoFlagSet` gets the flag again, returns its value from the earlier value and the new text."""
        self.ignores_variable: Callable[[str], bool] = lambda _: False
        """Whether a variable with this text is treated as an unknown variable."""
        self.completions: Callable[[], Iterable[str]] = tuple
        """Returns the values that shell completion offers. It is a function so that it can import them late."""
        self.hints: Mapping[str, str] = {}
        """What to say if a user gives one of these unknown flags, and probably wants this one."""

    def replace(self, **changes: object) -> Flag:
        """Return a copy in which some attributes differ."""
        assert all(hasattr(self, name) for name in changes), changes
        copy = Flag(self.name, self.kind)
        vars(copy).update(vars(self), **changes)
        return copy

    def show(self, value: object) -> str:
        """Return a value as Go prints it."""
        if isinstance(value, list):
            return f"[{','.join(value)}]"
        if self.kind in (DURATION, DURATION_WITH_DAYS) and isinstance(value, int):
            return format_duration(value)
        return str(value).lower() if isinstance(value, bool) else str(value)


def text(name: str, usage: str, default: str = "", short: str = "", hidden: bool = False) -> Flag:
    """Declare a flag for `context.text(name)`."""
    return Flag(name, STRING, default, usage, short, hidden)


def switch(name: str, usage: str, default: bool = False, short: str = "") -> Flag:
    """Declare a flag for `context.on(name)`."""
    return Flag(name, BOOL, default, usage, short)


def number(name: str, usage: str, default: int = 0, kind: Kind = INT) -> Flag:
    """Declare a flag for `context.number(name)`. If the name ends with "-bytes", sizes such as 8Mi are accepted."""
    return Flag(name, SIZE if kind is INT and name.endswith("-bytes") else kind, default, usage)


def seconds(name: str, usage: str, default: int = 0) -> Flag:
    """Declare a flag for `context.seconds(name)`."""
    return Flag(name, DURATION, default * SECOND, usage)


def period(name: str, usage: str, default: int = 0) -> Flag:
    """Like `seconds`, for a flag that etcd does not have. It also accepts days, such as 7d."""
    return Flag(name, DURATION_WITH_DAYS, default * SECOND, usage)


def strings(name: str, usage: str, *default: str) -> Flag:
    """Declare a flag for `context.strings(name)`. Its values are separated by commas."""
    return Flag(name, LIST, list(default), usage)


def variable_of(name: str, prefix: str = "ETCD_") -> str:
    """Return the environment variable of a flag."""
    return prefix + name.upper().replace("-", "_")


class FlagSet:
    """The flags of one command, and the values that were given.

    - `values` holds the values from the command line and from the environment.
    - `changed` holds the names of the flags that were on the command line.
    - `args` holds the positional arguments. `after_dashes` holds those that follow "--", or None if there is no "--".
    - `aliases` maps other spellings, such as "-y", to the names of flags. A flag's own spelling takes priority.
    """

    dashes = "--"

    def __init__(self, flags: Iterable[Flag]) -> None:
        self.flags = {flag.name: flag for flag in flags}
        self.values: dict[str, object] = {}
        self.changed: set[str] = set()
        self.aliases: Mapping[str, str] = {}
        self.args: list[str] = []
        self.after_dashes: list[str] | None = None

    def value(self, name: str) -> object:
        return self.values.get(name, self.flags[name].default)

    def text(self, name: str) -> str:
        value = self.value(name)
        assert isinstance(value, str), name
        return value

    def on(self, name: str) -> bool:
        return self.value(name) is True

    def number(self, name: str) -> int:
        """Return an integer, or a duration in nanoseconds."""
        value = self.value(name)
        assert isinstance(value, int), name
        return value

    def seconds(self, name: str) -> float:
        return self.number(name) / 1e9

    def strings(self, name: str) -> list[str]:
        value = self.value(name)
        assert isinstance(value, list), name
        return value

    def uses(self, name: str) -> list[tuple[str, bool] | None]:
        """Return the uses of a flag whose value is optional, as `Kind` describes them."""
        value = self.value(name)
        assert isinstance(value, list), name
        return value

    def set(self, name: str, text: str) -> None:
        """Set a flag from text. Raises ValueError."""
        self.values[name] = self.flags[name].kind.parse(text)

    def parse(self, words: Sequence[str]) -> None:
        """Parse a command line. Raises UsageError."""
        rest = list(words)
        while rest:
            word = rest.pop(0)
            if len(word) < 2 or word[0] != "-":
                self.args.append(word)
            elif word == "--":
                self.after_dashes = rest
                self.args += rest
                return
            elif word[1] == "-":
                self._long(word, word[2:], rest)
            else:
                self._letters(word, rest)

    def _long(self, word: str, inner: str, rest: list[str]) -> None:
        name, equals, text = inner.partition("=")
        if not name or name[0] in "-=":
            raise UsageError(f"bad flag syntax: {word}")
        flag = self._flag(f"--{name}")
        if flag is None:
            raise self._unknown(name)
        if flag.kind.optional and not equals:
            use = (rest.pop(0), False) if self._starts_with_value(rest) else None
            self.values[flag.name] = [*self.uses(flag.name), use]
            self.changed.add(flag.name)
            return
        if not equals:
            if flag.kind.boolean:
                text = "true"
            elif rest:
                text = rest.pop(0)
            else:
                raise UsageError(f"flag needs an argument: {self.dashes}{name}")
        self._give(flag, text)

    def _flag(self, spelling: str) -> Flag | None:
        """Return the flag that "--name" or "-n" means."""
        if spelling[1] == "-":
            flag = self.flags.get(spelling[2:])
        else:
            flag = {each.short: each for each in self.flags.values()}.get(spelling[1:])
        return flag or self.flags.get(self.aliases.get(spelling, ""))

    def _starts_with_value(self, rest: list[str]) -> bool:
        """Return whether the next word is the value of a flag whose value is optional.

        Another flag is never a value. A word that only looks like one, such as -web/, is a value unless the command
        line has an argument, to which the flag then refers.
        """
        if not rest or rest[0] == "--":
            return False
        word = rest[0]
        if len(word) < 2 or word[0] != "-":
            return True
        short = self._flag(word[:2])
        if self.args or self._flag(word.partition("=")[0]) or (short and word[2:] in short.completions()):
            return False
        later = FlagSet([flag.replace(kind=STRING) if flag.kind.optional else flag for flag in self.flags.values()])
        later.aliases = self.aliases
        try:
            later.parse(rest[1:])
        except UsageError:
            pass  # reported when the parser gets there
        return not later.args

    def _letters(self, word: str, rest: list[str]) -> None:
        letters = word[1:]
        while letters:
            letter, letters = letters[0], letters[1:]
            flag = self._flag(f"-{letter}")
            if flag is None:
                raise UsageError(f"unknown shorthand flag: '{letter}' in {word}")
            if letters[:1] == "=" and len(letters) > 1:
                text, letters = letters[1:], ""
            elif flag.kind.boolean:
                text = "true"
            elif letters:
                text, letters = letters, ""
            elif rest:
                text = rest.pop(0)
            else:
                raise UsageError(f"flag needs an argument: '{letter}' in {word}")
            self._give(flag, text)

    def _unknown(self, name: str) -> Exception:
        return UsageError(f"unknown flag: --{name}")

    def _give(self, flag: Flag, text: str) -> None:
        before = self.values.get(flag.name)
        try:
            self.set(flag.name, text)
        except ValueError as error:
            name = f"-{flag.short}, --{flag.name}" if flag.short else f"--{flag.name}"
            raise UsageError(f"invalid argument {quote(text)} for {quote(name)} flag: {error}") from None
        value = self.values[flag.name]
        if isinstance(before, list) and isinstance(value, list):
            self.values[flag.name] = before + value
        self.changed.add(flag.name)


def take_environment(
    flags: FlagSet, names: Iterable[str], prefix: str, known: Iterable[str] = ()
) -> Iterator[tuple[str, str, str]]:
    """Read environment variables for the flags that were not given. Source: etcd's pkg/flags/flag.go.

    For each variable with the prefix, yields its status, its name, and a text that is safe to log: its value without
    secrets, or the error. The status is "used", "invalid", "twice" (its flag was given with another value) or "unknown"
    (also if it is empty).
    """
    variables = {variable_of(name, prefix): name for name in names}
    given, used = set(flags.values), set(known)
    for variable, name in variables.items():
        text, flag = os.environ.get(variable), flags.flags[name]
        if text is None or not (text or name in given) or (name not in given and flag.ignores_variable(text)):
            continue
        try:
            value = flag.kind.parse(text)
        except ValueError as error:
            if name not in given:
                used.add(variable)
                yield "invalid", variable, f"invalid value {quote(text)} for {variable}: {error}"
            continue
        if flags.values.setdefault(name, value) == value:
            used.add(variable)
            yield "used", variable, redact(name, text)
    for variable, text in os.environ.items():
        if variable.startswith(prefix) and variable not in used:
            # Any value may be a secret, whatever the name: ETCD_ROOT_PW, or a misspelled ETCDCTL_USER.
            shown = text if text in ("", "true", "false") else REDACTED
            yield "twice" if variables.get(variable) in given else "unknown", variable, shown


class GoFlagSet(FlagSet):
    """A FlagSet with the rules of Go's flag package. The last value of a flag wins, unless the flag has `repeat`."""

    dashes = "-"

    def __init__(self, flags: Iterable[Flag]) -> None:
        super().__init__(flags)
        self.flags |= {flag.short: flag for flag in self.flags.values() if flag.short}

    def parse(self, words: Sequence[str]) -> None:
        """Parse a command line. Raises UsageError or HelpRequestedError at the first word that is not accepted."""
        rest = list(words)
        while rest and len(rest[0]) > 1 and rest[0][0] == "-":
            word = rest.pop(0)
            if word == "--":
                break
            self._long(word, word[2 if word[1] == "-" else 1 :], rest)
        self.args = rest

    def _unknown(self, name: str) -> Exception:
        if name in ("h", "help"):
            return HelpRequestedError()
        return UsageError(f"flag provided but not defined: -{name}")

    def _give(self, flag: Flag, text: str) -> None:
        try:
            if flag.repeat and flag.name in self.values:
                self.values[flag.name] = flag.repeat(self.values[flag.name], text)
            else:
                self.set(flag.name, text)
        except ValueError as error:
            reason = "parse error" if flag.kind in (BOOL, DURATION) else error
            what = f"boolean value {quote(text)} for" if flag.kind.boolean else f"value {quote(text)} for flag"
            raise UsageError(f"invalid {what} -{flag.name}: {reason}") from None
