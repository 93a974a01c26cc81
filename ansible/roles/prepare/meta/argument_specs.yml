---
argument_specs:
  main:
    short_description: "Sets a host's ownership marker, kernel settings and names, and installs containerd, the kubelet, kubeadm and images"
    description:
      - Runs one step from C(quorate step next) on this host. The host checks whether the step is safe.
      - Programs come from the bundle or from packages, depending on C(components.source) in the cluster file.
    options:
      prepare_step:
        description: The step.
        type: dict
        required: true
        options:
          role:
            description: The role that the step belongs to.
            type: str
            required: true
            choices: [prepare]
          stage:
            description: The title of its stage.
            type: str
            required: true
          what:
            description: The end state.
            type: str
            required: true
          because:
            description: Why the step is needed.
            type: str
            required: true
          differences:
            description: Differences from the desired state on this host.
            type: list
            elements: str
            required: true
          binary:
            description: SHA-256 of the quorate binary that answers on the host.
            type: str
            required: true
          carried:
            description: The request with its ticket. Absent in check mode.
            type: dict
