"""`etcd gateway start`: the TCP proxy as a command. Source: etcd's server/etcdmain/gateway.go."""

import asyncio
import sys
from urllib.parse import urlsplit

from quorate.base.dns import LookupFailedError
from quorate.base.urls import split_host_port
from quorate.cli.framework.program import ERROR, Context, ExitError
from quorate.cli.shared.srv import discover
from quorate.proxy.tcp import Remote, TcpProxy, listen_tcp, lookup_host
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.process import announce, raise_descriptor_limit


def start(flags: Context) -> None:
    """Forward connections until the process is stopped by a signal. Raises ExitError."""
    raise_descriptor_limit()
    log = ZapLog()
    log.info("etcdmain/gateway.go", "Running: ", args=list(sys.argv))
    try:
        remotes = _remotes(flags, log)
        host, port = _listen_address(flags, remotes)
        if not remotes:
            raise _refused("no endpoints found\n")
        sock = listen_tcp(host, port)
    except (OSError, LookupFailedError) as error:
        print(error, file=sys.stderr)
        raise ExitError(ERROR) from None
    log.stop_blocking()
    proxy = TcpProxy(remotes, flags.seconds("retry-delay"), log)
    asyncio.run(proxy.run(sock, lambda: announce(log)))


def _refused(text: str) -> ExitError:
    """Print why the gateway cannot start. Like etcd, use stdout."""
    sys.stdout.write(text)
    return ExitError(ERROR)


def _remotes(flags: Context, log: ZapLog) -> list[Remote]:
    domain, name, ca_file = map(flags.text, ("discovery-srv", "discovery-srv-name", "trusted-ca-file"))
    found = discover(log, domain, ca_file, flags.on("insecure-discovery"), name)
    if found:
        services = [each.service for each in found]
        return [Remote(each.target, each.port, each.priority, each.weight) for each in services]
    remotes = []
    for endpoint in flags.strings("endpoints"):
        try:
            host, port = split_host_port(_without_scheme(endpoint))
        except ValueError:
            raise _refused(f'error parsing endpoint "{_without_scheme(endpoint)}"') from None
        digits = port[: len(port) - len(port.lstrip("0123456789"))]
        remotes.append(Remote(host, int(digits or 0) & 0xFFFF))
    return remotes


def _without_scheme(endpoint: str) -> str:
    try:
        return urlsplit(endpoint).netloc or endpoint
    except ValueError:
        return endpoint


def _listen_address(flags: Context, remotes: list[Remote]) -> tuple[str, str]:
    """Return the host and port to listen on. They must not be one of the endpoints, which would form a loop."""
    address = flags.text("listen-addr")
    try:
        host, port = split_host_port(address)
    except ValueError:
        raise _refused(f"failed to validate listen address: {address}\n") from None
    try:
        own = lookup_host(host)
    except OSError:
        raise _refused(f"failed to resolve listen host: {host}\n") from None
    for remote in remotes:
        try:
            theirs = lookup_host(remote.host)
        except OSError:
            raise _refused(f"failed to resolve endpoint host: {remote.host}\n") from None
        if str(remote.port) == port:
            for each in theirs:
                if each in own:
                    where = f"({remote.host}:{port}->{each}:{port})"
                    text = f"SRV or endpoint {where} should not resolve to the gateway listen addr ({address})\n"
                    raise _refused(text)
    return host, port
