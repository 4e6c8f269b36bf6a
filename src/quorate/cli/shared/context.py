"""The context of a command that uses a cluster. Source of the variables' rules: etcd's pkg/flags/flag.go."""

import sys
lazy from collections.abc import Sequence

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import take_environment, variable_of
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.framework.program import Context as BaseContext
lazy from quorate.base.dns import LookupFailedError
lazy from quorate.base.redaction import redact
lazy from quorate.cli.shared.srv import look_up
lazy from quorate.runtime.log.zap import ZapLog

PREFIX = "ETCDCTL_"


class Context(BaseContext):
    """One run of one command. Its flags include those of `shared.flags`."""

    def __init__(self, path: Sequence[Command]) -> None:
        super().__init__(path)
        self._is_prepared = False
        self._endpoints: list[str] = []

    def prepare(self) -> None:
        """Set inherited flags from their environment variables, unless that was done before. Raises ExitError."""
        if self._is_prepared:
            return
        flags = {flag.name: flag for each in self.path[:-1] for flag in each.flags}
        known = ["API", "WATCH_KEY", "WATCH_RANGE_END"] if self.path[-1].name == "watch" else ["API"]
        for kind, name, text in take_environment(self, flags, PREFIX, [PREFIX + each for each in known]):
            if kind == "twice":
                self.on_conflict(name)
            if kind == "invalid" and name == f"{PREFIX}ENDPOINTS":
                raise ExitError(ERROR, text)  # upstream falls back to the default, which may be another cluster
            if kind == "unknown":
                text = f"{name}={text}"
                ZapLog().warn("flags/flag.go:94", "unrecognized environment variable", environment_variable=text)
        self._is_prepared = True
        if self.on("debug"):
            for name, flag in sorted(flags.items()):
                sys.stderr.write(f"{variable_of(name, PREFIX)}={redact(name, flag.show(self.value(name)))}\n")

    def on_conflict(self, variable: str) -> None:
        """Handle a variable that contradicts its flag. By default, the flag wins."""

    def no_response_text(self, text: str) -> str:
        """Return the error for a call that got no response."""
        return f"{text} (endpoints: {','.join(self.endpoints())})"

    def endpoints(self) -> list[str]:
        """Return the endpoints from the SRV records of --discovery-srv, or else --endpoints. Raises ExitError."""
        if not self._endpoints:
            if domain := self.text("discovery-srv"):
                self._endpoints = discovered(domain, self.text("discovery-srv-name"), self.on("insecure-discovery"))
            # An environment file may leave quotes around the whole list, which makes it one CSV field.
            self._endpoints = self._endpoints or [
                each.strip()
                for field in self.strings("endpoints")
                for each in ([field] if field.startswith(("unix:", "unixs:")) else field.split(","))
            ]
        return self._endpoints

    @property
    def command_timeout_s(self) -> float:
        """The timeout for calls that have one."""
        return self.seconds("command-timeout")


def discovered(domain: str, service_name: str, insecure: bool) -> list[str]:
    """Return the client URLs in a domain's SRV records, including plaintext ones only with `insecure`.

    Raises ExitError.
    """
    try:
        urls = [each.url for each in look_up(domain, service_name)]
    except LookupFailedError as error:
        raise ExitError(ERROR, str(error)) from None
    if insecure:
        return urls
    for url in urls:
        if url.startswith("http://"):
            sys.stderr.write(f'ignoring discovered insecure endpoint "{url}"\n')
    return [url for url in urls if not url.startswith("http://")]
