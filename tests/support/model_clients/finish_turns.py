"""Finish turns with each real client's replies, and write texts.json: finish_turns.py MEMORY TOKEN APIS.

It runs in the environment of `requirements.txt`. Each client is given the scripted server's address and a made-up key.
"""

import json
import sys
from pathlib import Path

import anthropic
import litellm
import ollama
import openai
from google import genai
from mistralai.client import Mistral

from mnemolog import Memory

MEMORY_URL, TOKEN, APIS_URL = sys.argv[1:]
KEY = "made-up"
litellm.disable_hf_tokenizer_download = True


def ask_openai(turn):
    chat = openai.OpenAI(base_url=APIS_URL, api_key=KEY).chat.completions
    request = {"model": "any", "messages": turn.messages}
    response, chunks = chat.create(**request), list(chat.create(**request, stream=True))
    deltas = [chunk.choices[0].delta for chunk in chunks if chunk.choices]
    yield from (response, response.choices[0], response.choices[0].message, response.model_dump())
    yield from (chunks, deltas, [delta.content for delta in deltas], chat.parse(**request).choices[0].message)
    with chat.stream(**request) as stream:
        yield from (list(stream), stream.get_final_completion())


def ask_responses(turn):
    responses = openai.OpenAI(base_url=APIS_URL, api_key=KEY).responses
    request = {"model": "any", "instructions": turn.system, "input": turn.dialogue}
    response, events = responses.create(**request), list(responses.create(**request, stream=True))
    yield from (response, response.output, response.output[-1], response.model_dump(), events, events[-1])
    with responses.stream(**request) as stream:
        yield from (list(stream), stream.get_final_response())


def ask_anthropic(turn):
    messages = anthropic.Anthropic(base_url=APIS_URL, api_key=KEY).messages
    request = {"model": "any", "max_tokens": 9, "system": turn.system, "messages": turn.dialogue}
    message = messages.create(**request)
    yield from (message, message.content, message.model_dump(), list(messages.create(**request, stream=True)))
    with messages.stream(**request) as stream:
        yield from (list(stream), stream.get_final_message())
    with messages.stream(**request) as stream:
        yield list(stream.text_stream)


def ask_google(turn):
    roles = {"user": "user", "assistant": "model"}
    contents = [{"role": roles[message["role"]], "parts": [{"text": message["content"]}]} for message in turn.dialogue]
    request = {"model": "any", "contents": contents, "config": {"system_instruction": turn.system}}
    with genai.Client(api_key=KEY, http_options={"base_url": APIS_URL}) as client:
        response = client.models.generate_content(**request)
        chunks = list(client.models.generate_content_stream(**request))
    yield from (response, response.candidates[0], response.candidates[0].content, response.parts, response.model_dump())
    yield from (chunks, [chunk.text for chunk in chunks], [chunk.model_dump() for chunk in chunks])


def ask_mistral(turn):
    with Mistral(api_key=KEY, server_url=f"{APIS_URL}/mistral") as client:
        response = client.chat.complete(model="any", messages=turn.messages)
        events = list(client.chat.stream(model="any", messages=turn.messages))
    yield from (response, response.choices[0].message, response.choices[0].message.content)
    yield from (events, [event.data for event in events])


def ask_ollama(turn):
    client = ollama.Client(host=APIS_URL)
    response = client.chat("any", turn.messages)
    chunks = list(client.chat("any", turn.messages, stream=True))
    yield from (response, response.message, response.model_dump(), chunks, [chunk.message for chunk in chunks])


def ask_litellm(turn):
    for provider in ("openai", "anthropic"):
        request = {"model": f"{provider}/any", "messages": turn.messages, "api_base": APIS_URL, "api_key": KEY}
        response, chunks = litellm.completion(**request), list(litellm.completion(**request, stream=True))
        yield from (response, response.choices[0].message, chunks, litellm.stream_chunk_builder(chunks))


texts = {}
with Memory(MEMORY_URL, token=TOKEN) as memory:
    for ask in (ask_openai, ask_responses, ask_anthropic, ask_google, ask_mistral, ask_ollama, ask_litellm):
        name = ask.__name__.removeprefix("ask_")
        talk = memory.conversation(name, user=name)
        talk.add("assistant", "Welcome!")
        turn = talk.begin_turn("What is my word?", instructions="Be brief.")
        texts[name] = [turn.finish(reply).text for reply in ask(turn)]
Path("texts.json").write_text(json.dumps(texts))
