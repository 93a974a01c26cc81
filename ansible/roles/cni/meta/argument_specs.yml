---
argument_specs:
  main:
    short_description: "Applies the pod network and the cluster's DNS, and waits until their pods are ready"
    description:
      - Runs one step from C(quorate step next) on this host. The host checks whether the step is safe.
    options:
      cni_step:
        description: The step.
        type: dict
        required: true
        options:
          role:
            description: The role that the step belongs to.
            type: str
            required: true
            choices: [cni]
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
