"""Runs the playbooks for a running cluster, with the script of `test_site.py` in place of `quorate`."""

import json

import pytest
from test_site import Play, did, step, target


def direct(host, what):
    """A step on a host that the controller runs."""
    return {**target(what), "host": host}


def run(place, playbook, variables, rounds=(), *more):
    made = Play(place, list(rounds))
    code, output, counts = made.run("-e", json.dumps(variables), *more, playbook=playbook)
    return code, output, counts, made.log()


def test_the_controller_reboots_a_node_between_relayed_steps(tmp_path):
    rounds = [{"cp-1": [step("cp-1", "master", "drained", did("x"))]}, {"provider": [direct("cp-2", "booted")]}, {"cp-2": [step("cp-2", "master", "back", did("x"))]}]
    code, output, _, log = run(tmp_path, "maintain", {"quorate_maintain_nodes": "cp-2, w-1", "quorate_maintain_reboot": True}, rounds)
    assert code == 0, output
    take = "take --maintain --parallel=1 --node cp-2 --node w-1 --reboot"
    assert log == [take, "ask", "act cp-1 drained", "ask", "provide booted", "ask", "act cp-2 back", "ask", "release", "settle"]
    connected = [task for task in output.split("TASK ") if task.startswith("[Connect again]") and "ok: [" in task]
    assert len(connected) == 1 and connected[0].count("ok: [") == 1 and "ok: [cp-2]" in connected[0], output


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("""echo $HOME ${PWD} ~ 'a "b"' \\n""", ["sh", "-c", """echo $HOME ${PWD} ~ 'a "b"' \\n"""]),
        (["sleep", 5, "--", "~", ""], ["sleep", "5", "--", "~", ""]),
    ],
)
def test_a_command_arrives_as_it_was_written(tmp_path, command, words):
    code, output, _, log = run(tmp_path, "maintain", {"quorate_maintain_nodes": "all", "quorate_maintain_command": command, "quorate_maintain_timeout": "2h"})
    assert code == 0, output
    before, rest = log[0].split(" --command=")
    assert before == "take --maintain --parallel=1 --all"
    assert json.loads(rest.removesuffix(" --timeout=2h")) == words


def test_failed_maintenance_keeps_the_lock_so_that_the_next_play_continues(tmp_path):
    variables = {"quorate_maintain_nodes": ["cp-2"], "quorate_maintain_command": ["false"]}
    code, output, _, log = run(tmp_path, "maintain", variables, [{"provider": [direct("cp-2", "refused")]}])
    assert code != 0 and "cp-1 is the last target" in output, output
    assert log[1:] == ["ask", "provide refused"]


@pytest.mark.parametrize(
    ("playbook", "variables", "more", "fix"),
    [
        ("remove", {}, [], "-e quorate_remove_node=NODE"),
        ("upgrade", {}, [], "-e quorate_upgrade_to=VERSION"),
        ("maintain", {"quorate_maintain_reboot": True}, [], "-e quorate_maintain_nodes=all"),
        ("maintain", {"quorate_maintain_nodes": "all"}, [], "set quorate_maintain_command"),
        ("maintain", {"quorate_maintain_nodes": "all", "quorate_maintain_reboot": True}, ["--limit", "cp-2"], "without --limit"),
    ],
)
def test_nothing_begins_without_a_clear_order(tmp_path, playbook, variables, more, fix):
    code, output, _, log = run(tmp_path, playbook, variables, [], *more)
    assert code != 0 and fix in output, output
    assert log == []


def test_a_removed_host_is_not_in_the_inventory(tmp_path):
    accept = ["--accept", "worker-may-run=w-1"]
    code, output, _, log = run(tmp_path, "remove", {"quorate_remove_node": "w-1", "quorate_accept": accept}, [{"provider": [direct("w-1", "reset")]}])
    assert code == 0, output
    assert log == ["take --remove=w-1 " + " ".join(accept), "ask", "provide reset", "ask", "release", "settle " + " ".join(accept)]


def test_check_mode_names_the_removed_host(tmp_path):
    code, output, _, log = run(tmp_path, "remove", {"quorate_remove_node": "w-1"}, [{"provider": [direct("w-1", "reset")]}], "--check")
    assert code == 0 and "w-1: reset" in output, output
    assert log == ["foresee --remove=w-1"]


def test_an_upgrade_shows_its_backup(tmp_path):
    variables = {"quorate_upgrade_to": "1.36.3", "quorate_upgrade_pause_after": "cp-1", "quorate_upgrade_backup": "/safe"}
    variables["quorate_upgrade_keep_certificates"] = "yes"
    code, output, _, log = run(tmp_path, "upgrade", variables, [{"cp-1": [step("cp-1", "master", "upgraded", did("x"))]}])
    assert code == 0 and "/safe/demo.age" in output, output
    take = "take --upgrade=1.36.3 --parallel=1 --keep-certificates --pause-after=cp-1 --dir /safe"
    assert log == [take, "ask", "act cp-1 upgraded", "ask", "release", "settle"]


@pytest.mark.parametrize("host", ["cp-1", "cp-2"])
def test_a_failed_upgrade_releases_the_lock(tmp_path, host):
    rounds = [{host: [step(host, "master", "upgraded", {"failed": {"error": "it was rolled back"}})]}, {"cp-1": [step("cp-1", "master", "next", did("x"))]}]
    code, output, _, log = run(tmp_path, "upgrade", {"quorate_upgrade_to": "1.36.3"}, rounds)
    assert code != 0 and "it was rolled back" in output, output
    assert log[1:] == ["ask", "act %s upgraded" % host, "release"]


def test_certificates_that_last_are_left_alone(tmp_path):
    code, output, counts, log = run(tmp_path, "certs", {"quorate_certs_nodes": ["cp-2"], "quorate_certs_expiring_within": 30})
    assert code == 0, output
    assert log == ["take --renew-certs --node cp-2 --expiring-within=30", "status"]
    assert all(count["changed"] == 0 for count in counts.values()), output


def test_a_relative_backup_directory_is_not_in_the_collection(tmp_path, monkeypatch):
    monkeypatch.setenv("PWD", str(tmp_path))
    variables = {"quorate_upgrade_to": "1.36.3", "quorate_upgrade_backup": "safe"}
    code, output, _, log = run(tmp_path, "upgrade", variables, [{"cp-1": [step("cp-1", "master", "upgraded", did("x"))]}])
    assert code == 0, output
    assert log[0].endswith(" --dir %s/safe" % tmp_path)
