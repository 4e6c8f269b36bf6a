"""etcd's protobuf messages and service stubs in one namespace, as in python-etcd3."""

from quorate.compat.etcd3.stubs import AuthStub, ClusterStub, KVStub, LeaseStub, MaintenanceStub, WatchStub  # noqa: F401
from quorate.proto.kv_pb2 import *  # noqa: F403
from quorate.proto.rpc_pb2 import *  # noqa: F403
