"""The gateway's routes: the gRPC method for each path, and its request and response types.

Types and streaming modes come from Quorate's .proto files. The paths are the google.api.http options in etcd's
rpc.proto, v3lock.proto and v3election.proto. Every method is listed, but RangeStream has no path.
"""

from typing import Final

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from quorate.proto import rpc_pb2, v3election_pb2, v3lock_pb2

PATHS: Final = {
    "etcdserverpb.KV.Range": ["/v3/kv/range"],
    "etcdserverpb.KV.RangeStream": [],
    "etcdserverpb.KV.Put": ["/v3/kv/put"],
    "etcdserverpb.KV.DeleteRange": ["/v3/kv/deleterange"],
    "etcdserverpb.KV.Txn": ["/v3/kv/txn"],
    "etcdserverpb.KV.Compact": ["/v3/kv/compaction"],
    "etcdserverpb.Watch.Watch": ["/v3/watch"],
    "etcdserverpb.Lease.LeaseGrant": ["/v3/lease/grant"],
    "etcdserverpb.Lease.LeaseRevoke": ["/v3/lease/revoke", "/v3/kv/lease/revoke"],
    "etcdserverpb.Lease.LeaseKeepAlive": ["/v3/lease/keepalive"],
    "etcdserverpb.Lease.LeaseTimeToLive": ["/v3/lease/timetolive", "/v3/kv/lease/timetolive"],
    "etcdserverpb.Lease.LeaseLeases": ["/v3/lease/leases", "/v3/kv/lease/leases"],
    "etcdserverpb.Cluster.MemberAdd": ["/v3/cluster/member/add"],
    "etcdserverpb.Cluster.MemberRemove": ["/v3/cluster/member/remove"],
    "etcdserverpb.Cluster.MemberUpdate": ["/v3/cluster/member/update"],
    "etcdserverpb.Cluster.MemberList": ["/v3/cluster/member/list"],
    "etcdserverpb.Cluster.MemberPromote": ["/v3/cluster/member/promote"],
    "etcdserverpb.Maintenance.Alarm": ["/v3/maintenance/alarm"],
    "etcdserverpb.Maintenance.Status": ["/v3/maintenance/status"],
    "etcdserverpb.Maintenance.Defragment": ["/v3/maintenance/defragment"],
    "etcdserverpb.Maintenance.Hash": ["/v3/maintenance/hash"],
    "etcdserverpb.Maintenance.HashKV": ["/v3/maintenance/hashkv"],
    "etcdserverpb.Maintenance.Snapshot": ["/v3/maintenance/snapshot"],
    "etcdserverpb.Maintenance.MoveLeader": ["/v3/maintenance/transfer-leadership"],
    "etcdserverpb.Maintenance.Downgrade": ["/v3/maintenance/downgrade"],
    "etcdserverpb.Auth.AuthEnable": ["/v3/auth/enable"],
    "etcdserverpb.Auth.AuthDisable": ["/v3/auth/disable"],
    "etcdserverpb.Auth.AuthStatus": ["/v3/auth/status"],
    "etcdserverpb.Auth.Authenticate": ["/v3/auth/authenticate"],
    "etcdserverpb.Auth.UserAdd": ["/v3/auth/user/add"],
    "etcdserverpb.Auth.UserGet": ["/v3/auth/user/get"],
    "etcdserverpb.Auth.UserList": ["/v3/auth/user/list"],
    "etcdserverpb.Auth.UserDelete": ["/v3/auth/user/delete"],
    "etcdserverpb.Auth.UserChangePassword": ["/v3/auth/user/changepw"],
    "etcdserverpb.Auth.UserGrantRole": ["/v3/auth/user/grant"],
    "etcdserverpb.Auth.UserRevokeRole": ["/v3/auth/user/revoke"],
    "etcdserverpb.Auth.RoleAdd": ["/v3/auth/role/add"],
    "etcdserverpb.Auth.RoleGet": ["/v3/auth/role/get"],
    "etcdserverpb.Auth.RoleList": ["/v3/auth/role/list"],
    "etcdserverpb.Auth.RoleDelete": ["/v3/auth/role/delete"],
    "etcdserverpb.Auth.RoleGrantPermission": ["/v3/auth/role/grant"],
    "etcdserverpb.Auth.RoleRevokePermission": ["/v3/auth/role/revoke"],
    "v3lockpb.Lock.Lock": ["/v3/lock/lock"],
    "v3lockpb.Lock.Unlock": ["/v3/lock/unlock"],
    "v3electionpb.Election.Campaign": ["/v3/election/campaign"],
    "v3electionpb.Election.Proclaim": ["/v3/election/proclaim"],
    "v3electionpb.Election.Leader": ["/v3/election/leader"],
    "v3electionpb.Election.Observe": ["/v3/election/observe"],
    "v3electionpb.Election.Resign": ["/v3/election/resign"],
}


class Route:
    """The gRPC method that a path calls."""

    def __init__(self, method: MethodDescriptor) -> None:
        self.rpc_path = f"/{method.containing_service.full_name}/{method.name}".encode()
        self.request: type[Message] = GetMessageClass(method.input_type)
        self.response: type[Message] = GetMessageClass(method.output_type)
        self.reads_stream: bool = method.client_streaming
        self.writes_stream: bool = method.server_streaming


def _routes() -> dict[str, Route]:
    routes = {}
    for file in (rpc_pb2, v3lock_pb2, v3election_pb2):
        for service in file.DESCRIPTOR.services_by_name.values():
            for method in service.methods:
                for path in PATHS[method.full_name]:
                    routes[path] = Route(method)
    return routes


ROUTES: Final = _routes()
