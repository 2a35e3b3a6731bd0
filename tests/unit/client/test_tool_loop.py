"""With the real clients of OpenAI and Anthropic, `turn.messages` is a valid request at each step of a tool loop."""

from contextlib import ExitStack
from functools import partial

import pytest

from mnemolog import Memory
from tests.support.strict_model import ANSWER, REASONING, WORDS, serve_strict_model

pytestmark = pytest.mark.unit
openai, anthropic = pytest.importorskip("openai"), pytest.importorskip("anthropic")
RESULTS = {"track_order": {"status": "lost in transit"}, "refund_order": "Refund RF-107 is paid."}


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture(scope="module")
def model():
    with serve_strict_model() as served:
        yield served


@pytest.fixture(scope="module")
def ask(model):
    with ExitStack() as stack:
        gpt = stack.enter_context(openai.OpenAI(base_url=model.url, api_key="made-up"))
        claude = stack.enter_context(anthropic.Anthropic(base_url=model.url, api_key="made-up"))

        def ask_model(api, mode, turn, *, is_read=True):
            endpoint, request = {
                "chat": (gpt.chat.completions, {"messages": turn.messages}),
                "responses": (gpt.responses, {"instructions": turn.system, "input": turn.dialogue}),
                "anthropic": (claude.messages, {"system": turn.system, "messages": turn.dialogue, "max_tokens": 9}),
            }[api]
            if mode == "whole":
                return endpoint.create(model="any", **request)
            open_stream = partial(endpoint.create, stream=True) if mode == "stream" else endpoint.stream
            if not is_read:
                return open_stream(model="any", **request)
            with open_stream(model="any", **request) as stream:
                return list(stream)

        yield ask_model


@pytest.mark.parametrize("mode", ["whole", "stream", "helper"])
@pytest.mark.parametrize("api", ["chat", "responses", "anthropic"])
def test_each_reply_is_resent_unchanged_even_after_a_retry(memory, model, ask, tenant, api, mode):
    talk = memory.conversation("shop", user=tenant)

    def begin():
        return talk.begin_turn("Refund order 7.", instructions="Be brief.", idempotency_key=tenant)

    turn = begin()
    turn.finish(ask(api, mode, turn))
    turn = begin()
    while turn.calls:
        turn.add_result(turn.calls[0], RESULTS[turn.calls[0].name])
        answer = turn.finish(ask(api, mode, turn))

    assert answer.text == ANSWER
    assert len(turn.dialogue) == (5 if api == "responses" else 3), "the second call has the API's own form"
    turn = talk.begin_turn("Thank you.", instructions="Be brief.")
    assert turn.finish(ask(api, mode, turn)).text == ANSWER
    assert model.rejections == []


def test_a_program_that_extends_the_messages_itself_sends_valid_requests(memory, ask, tenant):
    talk = memory.conversation("shop", user=tenant)
    turn = talk.begin_turn("Refund order 7.")
    while calls := turn.finish(reply := ask("chat", "whole", turn)).calls:
        result = str(RESULTS[calls[0].name])
        talk.add_results(turn, {calls[0].id: result})
        turn.messages.append(reply.choices[0].message.model_dump(exclude={"annotations"}, exclude_none=True))
        turn.messages.append({"role": "tool", "tool_call_id": calls[0].id, "content": result})
    assert len(turn.messages) == 5


def test_the_scripted_model_rejects_a_reply_that_has_lost_its_reasoning(memory, model, ask, tenant):
    turn = memory.conversation("shop", user=tenant).begin_turn("Refund order 7.")
    turn.finish(ask("chat", "stream", turn))
    turn.add_result(turn.calls[0], "Oslo")
    assert turn.messages[1].pop("reasoning_content") == REASONING

    with pytest.raises(openai.BadRequestError):
        ask("chat", "stream", turn)
    model.rejections.clear()


@pytest.mark.parametrize("mode", ["whole", "stream", "helper"])
@pytest.mark.parametrize("api", ["chat", "responses", "anthropic"])
def test_a_turn_handles_every_response_type_of_the_sdk_clients(memory, ask, tenant, api, mode):
    turn = memory.conversation("shop", user=tenant).begin_turn("Refund order 7.")
    tools = {name: partial(lambda result, **_order: result, result) for name, result in RESULTS.items()}
    shown = "".join(turn.stream(partial(ask, api, mode, is_read=False), tools))
    assert shown == f"{WORDS}\n\n{WORDS}\n\n{ANSWER}"
    assert turn.answer.text == ANSWER
