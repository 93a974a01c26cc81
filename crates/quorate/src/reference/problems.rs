//! Creates `docs/reference/problems.md`.

use quorate_plan::assessment::{Next, ProblemKind};

/// The text of the page.
pub fn reference() -> String {
    let mut out = String::from(
        "# Problems that `status` reports\n\nCauses come before their consequences, as in the output: work from the top. `status` names another next step where it \
         knows a better one. The codes are those of `.assessment.problems[].code` in JSON.\n\n| code | meaning | usual next step |\n|---|---|---|\n",
    );
    for kind in ProblemKind::ALL {
        let next = match kind.next() {
            Next::Command(command) => format!("`{command}`"),
            Next::Manual(step) => step,
        };
        out += &format!("| `{}` | {} | {next} |\n", kind.code(), kind.meaning());
    }
    out
}
