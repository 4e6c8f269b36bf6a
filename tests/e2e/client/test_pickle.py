"""Errors and results survive pickle and copy, as a process pool needs."""

import copy
import inspect
import pickle

import grpc
import pytest

from quorate import client, errors
from quorate.compat import etcd3
from quorate.compat.etcd3 import exceptions

PUBLIC = [*[getattr(client, name) for name in client.__all__], *vars(exceptions).values()]
ERRORS = [each for each in PUBLIC if isinstance(each, type) and issubclass(each, Exception)]


def pickled(value):
    return pickle.loads(pickle.dumps(value))


@pytest.fixture(params=[pickled, copy.copy, copy.deepcopy])
def clone(request):
    return request.param


@pytest.mark.parametrize("kind", ERRORS)
def test_public_error_keeps_its_type_text_and_attributes(kind, clone):
    annotations = inspect.get_annotations(kind.__init__).items()
    error = kind(*[{int: 7, bool: True}.get(hint, "text") for name, hint in annotations if name != "return"])
    error.add_note("a note")
    found = clone(error)
    assert (type(found), str(found), vars(found)) == (kind, str(error), vars(error))


def test_server_errors_and_grpcio_errors_survive(clone):
    for error in (errors.RpcError(errors.OUT_OF_RANGE, "text"), errors.CorruptError("db", 4, "text")):
        error.add_note("a note")
        assert (str(clone(error)), vars(clone(error))) == (str(error), vars(error))
    found = clone(exceptions.new_rpc_error(3, "text", True))
    assert (isinstance(found, grpc.RpcError), found.details(), found.maybe_applied) == (True, "text", True)


def test_results_keep_their_data_and_only_copies_keep_their_client(member, clone):
    host, port = member.endpoint.split(":")
    with etcd3.client(host, int(port)) as old:
        lease = old.lease(60)
        response = old.put("pickled", "v", lease=lease)
        assert clone(response) == response
        assert clone(old.get("pickled"))[1].lease_id == clone(lease).id
        assert clone(old.status()).leader.name == member.name
        if clone is pickled:
            with pytest.raises(AttributeError, match="has no client"):
                clone(lease).revoke()
        else:
            assert clone(lease).granted_ttl == 60
        lease.revoke()
