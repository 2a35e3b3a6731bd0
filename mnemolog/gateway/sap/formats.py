"""The JSON that the SAP SDK reads. The OpenAPI document is made from these types."""

from typing import Any, Literal, NotRequired

from typing_extensions import TypedDict  # pydantic requires this one before Python 3.12

from mnemolog.service.models import Timestamp

Role = Literal["USER", "ASSISTANT", "SYSTEM", "TOOL"]


class Memory(TypedDict):
    """A memory."""

    id: str
    agentID: str
    invokerID: str
    content: str
    metadata: dict[str, Any]
    createTimestamp: Timestamp
    updateTimestamp: Timestamp


class SearchResult(Memory):
    """A memory that was found."""

    similarity: float


class Message(TypedDict):
    """A message of a conversation."""

    id: str
    agentID: str
    invokerID: str
    messageGroup: str
    role: Role
    content: str
    metadata: dict[str, Any]
    createTimestamp: Timestamp


Memories = TypedDict("Memories", {"@odata.count": NotRequired[int], "value": list[Memory]})
SearchResults = TypedDict("SearchResults", {"@odata.count": NotRequired[int], "value": list[SearchResult]})
Messages = TypedDict("Messages", {"@odata.count": NotRequired[int], "value": list[Message]})


class Error(TypedDict):
    """An error, with the status as its `code`, and a `message`."""

    error: dict[str, Any]
