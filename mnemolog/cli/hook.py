"""`mnemolog hook`, declared here for the help. The entry point runs this command without loading the CLI."""

from __future__ import annotations

import argparse

from mnemolog.cli.terminal.options import add_epilog
from mnemolog.hooks.command import add_hook_options, run_hook
from mnemolog.settings.settings import Settings

_OPTIONS = ("data", "to", "token_file", "tenant", "user", "agent", "budget", "timeout")
_EPILOG = """\
A hook always exits with 0, and gives up after four fifths of its timeout. The
agent then continues without memory, and shows the reason once in each
conversation. The next prompt tries again.

What the agent gets. A conversation that starts, is resumed or is compacted
gets the rules that it lacks. A prompt gets new rules, matching memories, and
up to three messages or exchanges that stand out. Each is sent once until the
conversation is compacted or cleared, or the memory changes, and the
conversation's own messages are never sent. Within a project, some message
resembles nearly every prompt, so the rules are stricter than those of other
contexts:

- A prompt without a question mark is an instruction. After the first prompt,
  an instruction of up to four words is not searched.
- A prompt that matches three conversations is routine. A match must clearly
  beat the third best conversation, unless it is a very strong one for a
  question. So pin what you have repeated that often.
- An instruction gets none of your short messages, except with the question
  that they answer.
- After the first prompt, a match must be strong, and clearly better than
  anything in the running conversation.

What is stored. Your prompt, and the agent's last message with the ids of the
last 100 items that it was given. Not stored: tool calls and their output,
shell commands after `!`, the editor's selection, and the prompts of subagents,
other sessions, notifications and Codex's own commands. Claude Code may send a
scheduled task's prompt without labelling it, and it is then stored like yours.

- A prompt that another hook blocks stays pending, so it is never recalled or
  learned. It is withdrawn if the conversation goes on.
- A prompt that you interrupt is recalled once the conversation goes on, if the
  transcript shows that it reached the model. An event without
  `transcript_path` counts as accepted at once.
- Rewound turns are withdrawn with their rules, and what they were given can be
  given again. Claude Code records a rewind only with your next prompt, so that
  happens when this prompt is answered. Two terminals in one conversation look
  like rewinds of each other.
- A fork counts as having been given all that its parent had. `claude
  --fork-session` shows its parent only with the first answer, so until then it
  may get something twice.

The ids of what each conversation was given stay in `mnemolog/hooks` of your
user's state folder for 30 days, without texts. Idempotency keys derive from
the key that seals your rules, so nobody without it can test a guess of an
erased prompt.

What is masked:

- tokens with their issuer's prefix, such as `ghp_…`, JSON Web Tokens and
  private keys;
- the password in a URL, a bearer token, a long cookie, `curl -u`, `mysql -p`,
  a `.netrc`, and `-p wint3r!now` in a command that logs in or names a user;
- a value of random characters, under any name;
- a value that mixes letters with digits or symbols, if its name suggests a key
  or a secret, also in 15 other languages and any script;
- plain words, in a setting whose name ends like a password's or a token's,
  such as `DB_PASS=correct horse`.

A value ends at its closing quote, in a file of settings at the end of its
line, and otherwise at the next space. Placeholders such as `${DB_PASS}`,
routes, paths, code and commit hashes stay. Masking misses a secret with
neither a name nor a known prefix, and a plain word in a sentence or in
`docker login -p sunshine`. False positives include `API_KEY=ollama`, and most
text under the key "password" in a catalog of translations.

After an undo or an erasure, a running agent still has the text. An answer that
could bring it back is stored as withdrawn, and the hook tells you once to use
`/clear`:

- If you have undone something that the conversation was given, or one of its
  last 100 turns, that is every answer that repeats it, until the conversation
  is compacted or cleared.
- If you have erased one of its last 100 recalled items, or a message of those
  turns, it is the next answer, whatever it says. Later answers are not
  checked.
- If you undo the prompt in progress, its answer is withdrawn. If you erase it,
  the answer is not stored.

Names. The user is `local`, or on a server the token's user. The agent is
`project:`, the repository's name and a digest of its path. A submodule is a
project of its own, but a conversation stays in the project in which it
started. The conversation is the agent's `session_id`. Hooks read the general
memory, which is the agent `assistant`, and never write to it.

Settings come from the agent's environment, and mean the same as for any
program on a folder. A holder with another embedding model or endpoint does not
serve the hook, and a hook that names none takes the holder's.

The first hook starts a process that holds the folder, with the model loaded,
until it has been idle for `MNEMOLOG_LINGER` seconds (300). With 0, every hook
loads the model itself, and nothing is learned. The holder hands the folder
over to a server, to a program that needs it alone, and to another release or
embedding model. With `MNEMOLOG_LEARN_AFTER`, a second small process stays so
that the holder can learn. It ends with the holder, or when no hook has run for
the sum of both durations.
"""


def add_hook(parser: argparse.ArgumentParser) -> None:
    """Add the options of `mnemolog hook`."""
    add_hook_options(parser)
    add_epilog(parser, _EPILOG)
    parser.set_defaults(run=run)


def run(_: Settings, options: argparse.Namespace) -> int:
    """Answer the event on standard input, and end the process."""
    run_hook(list_arguments(options))


def list_arguments(options: argparse.Namespace) -> list[str]:
    """Return the arguments that give a hook these options."""
    values = {name.replace("_", "-"): str(getattr(options, name)) for name in _OPTIONS if getattr(options, name)}
    # argparse would take a separate value that begins with a dash for an option.
    pairs = ([f"--{name}={value}"] if value[0] == "-" else [f"--{name}", value] for name, value in values.items())
    return [word for pair in pairs for word in pair]
