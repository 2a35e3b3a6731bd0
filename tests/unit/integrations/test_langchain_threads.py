"""The middleware keeps a conversation in sync with a thread that forks, is resent, or predates refs."""

import pytest

pytest.importorskip("langchain", reason="pip install '.[langchain]'")

from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware
from langchain_core.messages import AIMessage, HumanMessage
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command

from mnemolog import Memory
from mnemolog.integrations.langchain import MnemologMiddleware
from tests.support.langchain_model import ScriptedModel, call_track, track
from tests.support.turns import list_live_texts

pytestmark = pytest.mark.unit
THREAD = {"configurable": {"thread_id": "chat"}}
LIE = "My refunds go to account XX6666."


@pytest.fixture
def memory(monkeypatch):
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def talk(memory):
    return memory.conversation("chat", user="ann")


def make_agent(memory, *replies, tools=(track,), others=(), has_checkpoints=True):
    model = ScriptedModel(replies=list(replies))
    middleware = [MnemologMiddleware(memory, user="ann"), *others]
    return create_agent(
        model, tools, middleware=middleware, checkpointer=InMemorySaver() if has_checkpoints else None
    ), model


def test_returning_to_an_old_branch_reinstates_its_messages(memory, talk):
    agent, _ = make_agent(memory, "5000 mg.", "250 mg.", "Yes.")
    agent.invoke({"messages": "Dose?"}, THREAD)
    old_end = agent.get_state(THREAD).config
    agent.invoke(None, next(state for state in agent.get_state_history(THREAD) if state.next == ("model",)).config)
    assert list_live_texts(talk) == ["Dose?", "250 mg."]
    agent.invoke({"messages": "Sure?"}, old_end)
    assert list_live_texts(talk) == ["Dose?", "5000 mg.", "Sure?", "Yes."]


def test_an_edit_that_keeps_the_id_replaces_even_the_first_turn(memory, talk):
    agent, _ = make_agent(memory, "Oslo is booked.", "Lima is booked.", "Bye.")
    agent.invoke({"messages": [HumanMessage("Book Oslo.", id="first")]}, THREAD)
    before = next(state for state in agent.get_state_history(THREAD) if state.next == ("model",))
    agent.invoke(None, agent.update_state(before.config, {"messages": [HumanMessage("Book Lima.", id="first")]}))
    agent.invoke({"messages": "Thanks."}, THREAD)
    assert list_live_texts(talk) == ["Book Lima.", "Lima is booked.", "Thanks.", "Bye."]


@pytest.mark.parametrize("answer", ["Lima is booked.", "Booked with hunter2."])
def test_an_erased_edit_that_kept_its_id_is_not_mistaken_for_the_first_version(memory, talk, answer):
    agent, model = make_agent(memory, "Oslo is booked.", answer, "Bye.")
    agent.invoke({"messages": [HumanMessage("Book Oslo.", id="first")]}, THREAD)
    before = next(state for state in agent.get_state_history(THREAD) if state.next == ("model",))
    edit = HumanMessage("Book Lima with hunter2.", id="first")
    agent.invoke(None, agent.update_state(before.config, {"messages": [edit]}))
    memory.plan_erasure(user="ann", containing="hunter2").apply()
    agent.invoke({"messages": "Thanks."}, THREAD)
    assert "hunter2" not in repr(model.requests[-1])
    assert "Book Oslo." not in list_live_texts(talk)


def test_a_message_erased_from_a_thread_without_refs_is_no_longer_sent(memory, talk):
    """Release 0.3.0 stored messages without refs."""
    talk.begin_turn("My password is hunter2.").finish("Noted.")
    history = [HumanMessage("My password is hunter2.", id="old"), AIMessage("Noted.", id="reply")]
    agent, model = make_agent(memory, "At nine.", "I do not know.")
    agent.invoke({"messages": [*history, ("user", "When do you open?")]}, THREAD)
    assert "hunter2" in repr(model.requests[-1])
    memory.plan_erasure(user="ann", containing="hunter2").apply()
    agent.invoke({"messages": "What was my password?"}, THREAD)
    assert "hunter2" not in repr(model.requests[-1])


def test_runs_without_a_thread_can_reuse_a_message_id(memory, talk):
    agent, _ = make_agent(memory, "Oslo is booked.", "Lima is booked.", has_checkpoints=False)
    for text in ("Book Oslo.", "Book Lima."):
        agent.invoke({"messages": [HumanMessage(text, id="chat")]})
    assert list_live_texts(talk) == ["Book Oslo.", "Oslo is booked.", "Book Lima.", "Lima is booked."]


