"""Translates a bucket's URL and variables into obstore's settings, and obstore's errors into one line.

obstore reads the credentials from the environment itself. It ignores the variables for its HTTP client, such as
AWS_ALLOW_HTTP, once it is given timeouts, and it does not know AWS_CA_BUNDLE. No text made here holds a secret.
"""

import html
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

from quorate.errors import reason_of
from quorate.ops.backup.credentials import credentials_config, environment
from quorate.ops.backup.errors import ArchiveError


class _Option(NamedTuple):
    """An option in a URL's query: obstore's name for it, the variables that apply without it, and its values."""

    key: str
    variables: tuple[str, ...] = ()
    pattern: str = r"[\w.-]+"
    expected: str = "a name"


OPTIONS: Final = {
    "s3": {
        # Not the key "endpoint", which AWS_ENDPOINT_URL_S3 would override.
        "endpoint": _Option("aws_endpoint_url_s3", ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")),
        "region": _Option("region", ("AWS_REGION", "AWS_DEFAULT_REGION")),
        "virtual-hosted": _Option("virtual_hosted_style_request", (), "true|false", "true or false"),
        "sse": _Option("aws_server_side_encryption", (), "AES256|aws:kms(:dsse)?", "AES256, aws:kms or aws:kms:dsse"),
        "sse-kms-key-id": _Option("aws_sse_kms_key_id", (), r"[\w.:/-]+", "a key's ID, ARN or alias"),
    },
    "gs": {"endpoint": _Option("base_url", ("GOOGLE_BASE_URL",))},
    "az": {
        "endpoint": _Option("endpoint", ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT")),
        "account": _Option("account_name", ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT")),
    },
}
_FILE_OPTION: Final = "credentials-file"
_URL: Final = re.compile(r"(\w+)://([\w.-]+)(?:/([^?]*))?(?:\?(.*))?", re.ASCII)
_ENDPOINT: Final = re.compile(r"https?://([\w.-]+|\[[0-9a-fA-F:.]+\])(?::(\d{1,5}))?(/[\w./~%-]*)?", re.ASCII)
_AWS_CREDENTIALS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
_SECRET_VARIABLE: Final = re.compile(r"(AWS|AZURE|GOOGLE)_\w*(SECRET|KEY|KEY_BASE64|TOKEN)")
_SECRET_LENGTH_MIN: Final = 8  # hiding a shorter value would garble the text
_CAUSE_LENGTH_MAX: Final = 400
_REASONS: Final = {
    "TimedOut": "timed out",
    "IncompleteMessage": "the server closed the connection without a response",
    "IncompleteBody": "the response was cut off",
    "UnknownIssuer": "the server's TLS certificate is signed by an unknown CA",
    "NotValidForName": "the server's TLS certificate is for another host name",
    "Expired": "the server's TLS certificate has expired",
    "InvalidCertificate": "the server's TLS certificate is invalid",
    "InvalidContentType": "the TLS handshake failed",
}
# The server's response, found without obstore's own words, which a new release may change.
_RESPONSE: Final = rf"((?:{'|'.join(f'{each.value} {each.phrase}' for each in HTTPStatus if each >= 400)}|<Code>).*)"
_VAGUE: Final = re.compile(r"(error sending request|request or response body error|builder error)$")
_HINTS: Final = (
    ("/latest/api/token", "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; AWS_PROFILE and ~/.aws are not read"),
    ("UnknownIssuer", "to trust a private CA, set SSL_CERT_FILE to its certificate, or AWS_CA_BUNDLE for S3"),
    ("No CA certificates", "install the system's CA certificates, or set SSL_CERT_FILE"),
    ("InvalidContentType", "if the server does not use TLS, its endpoint must start with http://"),
    ("redirect without LOCATION", "add ?region=REGION to the URL, or set AWS_REGION"),
    ("Account must be specified", "add ?account=NAME to the URL, or set AZURE_STORAGE_ACCOUNT_NAME"),
    ("PathStyle|SecondLevelDomain|[Vv]irtual[ -]?[Hh]ost(ed|ing)?[ D]", "add virtual-hosted=true to the URL"),
    ("NoSuchBucket", "create the bucket first"),
    ("ContainerNotFound", "create the container first"),
    ("InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID"),
    ("SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"),
)


class RejectionReason(Enum):
    """Why a server refused a request. The values match the responses of S3, Google, Azure, R2, MinIO and Ceph."""

    LOCKED = (
        r"RetentionPolicyNotMet|UnderActiveHold|ObjectLocked|ImmutableDueTo|(blob|object) is immutable"
        r"|WORM protected|(protected|forbidden) by object lock|subject to bucket.{1,6}s retention|under active \S+ hold"
    )
    FULL = r"^507 |StorageFull|QuotaExceeded|InsufficientCapacity|storage cap exceeded"
    THROTTLED = r"^429 |SlowDown|ServerBusy"
    NO_CHECKSUM = r"^400 .*(checksum|Content-?MD5)"
    NO_CUSTOMER_KEY = r"BlobDoesNotUseCustomerSpecifiedEncryption"
    DENIED = r"<Code>AccessDenied<"
    PERMANENT = r"^(?!408|429)(4\d\d|501) "

    def matches(self, error: BaseException) -> bool:
        """Return whether an error of obstore has such a response. The request's URL is not searched."""
        text = str(error).partition("\n\nDebug source:")[0]
        response = re.search(r"(?:status code|failed for key .*?): (.*)", text, re.DOTALL)
        response = response or re.search(_RESPONSE, text, re.DOTALL)
        return bool(response and re.search(self.value, response[1], re.DOTALL | re.IGNORECASE))


@dataclass
class Bucket:
    """Where an archive is, with the arguments for obstore."""

    scheme: str
    name: str
    prefix: str
    credentials_file: str = ""
    config: dict[str, Any] = field(default_factory=dict, repr=False)
    client_options: dict[str, Any] = field(default_factory=dict, repr=False)


def parse_bucket(url: str, from_file: dict[str, str] | None = None) -> Bucket:
    """Parse a URL whose scheme is in OPTIONS. As in the providers' commands, the prefix is not percent-decoded.

    If the URL names a credentials file, `from_file` has its variables. Without them, only the URL is checked.
    Raises ArchiveError, whose text does not quote the URL, because a rejected URL may hold a secret.
    """
    scheme = url.partition(":")[0].lower()
    found = _URL.fullmatch(url)
    if found is None:
        raise ArchiveError(
            f"invalid archive URL: expected {scheme}://BUCKET/PREFIX; "
            "pass credentials in environment variables, and a server's address as ?endpoint=URL"
        )
    bucket = Bucket(scheme, found[2], (found[3] or "").strip("/"))
    if bucket.prefix and ({"", ".", ".."} & set(bucket.prefix.split("/")) or not bucket.prefix.isprintable()):
        raise ArchiveError("invalid archive URL: the prefix must not contain //, /./, /../ or control characters")
    given = _parse_query(scheme, found[4] or "")
    bucket.credentials_file = given.get(_FILE_OPTION, "")
    sources: list[Mapping[str, str]] = [] if bucket.credentials_file else [os.environ]
    if from_file is not None:
        sources = [from_file, os.environ]
        bucket.config |= credentials_config(scheme, bucket.credentials_file, from_file)
        _add_ca(bucket, "SSL_CERT_FILE", [from_file])
    for name, option in OPTIONS[scheme].items():
        source, value = (f"?{name}=", given[name]) if name in given else _look_up(sources, *option.variables)
        if name == "endpoint" and source:
            bucket.client_options["allow_http"] = _check_endpoint(source, value, sources)
        elif source and not re.fullmatch(option.pattern, value, re.ASCII):
            problem = f"expected {option.expected}" if value else "it is empty"
            raise ArchiveError(f"invalid {name} in {source}: {problem}")
        if source:
            bucket.config[option.key] = value
    if scheme == "s3":
        if not bucket.credentials_file:
            _add_aws_credentials(bucket)
        _add_ca(bucket, "AWS_CA_BUNDLE", sources)
        _complete_s3_options(bucket, given)
    return bucket


def _complete_s3_options(bucket: Bucket, given: dict[str, str]) -> None:
    config, options = bucket.config, OPTIONS["s3"]
    if "sse-kms-key-id" in given:
        config[options["sse"].key] = given.get("sse", "aws:kms")
        if given.get("sse") == "AES256":
            raise ArchiveError("the option sse-kms-key-id in the archive URL needs sse=aws:kms, not sse=AES256")
    if given.get("virtual-hosted") == "true" and (endpoint := config.get(options["endpoint"].key)):
        scheme, _, host = endpoint.rstrip("/").partition("://")
        # obstore expects the bucket's name in the endpoint. An IP address has no subdomains.
        if not host.startswith(f"{bucket.name}.") and not re.match(r"\[|[\d.]+(:|/|$)", host):
            host = f"{bucket.name}.{host}"
        config[options["endpoint"].key] = f"{scheme}://{host}"


def _parse_query(scheme: str, query: str) -> dict[str, str]:
    given: dict[str, str] = {}
    known = [*OPTIONS[scheme], _FILE_OPTION]
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name not in known:
            shown = f" {name!r}" if value and re.fullmatch(r"[A-Za-z_-]{1,30}", name) else ""
            raise ArchiveError(
                f"unknown option{shown} in the archive URL; known: {', '.join(known)}; "
                "pass credentials in environment variables or a file"
            )
        if name in given:
            raise ArchiveError(f"the option {name!r} is given twice in the archive URL")
        if name == _FILE_OPTION and not (value.startswith("/") and value.isprintable() and "?" not in value):
            raise ArchiveError(f"invalid {name} in the archive URL: expected an absolute path; join options with &")
        given[name] = value
    return given


def _look_up(sources: list[Mapping[str, str]], *names: str) -> tuple[str, str]:
    """Return the first variable that has a value, or else one that is empty, which obstore would use as it is."""
    found = [(name, variables[name].strip()) for variables in sources for name in names if name in variables]
    return min(found, key=lambda each: not each[1], default=("", ""))


def _check_endpoint(source: str, endpoint: str, sources: list[Mapping[str, str]]) -> bool:
    """Return whether an endpoint is reached without TLS. Raises ArchiveError."""
    found = _ENDPOINT.fullmatch(endpoint)
    if found is None or int(found[2] or 0) > 65535:
        problem = "expected http://HOST:PORT or https://HOST:PORT, without credentials" if endpoint else "it is empty"
        raise ArchiveError(f"invalid endpoint in {source}: {problem}")
    is_plaintext = endpoint.startswith("http://")
    is_forbidden = _look_up(sources, "AWS_ALLOW_HTTP")[1].lower() in ("false", "0", "no", "off")
    if is_plaintext and is_forbidden and source.startswith("AWS_"):
        raise ArchiveError(f"{source} starts with http://, which AWS_ALLOW_HTTP forbids")
    return is_plaintext


def _add_aws_credentials(bucket: Bucket) -> None:
    # A value from a file or a Kubernetes secret often ends with a newline, on which obstore panics.
    for name in _AWS_CREDENTIALS:
        if name in os.environ:
            value = bucket.config[name.lower()] = os.environ[name].strip()
            if not value.isprintable():
                raise ArchiveError(f"{name} contains a line break or another control character")
            if not value and name != "AWS_SESSION_TOKEN":
                raise ArchiveError(f"{name} is empty; set it, or unset it to use the machine's role")


def _add_ca(bucket: Bucket, name: str, sources: list[Mapping[str, str]]) -> None:
    if path := _look_up(sources, name)[1]:
        try:
            with open(path, "rb") as file:
                bucket.client_options["root_certificate"] = content = file.read()
        except OSError as error:
            raise ArchiveError(f"failed to read {name} {path[:200]!r}: {reason_of(error)}") from None
        if b"-----BEGIN CERTIFICATE-----" not in content:
            raise ArchiveError(f"{name} {path!r} has no certificate in PEM format")


def is_missing_object(error: BaseException) -> bool:
    """Return whether obstore did not find an object. It raises the same exception if the whole bucket is missing."""
    return isinstance(error, FileNotFoundError) and not re.search("<Code>(NoSuchBucket|ContainerNotFound)<", str(error))


def cause_of(error: BaseException, from_file: dict[str, str] | None = None) -> str:
    """Shorten an error of obstore, whose text has the server's response and a dump of Rust values."""
    whole = _without_secrets(str(error), from_file or {})
    text, _, details = whole.partition("\n\nDebug source:")
    if code := re.search(r"<Code>(\w+)</Code>", text):  # the other elements can repeat the request's credentials
        message = re.search(r"<Message>([^<\n]+)", text)
        text = f"{code[1]}: {html.unescape(message[1]).rstrip('. ')}" if message else code[1]
    else:
        text = re.sub(r"^Generic [\w ]+? error: |Server returned non-2xx status code: |HTTP error: ", "", text)
        text = re.sub(r"(https?://[^\s/]+|REDACTED)\S* in [\d.]+\w?s(, after .*? - | - )", r"\1: ", text, count=1)
        text = re.sub(r"^.*?Error performing [A-Z]+ (REDACTED: |(?=http))|:\s*<.*", "", text, flags=re.DOTALL)
        reasons = [words for sign, words in _REASONS.items() if sign in details]
        reasons += reversed(re.findall(r'(?:message: |error: |General\(\s*)"([^"]+)"', details))
        text = _VAGUE.sub(lambda vague: reasons[0] if reasons else vague[0], text)
    text = "".join(each if each.isprintable() else "?" for each in " ".join(text.split()))[:_CAUSE_LENGTH_MAX]
    hints = [hint for sign, hint in _HINTS if re.search(sign, whole)]
    return "; ".join([text.rstrip(":") or type(error).__name__, *hints[:1]])


def _without_secrets(text: str, from_file: dict[str, str]) -> str:
    for name, value in (*from_file.items(), *environment().items()):
        # The content of a Google key file is easily put where its path belongs.
        is_secret = _SECRET_VARIABLE.fullmatch(name) or "private_key" in value
        if is_secret and len(value := value.strip()) >= _SECRET_LENGTH_MIN:
            text = text.replace(value, f"[{name}]")
    return re.sub(r"\bsig=[^&\s\"]+", "sig=[hidden]", text)  # of an Azure SAS token, which is encoded again
