"""Run a tool loop and a following turn with each real client: run_tool_loops.py MEMORY TOKEN APIS.

It runs in the environment of `requirements.txt`, and writes the names of its conversations into loops.json. Each client
is given the scripted server's address and a made-up key.
"""

import json
import sys
from functools import partial
from pathlib import Path

import anthropic
import litellm
import ollama
import openai
from google import genai
from mistralai.client import Mistral
from scripted_calls import RESULT

from mnemolog import Memory

MEMORY_URL, TOKEN, APIS_URL = sys.argv[1:]
KEY = "made-up"
litellm.disable_hf_tokenizer_download = True
FUNCTION = {"name": "track", "parameters": {"type": "object", "properties": {"order": {"type": "integer"}}}}
CHAT_TOOLS = [{"type": "function", "function": FUNCTION}]


def send(api, mode, **request):
    """Call an OpenAI or Anthropic client, and return a complete reply, a stream, or its stream helper's events."""
    if mode == "helper":
        with api.stream(model="any", **request) as stream:
            return list(stream)
    reply = api.create(model="any", stream=mode == "stream", **request)
    return list(reply) if mode == "stream" else reply


def list_chat_messages(turn, steps):
    calls = [
        {"id": call.id, "type": "function", "function": {"name": call.name, "arguments": call.arguments}}
        for call, _ in steps
    ]
    results = [{"role": "tool", "tool_call_id": call.id, "content": result} for call, result in steps]
    return [*turn.messages, {"role": "assistant", "tool_calls": calls}, *results] if steps else turn.messages


def ask_openai(mode, turn, steps):
    chat = openai.OpenAI(base_url=APIS_URL, api_key=KEY).chat.completions
    tools = [{"type": "function", "function": {**FUNCTION, "strict": True}}]
    return send(chat, mode, messages=list_chat_messages(turn, steps), tools=tools)


def ask_responses(mode, turn, steps):
    items = list(turn.dialogue)
    for call, result in steps:
        items.append({"type": "function_call", "call_id": call.id, "name": call.name, "arguments": call.arguments})
        items.append({"type": "function_call_output", "call_id": call.id, "output": result})
    responses = openai.OpenAI(base_url=APIS_URL, api_key=KEY).responses
    return send(responses, mode, instructions=turn.system, input=items, tools=[{"type": "function", **FUNCTION}])


def ask_anthropic(mode, turn, steps):
    uses = [{"type": "tool_use", "id": c.id, "name": c.name, "input": json.loads(c.arguments)} for c, _ in steps]
    results = [{"type": "tool_result", "tool_use_id": call.id, "content": result} for call, result in steps]
    added = [{"role": "assistant", "content": uses}, {"role": "user", "content": results}] if steps else []
    messages = anthropic.Anthropic(base_url=APIS_URL, api_key=KEY).messages
    tools = [{"name": "track", "input_schema": FUNCTION["parameters"]}]
    return send(messages, mode, max_tokens=9, system=turn.system, messages=[*turn.dialogue, *added], tools=tools)


def ask_google(mode, turn, steps):
    roles = {"user": "user", "assistant": "model"}
    contents = [{"role": roles[message["role"]], "parts": [{"text": message["content"]}]} for message in turn.dialogue]
    for call, result in steps:
        contents.append({"role": "model", "parts": [{"function_call": {"name": call.name}}]})
        response = {"name": call.name, "response": {"output": result}}
        contents.append({"role": "user", "parts": [{"function_response": response}]})
    config = {"system_instruction": turn.system, "tools": [{"function_declarations": [{"name": "track"}]}]}
    with genai.Client(api_key=KEY, http_options={"base_url": APIS_URL}) as client:
        if mode == "stream":
            return list(client.models.generate_content_stream(model="any", contents=contents, config=config))
        return client.models.generate_content(model="any", contents=contents, config=config)


def ask_mistral(mode, turn, steps):
    request = {"model": "any", "messages": list_chat_messages(turn, steps), "tools": CHAT_TOOLS}
    with Mistral(api_key=KEY, server_url=f"{APIS_URL}/mistral") as client:
        return list(client.chat.stream(**request)) if mode == "stream" else client.chat.complete(**request)


def ask_ollama(mode, turn, steps):
    results = [{"role": "tool", "tool_name": call.name, "content": result} for call, result in steps]
    client = ollama.Client(host=APIS_URL)
    reply = client.chat("any", [*turn.messages, *results], tools=CHAT_TOOLS, stream=mode == "stream")
    return list(reply) if mode == "stream" else reply


def ask_litellm(provider, mode, turn, steps):
    request = {"messages": list_chat_messages(turn, steps), "tools": CHAT_TOOLS, "stream": mode == "stream"}
    reply = litellm.completion(f"{provider}/any", api_base=APIS_URL, api_key=KEY, **request)
    return list(reply) if mode == "stream" else reply


def hold_turn(talk, question, ask):
    turn = talk.begin_turn(question, instructions="Be brief.", window=8000, idempotency_key=f"{talk.name} {question}")
    steps = []
    while calls := turn.finish(ask(turn, steps)).calls:
        assert not steps, "the model was not sent the results"
        for call in calls:
            steps.append((call, f"{RESULT}-{json.loads(call.arguments)['order']}"))
            talk.add_results(turn, {call.id or call.name: steps[-1][1]})


WITH_HELPER = {"openai": ask_openai, "responses": ask_responses, "anthropic": ask_anthropic}
OTHERS = {"google": ask_google, "mistral": ask_mistral, "ollama": ask_ollama}
OTHERS |= {f"litellm-{provider}": partial(ask_litellm, provider) for provider in ("openai", "anthropic")}
names = []
with Memory(MEMORY_URL, token=TOKEN) as memory:
    for client, ask in (WITH_HELPER | OTHERS).items():
        for mode in ("whole", "stream", "helper") if client in WITH_HELPER else ("whole", "stream"):
            names.append(f"{client}-{mode}")
            talk = memory.conversation(names[-1], user=names[-1])
            hold_turn(talk, "Where are my orders?", partial(ask, mode))
            hold_turn(talk, "What were the numbers?", partial(ask, mode))
Path("loops.json").write_text(json.dumps(names))
