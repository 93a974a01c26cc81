#!/usr/bin/python
# SPDX-License-Identifier: MIT OR Apache-2.0
"""Hands one request to the quorate binary on a host. Nothing is decided here."""

DOCUMENTATION = r"""
---
module: node
short_description: Send one request to the quorate binary on a host
version_added: 0.1.0
description:
  - Sends a request from C(quorate step next) on the controller to C(quorate node run) on the host, and returns the result.
  - The host checks the current state first. It refuses a request that would break the etcd quorum, does not hold the lock, or
    has expired.
  - A request can be used once. If it depends on observations from other hosts, it expires after a minute.
options:
  what:
    description: Description of the desired state, for messages.
    type: str
    required: true
  binary:
    description: SHA-256 of the quorate binary to run, in hexadecimal. C(quorate step next) copies it to the host.
    type: str
    required: true
  differences:
    description: Differences from the desired state, as observed by the controller. Check mode shows them.
    type: list
    elements: str
    default: []
  carried:
    description:
      - The request with its ticket, as JSON. Secrets from other hosts are encrypted for this host.
      - Not needed in check mode.
    type: str
notes:
  - In check mode nothing is started on the host. The differences are those that the host's own binary reported to the controller a moment ago.
author:
  - The Quorate authors (@quorate)
"""

EXAMPLES = r"""
- name: Run the next step of this host
  quorate.cluster.node:
    what: "{{ step.what }}"
    binary: "{{ step.binary }}"
    differences: "{{ step.differences }}"
    carried: "{{ step.carried | to_json }}"
"""

RETURN = r"""
differences:
  description: Differences from the desired state, as observed by the host. Empty if nothing changed.
  returned: success
  type: list
  elements: str
  sample: ["net.ipv4.ip_forward: expected 1, found 0"]
again:
  description: Why the step must be retried, such as a member that is not yet healthy, or an election. Nothing changed. Request the next steps again.
  returned: when the host lacks observations, or is busy
  type: str
refusal:
  description: The guard's refusal, as data.
  returned: when the host refused
  type: dict
progress:
  description: Progress messages from the host.
  returned: when the host printed any
  type: list
  elements: str
"""

import json
import os
from typing import Any

from ansible.module_utils.basic import AnsibleModule

BINARIES = "/var/lib/quorate/bin"
DIGITS = frozenset("0123456789abcdef")


# Annotations are strings, because a host may have a Python older than 3.9.
def shown_differences(differences: "list[str]") -> "dict[str, str]":
    """The differences as Ansible shows a diff."""
    return {"prepared": "".join("%s\n" % line for line in differences)}


def ended(differences: "list[str]") -> "dict[str, Any]":
    """The result of a step that was made, or stood."""
    result = {"changed": bool(differences), "differences": differences}
    if differences:
        result["diff"] = shown_differences(differences)
    return result


def understood(answer: object, what: str, said: str) -> "tuple[dict[str, Any], bool]":
    """The result that an answer of the host means, and whether the task fails. `said` is what it told people."""
    if not isinstance(answer, dict) or len(answer) != 1:
        return {"msg": "%s: the host's response is invalid: %.200r" % (what, answer)}, True
    ((kind, value),) = answer.items()
    if kind == "outcome":
        return ended(value["changed"]), False
    if kind == "busy":
        again = "busy with `%s` for %d s" % (value["action"], value["sinceMs"] // 1000)
        return {"changed": False, "differences": [], "again": again}, False
    if kind == "refused":
        # The host may not have observed a new member as healthy yet. Or an election has just taken place, and a member reports another leader than
        # those that were asked before.
        if value["code"] in ("missing", "would-lose-quorum"):
            return {"changed": False, "differences": [], "again": said}, False
        text = "%s: refused: %s; `quorate explain %s` shows more" % (what, said, value["code"])
        return {"msg": text, "refusal": value}, True
    if kind == "failed":
        return {"msg": "%s: %s" % (what, value["error"])}, True
    return {"msg": "%s: expected an outcome, found `%s`" % (what, kind)}, True


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "what": {"type": "str", "required": True},
            "binary": {"type": "str", "required": True},
            "differences": {"type": "list", "elements": "str", "default": []},
            "carried": {"type": "str", "no_log": True},
        },
        supports_check_mode=True,
    )
    what = module.params["what"]
    if module.check_mode:
        module.exit_json(**ended(module.params["differences"]))
    if not module.params["carried"]:
        module.fail_json(msg="%s: there is no request for this host; `quorate step next LOCK_FILE` prints it" % what)
    digest = module.params["binary"]
    if len(digest) != 64 or not DIGITS.issuperset(digest):
        module.fail_json(msg="expected a binary's SHA-256, found %.100r" % digest)
    binary = os.path.join(BINARIES, "quorate-%s" % digest)
    if not os.access(binary, os.X_OK):
        module.fail_json(
            msg="expected the controller's quorate at %s, which `quorate step next` copies there; run the play again, as root on the host" % binary
        )
    code, out, err = module.run_command([binary, "node", "run"], data=module.params["carried"], binary_data=True)
    progress = [line for line in err.splitlines() if line]
    if code != 0:
        module.fail_json(msg="%s: quorate ended with %d: %s" % (what, code, " ".join(progress)), rc=code)
    try:
        answer = json.loads(out)
    except ValueError:
        module.fail_json(msg="%s: the host's response is not JSON: %.200r" % (what, out))
    result, fails = understood(answer, what, progress[-1] if progress else "")
    if progress:
        result["progress"] = progress
    if fails:
        module.fail_json(**result)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