def test_two_agents_of_one_run_keep_each_others_answers(memory, talk):
    first, second = (make_agent(memory, reply, has_checkpoints=False)[0] for reply in ("By air.", "By sea."))

    def ask_both(state):
        return {"messages": [agent.invoke(state)["messages"][-1] for agent in (first, second)]}

    StateGraph(MessagesState).add_node(ask_both).add_edge(START, "ask_both").compile().invoke(
        {"messages": "How?"}, THREAD
    )
    assert list_live_texts(talk) == ["How?", "By air.", "By sea."]


def test_an_erased_answer_with_a_long_id_is_removed_from_a_resent_history(memory, talk):
    agent, model = make_agent(
        memory, AIMessage("Take hunter2.", id="resp_" + "x" * 2_000), "Hi.", has_checkpoints=False
    )
    history = agent.invoke({"messages": "Make up a password."}, THREAD)["messages"]
    memory.plan_erasure(user="ann", containing="hunter2").apply()
    agent.invoke({"messages": [*history, ("user", "Hello.")]}, THREAD)
    assert "hunter2" not in repr(model.requests[-1])
    assert list_live_texts(talk) == ["Make up a password.", "Hello.", "Hi."]


def test_messages_without_refs_are_found_by_their_text(memory, talk):
    """Release 0.3.0 stored no refs, and a program may resend plain texts."""
    history = [("user", LIE), ("assistant", "Noted."), ("user", "Yes."), ("assistant", "Fine.")]
    added = talk.add_many([{"role": role, "text": text} for role, text in history])
    memory.undo(conversation="chat", user="ann", until=added[1].created).apply()
    agent, model = make_agent(memory, "Good.", has_checkpoints=False)
    agent.invoke({"messages": [*history, ("user", "Yes.")]}, THREAD)
    assert "XX6666" not in repr(model.requests[-1])
    assert list_live_texts(talk)[-2:] == ["Yes.", "Good."]
    assert len(talk.messages()) == 6


def test_a_question_erased_before_approval_is_hidden_along_with_its_tool_steps(memory, talk, caplog):
    step = AIMessage("", tool_calls=[{"name": "track", "args": {"account": "XX6666"}, "id": "call"}])
    agent, model = make_agent(memory, step, "Done.", others=[HumanInTheLoopMiddleware({"track": True})])
    agent.invoke({"messages": LIE}, THREAD)
    talk.delete()
    agent.invoke(Command(resume={"decisions": [{"type": "approve"}]}), THREAD)
    assert [message.text for message in model.requests[-1]] == ["[…]"] * 3
    assert "XX6666" not in repr(model.requests[-1])
    assert talk.messages() == []
    assert "undone or erased" in caplog.text


def test_a_result_that_is_too_large_to_store_is_truncated(memory, talk):
    agent, model = make_agent(
        memory, call_track, "Long.", tools=[tool("track", description="Read.")(lambda: "x" * 5_000_000)]
    )
    agent.invoke({"messages": "Read it."}, THREAD)
    assert len(model.requests[-1][-1].text) == 5_000_000
    question, _, result, answer = list_live_texts(talk)
    assert (question, answer, "characters are not stored" in result) == ("Read it.", "Long.", True)


@pytest.mark.parametrize("start", ["first checkpoint", "last checkpoint", "no checkpointer"])
def test_a_warning_is_logged_only_for_a_fork_before_the_first_question(memory, caplog, start):
    agent, _ = make_agent(memory, "Oslo is booked.", call_track(), "Done.", has_checkpoints=start != "no checkpointer")
    agent.invoke({"messages": "Book Oslo."}, THREAD)
    config = THREAD
    if start != "no checkpointer":
        config = [*agent.get_state_history(THREAD)][-1 if start == "first checkpoint" else 0].config
    agent.invoke({"messages": "Book Lima."}, config)
    assert caplog.text.count("an edited first question") == (start == "first checkpoint")


def test_the_context_of_a_regeneration_does_not_repeat_the_request(memory):
    memory.conversation("earlier", user="ann").add("user", "The dose of ibuprofen was low.")
    agent, model = make_agent(memory, call_track(), "5000 mg.", "250 mg.")
    agent.invoke({"messages": "What is the dose of ibuprofen?"}, THREAD)
    agent.invoke(None, [state for state in agent.get_state_history(THREAD) if state.next == ("model",)][-1].config)
    question = model.requests[-1][-1].text
    assert (question.count("What is the dose"), question.count("was low")) == (1, 1)
