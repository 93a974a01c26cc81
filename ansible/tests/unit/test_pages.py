"""Runs the console blocks of this collection's guide that need no hosts, unchanged, with a script in place of `quorate`. The word `play` in the
opening fence selects a block for this file. `tests/live/src/harness/blocks.rs` in the repository describes the format of the blocks."""

import os
import pathlib
import subprocess
import sys

from test_site import ROOT, Play

# The default is the path in the repository. `cargo xtask test` runs these tests in a copy elsewhere.
GUIDE = pathlib.Path(os.environ.get("QUORATE_GUIDE", ROOT.parent / "docs/guide"))


def shown(page):
    """Returns (command, expected output lines) for each command in the blocks for these tests."""
    found, inside = [], False
    for line in map(str.strip, page.read_text().splitlines()):
        if line.startswith("```"):
            inside = line == "```console play"
        elif inside and line.startswith("$ "):
            found.append((line[2:], []))
        elif inside and line:
            found[-1][1].append(line)
    return found


def test_what_the_guide_shows_is_run(tmp_path):
    made = Play(tmp_path, [])
    # The commands of the page start in the repository, with the inventory that the page created before.
    (tmp_path / "ansible").symlink_to(tmp_path / "ansible_collections/quorate/cluster")
    (tmp_path / "ansible.cfg").write_text("[defaults]\ninventory = hosts.ini\n")
    bin_folder = str(pathlib.Path(sys.executable).parent)
    environment = {**made.environment(), "PATH": "%s:%s:%s" % (tmp_path, bin_folder, os.environ["PATH"]), "HOME": str(tmp_path), "ANSIBLE_HOME": str(tmp_path / ".ansible")}
    del environment["ANSIBLE_COLLECTIONS_PATH"]
    commands = shown(GUIDE / "ansible.md")
    assert len(commands) >= 4
    for command, prints in commands:
        done = subprocess.run(["sh", "-c", command], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        said = done.stdout + done.stderr
        assert done.returncode == 0, "%s\n%s" % (command, said)
        lines = iter(said.splitlines())
        for wanted in prints:
            parts = [part.strip() for part in wanted.split("…")]
            assert any(all(part in line for part in parts) for line in lines), "%s prints no %r:\n%s" % (command, wanted, said)
    assert (tmp_path / ".ansible/collections/ansible_collections/quorate/cluster/galaxy.yml").exists() or (
        tmp_path / ".ansible/collections/ansible_collections/quorate/cluster/MANIFEST.json"
    ).exists()
    log = made.log()
    assert "take --convert --pause-after backup" in log
    assert "take --convert --undo" in log
    assert any(line.startswith("drill run") for line in log)
