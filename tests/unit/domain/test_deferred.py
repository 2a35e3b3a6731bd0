"""Models are built on first use, and then behave like models that were built at once."""

import pytest
from pydantic_core import to_json

from mnemolog.domain.values.deferred import DeferredModel

pytestmark = pytest.mark.unit


def test_an_instance_that_only_its_parent_has_validated_can_be_serialized_anywhere():
    class Leaf(DeferredModel):
        number: int

    class Tree(DeferredModel):
        leaves: tuple[Leaf | None, ...] = ()
        branches: tuple["Tree", ...] = ()

    assert not Leaf.__pydantic_complete__
    tree = Tree.model_validate({"branches": [{"leaves": [{"number": 7}]}]})
    assert to_json(tree.branches[0].leaves) == b'[{"number":7}]'
