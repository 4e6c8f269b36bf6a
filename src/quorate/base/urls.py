"""Parses URLs with etcd's rules: http and https with a port and no path, and unix and unixs with a socket path.

Source: etcd's client/pkg/types/urls.go and server/embed/config.go. The texts of `UrlError` are etcd's, or those of Go's
net/url and net packages where etcd passes them on.
"""

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass

from quorate.base.gotext import SPACES, quote

_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_ESCAPED = re.compile(r"%[89A-Fa-f][0-9A-Fa-f]")  # a host may escape only non-ASCII bytes
# Any non-ASCII character is allowed. A range of them in the class would take milliseconds to compile.
_NOT_IN_HOST = re.compile(r"(?=[\x00-\x7f])[^A-Za-z0-9._~!$&'()*+,;=:\[\]<>\"-]")
_USER = re.compile(r"[A-Za-z0-9._:~!$&'()*+,;=%@-]*")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_IPV6_HOST = re.compile(r"\[([0-9A-Fa-f:.]+)(%25[^%\[\]]+)?\](:[0-9]*)?")


class UrlError(ValueError):
    """A URL that etcd would refuse."""


@dataclass(frozen=True)
class Url:
    """A checked URL: `text` as given, `scheme`, and `host` (the "host:port" part, or the socket's path for unix)."""

    text: str
    scheme: str
    host: str

    @property
    def is_unix(self) -> bool:
        """Tell whether this names a socket in the file system."""
        return self.scheme in ("unix", "unixs")

    @property
    def is_secure(self) -> bool:
        """Whether the scheme uses TLS."""
        return self.scheme in ("https", "unixs")

    def host_port(self) -> tuple[str, str]:
        """Return host and port; raises UrlError as Go's net.SplitHostPort does."""
        return split_host_port(self.host)


def split_host_port(address: str) -> tuple[str, str]:
    """Return the two parts of "host:port" or "[host]:port"; the error texts are those of Go's net package."""
    colon = address.rfind(":")
    if colon < 0:
        raise UrlError(f"address {address}: missing port in address")
    if address[:1] == "[":
        end = address.find("]")
        if end < 0:
            raise UrlError(f"address {address}: missing ']' in address")
        if end + 1 == len(address):
            raise UrlError(f"address {address}: missing port in address")
        if end + 1 != colon:
            text = "too many colons in address" if address[end + 1] == ":" else "missing port in address"
            raise UrlError(f"address {address}: {text}")
        return address[1:end], address[colon + 1 :]
    host = address[:colon]
    if ":" in host:
        raise UrlError(f"address {address}: too many colons in address")
    return host, address[colon + 1 :]


def _host_error(host: str) -> str:
    """Return Go's error text for the "user@host:port" part of a URL, or "" if it is valid."""
    user, _, host = host.rpartition("@")
    if not _USER.fullmatch(user):
        return "net/url: invalid userinfo"
    if host[:1] == "[" and "]" not in host:
        return "missing ']' in host"
    port = host.rpartition(":")[2] if ":" in host.rpartition("]")[2] else ""
    if port and not (port.isascii() and port.isdigit()):
        return f"invalid port {quote(':' + port)} after host"
    address, _, zone = host.partition("%25") if host[:1] == "[" else (host, "", "")
    rest = _ESCAPED.sub("", address) + zone
    wrong = _NOT_IN_HOST.search(rest)
    if wrong is None:
        return ""
    if wrong[0] == "%":
        return f"invalid URL escape {quote(rest[wrong.start() : wrong.start() + 3])}"
    return f"invalid character {quote(wrong[0])} in host name"


def parse_url(text: str) -> Url:
    """Return the URL; raises UrlError with etcd's text."""
    text = text.strip()
    if _CONTROL.search(text):
        raise UrlError(f"parse {quote(text)}: net/url: invalid control character in URL")
    scheme = ""
    rest = text.partition("#")[0]
    match = _SCHEME.match(text)
    if match:
        scheme = match.group()[:-1].lower()
        rest = rest[match.end() :]
    elif text.startswith(":"):
        raise UrlError(f"parse {quote(text)}: missing protocol scheme")
    elif ":" in text.partition("/")[0]:
        raise UrlError(f"parse {quote(text)}: first path segment in URL cannot contain colon")
    if scheme not in ("http", "https", "unix", "unixs"):
        raise UrlError(f"URL scheme must be http, https, unix, or unixs: {text}")
    rest = rest.partition("?")[0]
    host = path = ""
    if rest.startswith("//"):
        host, slash, path = rest[2:].partition("/")
        path = slash + path
        error = _host_error(host)
        if error:
            raise UrlError(f"parse {quote(text)}: {error}")
        host = host.rpartition("@")[2]
    else:
        path = rest
    if scheme in ("unix", "unixs"):
        return Url(text, scheme, host + path)
    try:
        split_host_port(host)
    except UrlError:
        raise UrlError(f'URL address does not have the form "host:port": {text}') from None
    if path:
        raise UrlError(f"URL must not contain a path: {text}")
    return Url(f"{scheme}://{host}", scheme, host)


def check_replicated(text: str) -> None:
    """Raise UrlError unless every etcd version can parse this peer URL. A member that cannot crashes on its Raft entry.

    This is stricter than `parse_url`, which must still accept the URLs that older versions have stored.
    """
    host = parse_url(text).host.partition("/")[0]
    if text.strip() != text.strip(SPACES):
        raise UrlError(f"parse {quote(text)}: net/url: invalid control character in URL")
    if _BAD_ESCAPE.search(text):
        raise UrlError(f"parse {quote(text)}: invalid URL escape")
    if "[" in host or "]" in host:
        match = _IPV6_HOST.fullmatch(host)
        try:
            ipaddress.IPv6Address(match[1] if match else "")
        except ValueError:
            raise UrlError(f"parse {quote(text)}: invalid IP-literal") from None


def parse_urls(texts: Sequence[str]) -> list[Url]:
    """Return the URLs sorted by their text."""
    return sorted((parse_url(text) for text in texts), key=lambda url: url.text)


def unique_urls(texts: Sequence[str]) -> list[Url]:
    """Return the distinct URLs sorted by their text."""
    return list(dict.fromkeys(parse_urls(texts)))


def check_bind(urls: Sequence[Url]) -> None:
    """Raise UrlError if a listen URL has a host name other than localhost instead of an IP address."""
    for url in urls:
        if url.is_unix:
            continue
        host, _ = url.host_port()
        if host == "localhost":
            continue
        try:
            ipaddress.ip_address(host.partition("%")[0])
        except ValueError:
            raise UrlError(f"expected IP in URL for binding ({url.text})") from None


def check_advertised(urls: Sequence[Url]) -> None:
    """Raise UrlError if an advertised URL has no host. Unix sockets need none."""
    for url in urls:
        if url.is_unix:
            continue
        host, _ = url.host_port()
        if not host:
            raise UrlError(f"unexpected empty host ({url.text})")
