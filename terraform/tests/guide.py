"""Runs console blocks of the guide, unchanged, and writes the files that the page shows next to them. These blocks need no machines except those
that Terraform creates.

The opening fence of a block selects its tests: `console terraform=STORY` belongs to the function for this story in against_moto.py. `file=NAME`
writes the block to a file in the directory where the commands run. A line that starts with `$ ` is a command. The command must print all lines
below it in this order, and may print others between them. `…` matches any text. What follows `Enter a value: ` or ` to continue: ` is typed as
input. tests/live/src/harness/blocks.rs reads pages in the same way for the live test cases.
"""

import os
import pathlib
import re

GUIDE = pathlib.Path(__file__).resolve().parents[2] / "docs/guide"
QUESTION = re.compile(r"(Enter a value|to continue): (\S+)$")
COLOUR = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


def blocks(text):
    """Returns (line number, words of the fence, lines) for each block."""
    found, fence = [], None
    for number, line in enumerate(text.splitlines(), 1):
        if line.strip().startswith("```"):
            if fence is None:
                fence = (number, line.strip()[3:].split(), len(line) - len(line.lstrip()), [])
            else:
                found.append((fence[0], fence[1], fence[3]))
                fence = None
        elif fence is not None:
            fence[3].append(line[fence[2]:])
    return found


def commands(lines):
    """Returns [command, expected output lines] for each command."""
    found, goes_on = [], False
    for line in map(str.strip, lines):
        if line.startswith("$ "):
            found.append([line[2:], []])
        elif goes_on:
            found[-1][0] = found[-1][0][:-1] + line
        elif line:
            found[-1][1].append(line)
        goes_on = (line.startswith("$ ") or goes_on) and line.endswith("\\")
    return found


def misses(wanted, said):
    """Returns the first expected line that is not in the output. The lines must be in the same order."""
    rest = iter([COLOUR.sub("", line).strip() for line in said.replace("\r", "").splitlines()])
    for line in wanted:
        parts = [re.escape(part.strip()) for part in QUESTION.sub(r"\1:", line).split("…")]
        if not any(re.match(".*".join(parts), each) for each in rest):
            return line
    return None


def offline(folder):
    """The environment of a folder, with an option that makes `terraform init` use the same provider as the tests."""
    return {**folder.environment, "TF_CLI_ARGS_init": f"-plugin-dir={folder.tools.plugins}"}


def run(name, story, directory, shell, that):
    """Runs the blocks of a page for a story in order. Stops at the first command that fails, because the next ones depend on it. `shell(words,
    typed)` returns the exit code and the whole output; `that` counts a check."""
    ran = 0
    for line, words, lines in blocks((GUIDE / name).read_text()):
        if f"terraform={story}" not in words:
            continue
        for word in words:
            if word.startswith("file="):
                (directory / word.removeprefix("file=")).write_text("\n".join(lines) + "\n")
        for command, prints in commands(lines) if words[0] == "console" else []:
            code, said = one(command, prints, shell)
            missed = misses(prints, said)
            that(code == 0, f"{name}:{line}: `{command}` succeeds", said[-4000:])
            that(missed is None, f"{name}:{line}: `{command}` prints what the page says", f"not printed: {missed}\n{said[-4000:]}")
            if code != 0:
                return
            ran += 1
    that(ran > 2, f"{name} has commands for {story}", ran)


def one(command, prints, shell):
    """Runs a command. If it asks for input, it runs in a terminal and gets the answers of the page."""
    answers = [found[2] for found in map(QUESTION.search, prints) if found]
    if answers:
        return shell(["script", "-qec", command, os.devnull], "".join(f"{answer}\n" for answer in answers))
    return shell(["sh", "-c", command], "")
