"""What a person's erasure counts."""

import pytest

from mnemolog.domain.aggregates.person import count_records

THINGS = ["acme/memory/1", "acme/message/2", "acme/space/3"]


@pytest.mark.parametrize(
    ("counts", "records"),
    [({}, 3), ({"spaces": 10}, 12), ({"sessions": 10}, 12), ({"events": 10}, 12), ({"agents": 1, "credentials": 5}, 2)],
)
def test_each_kind_of_record_is_counted_once(counts, records):
    assert count_records(THINGS, counts) == records
