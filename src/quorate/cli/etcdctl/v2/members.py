"""The v2 commands `cluster-health` and `member list`, `add`, `remove` and `update`."""

import http.client
import json
import signal
import sys
import time
from functools import partial

from quorate import errors
from quorate.base.gotext import quote
from quorate.cli.etcdctl.member import check_urls, initial_cluster
from quorate.cli.etcdctl.v2.cluster import Cluster, FailedError, UnavailableError, dial_text, host_port, open_socket
from quorate.cli.framework.flags import GoFlagSet
from quorate.cli.framework.program import BAD_CONNECTION, ERROR, ExitError
from quorate.client import methods
from quorate.proto import rpc_pb2 as pb

SERVER_ERROR, NOT_HEALTHY = 4, 5
PERIOD_S = 10.0
DOCUMENTATION = (
    "For more details, read the documentation at https://github.com/etcd-io/etcd/blob/main/Documentation/"
    "runtime-configuration.md#remove-a-member\n"
)
_say = partial(print, flush=True)


def cluster_health(flags: GoFlagSet) -> None:
    """Check the health of every member. With --forever, repeat every ten seconds."""
    try:
        cluster = Cluster(flags)
    except ExitError as error:
        raise ExitError(SERVER_ERROR, f"Error:  {error}") from None
    forever = flags.on("forever")
    if forever:
        signal.signal(signal.SIGINT, lambda *_: sys.exit())
    try:
        members = list(cluster.members().members)
    except FailedError as error:
        _say("cluster may be unhealthy: failed to list members")
        raise ExitError(SERVER_ERROR, f"Error:  {error}{error.detail}") from None
    while True:
        healthy = sum([_healthy(cluster, member) for member in members])
        state = "healthy" if healthy == len(members) else "degraded" if healthy else "unavailable"
        _say(f"cluster is {state}")
        if not forever:
            if state != "healthy":
                raise ExitError(NOT_HEALTHY)
            return
        _say("\nnext check after 10 second...\n")
        time.sleep(PERIOD_S)


def _healthy(cluster: Cluster, member: pb.Member) -> bool:
    name = f"{member.ID:x}"
    if not member.clientURLs:
        _say(f"member {name} is unreachable: no available published client urls")
        return False
    for url in member.clientURLs:
        try:
            good = _get_health(cluster, url)
        except OSError as error:
            problem = dial_text(url, error)
            _say(f'failed to check the health of member {name} on {url}: Get "{url}/health": {problem}')
            continue
        except (ValueError, http.client.HTTPException) as error:
            _say(f"failed to check the health of member {name} on {url}: {error}")
            continue
        state = "healthy" if good else "unhealthy"
        _say(f"member {name} is {state}: got {state} result from {url}")
        return good
    _say(f"member {name} is unreachable: [{' '.join(member.clientURLs)}] are all unreachable")
    return False


def _get_health(cluster: Cluster, url: str) -> bool:
    host, port = host_port(url)
    connection: http.client.HTTPConnection
    if url.startswith("https://"):
        context = cluster.tls.context()
        context.set_alpn_protocols(["http/1.1"])
        connection = http.client.HTTPSConnection(host, port, timeout=cluster.total_s, context=context)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=cluster.total_s)
    connection._create_connection = open_socket  # type: ignore[attr-defined]
    try:
        connection.request("GET", "/health")
        found = json.loads(connection.getresponse().read())
    finally:
        connection.close()
    return isinstance(found, dict) and found.get("health") in ("true", True)


def _open(flags: GoFlagSet) -> Cluster:
    """Return the cluster. Unless --no-sync is given, first check that an endpoint is reachable. Raises ExitError."""
    cluster = Cluster(flags)
    if not flags.on("no-sync"):
        try:
            cluster.members()
        except UnavailableError as error:
            if not error.reached:
                raise ExitError(BAD_CONNECTION, f"Error:  {error}{error.detail}") from None
        except FailedError:
            pass
    return cluster


def list_all(flags: GoFlagSet) -> None:
    if flags.args:
        raise ExitError(ERROR, "No arguments accepted")
    cluster = _open(flags)
    members = cluster.members().members
    try:
        leader = cluster.leader()
    except FailedError as error:
        raise ExitError(ERROR, f"Failed to get leader:  {error}") from None
    for member in members:
        peers, clients = ",".join(member.peerURLs), ",".join(member.clientURLs)
        if not member.name:
            _say(f"{member.ID:x}[unstarted]: peerURLs={peers}")
        else:
            state = str(leader == member.ID).lower()
            _say(f"{member.ID:x}: name={member.name} peerURLs={peers} clientURLs={clients} isLeader={state}")


def add(flags: GoFlagSet) -> None:
    """Add a member, and print the settings to start it with."""
    if len(flags.args) != 2:
        raise ExitError(ERROR, "Provide a name and a single member peerURL")
    cluster = _open(flags)
    name, url = flags.args
    check_urls([url])
    answer = cluster.call(methods.MEMBER_ADD, pb.MemberAddRequest(peerURLs=[url]))
    _say(f"Added member named {name} with ID {answer.member.ID:x} to cluster\n")
    _say(f"ETCD_NAME={quote(name)}\nETCD_INITIAL_CLUSTER={quote(initial_cluster(answer, name))}")
    _say('ETCD_INITIAL_CLUSTER_STATE="existing"')


def remove(flags: GoFlagSet) -> None:
    if len(flags.args) != 1:
        raise ExitError(ERROR, "Provide a single member ID")
    cluster = _open(flags)
    wanted = flags.args[0]
    try:
        members = cluster.members().members
    except FailedError as error:
        raise ExitError(ERROR, f"Error while verifying ID against known members: {error}") from None
    for member in members:
        if member.name == wanted:
            sys.stderr.write(
                f"Found a member named {member.name}; if this is correct, please use its ID, eg:\n"
                f"\tetcdctl member remove {member.ID:x}\n{DOCUMENTATION}\n"
            )
    if not any(f"{member.ID:x}" == wanted for member in members):
        raise ExitError(ERROR, f"Couldn't find a member in the cluster with an ID of {wanted}.")
    try:
        cluster.call(methods.MEMBER_REMOVE, pb.MemberRemoveRequest(ID=int(wanted, 16)))
    except FailedError as error:
        sys.stderr.write(f"Received an error trying to remove member {wanted}: {error}")
        raise ExitError(ERROR) from None
    _say(f"Removed member {wanted} from cluster")


def update(flags: GoFlagSet) -> None:
    if len(flags.args) != 2:
        text = "Provide an ID and a list of comma separated peerURL (0xabcd http://example.com,http://example1.com)"
        raise ExitError(ERROR, text)
    cluster = _open(flags)
    wanted, urls = flags.args[0], flags.args[1].split(",")
    missing = ExitError(ERROR, f"No such member: {wanted}")
    try:
        number = int(wanted, 16)
    except ValueError:
        raise missing from None
    check_urls(urls)
    try:
        cluster.call(methods.MEMBER_UPDATE, pb.MemberUpdateRequest(ID=number, peerURLs=urls))
    except FailedError as error:
        raise (missing if error.text == errors.MEMBER_NOT_FOUND.text else error) from None
    _say(f"Updated member with ID {wanted} in cluster")
