"""The comparisons' normalizer gives the same text whatever IDs a server has."""

from contextlib import closing

import pytest

from tests.compat.etcdctl.output import Normalizer
from tests.support.oracle import Member


@pytest.mark.parametrize("digits", [15, 16, 17, 19])
def test_ids_are_numbered_in_order_of_appearance(digits):
    header = f'"cluster_id":717759237763742380,"member_id":{"8" * digits}'
    with closing(Member("quorate")) as member:
        assert Normalizer(member).normalize(header) == '"cluster_id":ID0,"member_id":ID1'
