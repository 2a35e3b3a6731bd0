"""A support agent on FastAPI, with streaming, tools, safe retries, and routes for exporting and erasing data.

    pip install fastapi uvicorn openai
    export OPENAI_BASE_URL=http://localhost:11434/v1 OPENAI_API_KEY=unused MODEL=llama3.2
    uvicorn app:app --workers 2

docs/guide/web-application.md shows how to call it, and what to change before you deploy it.
"""
# ruff: noqa: ARG001 -- FastAPI and mnemolog act on declared parameters, even if the function does not use them

import os
import sqlite3
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from typing import Annotated, Any

from fastapi import Body, Depends, FastAPI, Header, Request
from fastapi.responses import JSONResponse, Response, StreamingResponse
from openai import AsyncOpenAI

from mnemolog import AsyncMemory
from mnemolog.client import AsyncTurn, AsyncUserMemory, Conflict, Invalid, MnemologError, NotFound

PROMPT = {"instructions": "You are the support agent of a shop.", "window": 8000}


def run_sql(statement: str, *values: object) -> Any:
    """Run a statement. SQLite stands in for your database and your payment provider."""
    with closing(sqlite3.connect("shop.db")) as database, database:
        return database.execute(statement, values).fetchone()


def track_order(order: int, idempotency_key: str) -> dict[str, Any]:
    """Tell where an order is."""
    # Accepting the key tells mnemolog that this tool is safe to rerun after a crash.
    return {"order": order, "status": "lost in transit"}


def refund_order(order: int, turn: AsyncTurn, idempotency_key: str) -> str:
    """Pay the customer back for an order."""
    key, user = idempotency_key, turn.question.user
    run_sql("INSERT OR IGNORE INTO refunds VALUES (?, ?, ?)", key, user, order)
    (number,) = run_sql("SELECT rowid FROM refunds WHERE key = ?", key)
    return f"Refund RF-{number} is paid."


TOOLS = [track_order, refund_order]


async def ask_model(turn: AsyncTurn) -> Any:
    """Send the turn's prompt to the model, and return the response stream."""
    return await app.state.model.chat.completions.create(
        model=os.environ["MODEL"],
        messages=turn.messages,
        tools=turn.tools,
        stream=True,
    )


def run_agent(turn: AsyncTurn, run_id: str) -> AsyncIterator[str]:
    """Stream the answer. Every tool call and result is stored, so any worker can resume the turn."""

    def is_stopped() -> bool:
        return run_sql("SELECT 1 FROM stops WHERE run_id = ?", run_id) is not None

    return turn.stream(ask_model, TOOLS, should_stop=is_stopped)


@asynccontextmanager
async def open_clients(app: FastAPI) -> AsyncIterator[None]:
    """Create the tables, and open the clients that all requests share."""
    run_sql("CREATE TABLE IF NOT EXISTS refunds (key PRIMARY KEY, user, order_id)")
    run_sql("CREATE TABLE IF NOT EXISTS stops (run_id PRIMARY KEY)")
    where = os.environ.get("MNEMOLOG_URL", "./memory")
    async with AsyncMemory(where) as memory, AsyncOpenAI() as model:
        app.state.memory, app.state.model = memory, model
        yield


app = FastAPI(lifespan=open_clients)


def get_own_memory(x_user: Annotated[str, Header()]) -> AsyncUserMemory:
    """Return a client that can only access the current user's data."""
    return app.state.memory.for_user(x_user)  # Replace the header with your login.


Own = Annotated[AsyncUserMemory, Depends(get_own_memory)]
Text = Annotated[str, Body(embed=True)]
Key = Annotated[str | None, Header(alias="Idempotency-Key")]


@app.exception_handler(MnemologError)
async def explain_error(request: Request, error: MnemologError) -> Response:
    """Convert an error to a response, without revealing legal holds or other users' names."""
    if isinstance(error, Invalid):
        return JSONResponse({"error": str(error)}, 400)
    if isinstance(error, NotFound):
        return JSONResponse({"error": "nothing is stored"}, 404)
    if isinstance(error, Conflict):
        return JSONResponse({"error": "this is not possible now"}, 409)
    return JSONResponse({"error": "try again later"}, 503)


def respond(turn: AsyncTurn) -> Response:
    """Stream the answer, with the ids that the edit, regenerate and stop buttons need."""
    if turn.answer and turn.answer.withdrawn:
        return JSONResponse({"error": "the answer was taken back"}, 404)
    run_id = str(uuid.uuid4())
    headers = {"Question-Id": turn.question.id, "Run-Id": run_id}
    return StreamingResponse(run_agent(turn, run_id), 200, headers, "text/plain")


@app.post("/chats/{chat}")
async def ask(chat: str, question: Text, own: Own, key: Key = None) -> Response:
    """Answer a question. A retry with the same key resumes the turn."""
    talk = own.conversation(chat)
    return respond(await talk.begin_turn(question, idempotency_key=key, **PROMPT))


@app.post("/chats/{chat}/messages/{message_id}/edit")
async def edit(chat: str, message_id: str, question: Text, own: Own, key: Key = None) -> Response:
    """Replace a question, withdrawing its turn and all later turns."""
    turn = await own.conversation(chat).begin_turn(question, edits=message_id, idempotency_key=key, **PROMPT)
    return respond(turn)


@app.post("/chats/{chat}/messages/{message_id}/regenerate")
async def regenerate(chat: str, message_id: str, own: Own, key: Key = None) -> Response:
    """Replace an answer, given its id or its question's id. A failure or a stop keeps the old answer."""
    talk = own.conversation(chat)
    return respond(await talk.regenerate(message_id, idempotency_key=key, **PROMPT))


@app.post("/runs/{run_id}/stop", status_code=204)
async def stop(run_id: uuid.UUID, own: Own) -> None:
    """Stop a run. The text so far becomes the answer, and an incomplete tool call is dropped."""
    run_sql("INSERT OR IGNORE INTO stops VALUES (?)", str(run_id))


@app.get("/chats")
async def list_chats(own: Own, after: str | None = None) -> Any:
    """Return a page of chats, most recently active first."""
    page = await own.conversations(limit=20, after=after)
    return {"chats": page, "next": page.next}


@app.get("/chats/{chat}")
async def scroll_back(chat: str, own: Own, after: str | None = None) -> Any:
    """Return a page of messages, newest first, including tool calls and results."""
    page = await own.conversation(chat).messages(order="newest", limit=20, after=after, withdrawn=False)
    return {"messages": page, "next": page.next}


@app.patch("/chats/{chat}", status_code=204)
async def rename(chat: str, title: Text, own: Own) -> None:
    """Set a chat's title."""
    await own.conversation(chat).rename(title)


@app.delete("/chats/{chat}/messages/{message_id}", status_code=204)
async def delete_message(chat: str, message_id: str, own: Own) -> None:
    """Erase one message. To also erase the answers that repeat it, use `own.plan_erasure(about=...)`."""
    await own.conversation(chat).delete_message(message_id)


@app.get("/me")
async def show_data(own: Own) -> Any:
    """Export everything that mnemolog stores about the user."""
    return await own.export()


@app.delete("/me", status_code=204)
async def forget(own: Own) -> None:
    """Erase the user from mnemolog. You need to clean up the shop's own tables yourself."""
    await own.forget()
