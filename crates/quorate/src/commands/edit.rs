//! Explains which lines of a cluster file to change. The file describes the desired cluster, and no command contradicts it.

use std::path::Path;

use quorate_plan::{NodeName, spec::Provider};

use crate::{cluster::ClusterFile, exit::Exit, failure::Failure, text_file};

/// The error if the file still contains a control-plane node that is to be removed.
///
/// # Errors
/// If the file can no longer be read.
pub(super) fn still_wanted(cluster: &ClusterFile, node: &NodeName) -> Result<Failure, Failure> {
    let text = text_file::read("the cluster file", &cluster.path)?;
    let spec = &cluster.spec;
    let mut failure = Failure::new(
        Exit::Refused,
        format!("the cluster file still names {node}: nothing was changed"),
    );
    let again = format!("then run `quorate remove {node}` again");
    if spec.workers.contains_key(node) {
        failure.causes = quoted(&cluster.path, &text, &lines_naming(&text, node));
        return Ok(failure.hint(format!("take {node} out of `workers`; {again}")));
    }
    if let Provider::Terraform { .. } = spec.provider {
        return Ok(failure.hint(format!(
            "Terraform manages the hosts: set `{{ leaving = true }}` for {node} in its `masters` and run `terraform apply`; {again}"
        )));
    }
    if !spec.control_plane.contains_key(node) {
        failure.causes = quoted(&cluster.path, &text, &lines_naming(&text, node));
        return Ok(failure.hint(format!(
            "{node} is a load balancer host: this command removes only nodes"
        )));
    }
    let control_plane_nodes = spec.control_plane.len();
    let named = lines_naming(&text, node);
    if !named.is_empty() {
        failure.causes = quoted(&cluster.path, &text, &named);
        failure = match control_plane_nodes {
            1 => failure.hint("it is the only control-plane node: name a replacement"),
            _ => failure.hint(format!(
                "remove {node} and another one there: {} control-plane nodes tolerate no more failures than {}; {again}",
                control_plane_nodes - 1,
                control_plane_nodes - 2
            )),
        };
        return Ok(failure.hint(in_its_place(node)));
    }
    let counted = lines_counting(&text);
    failure.causes = quoted(&cluster.path, &text, &counted);
    let last: Vec<&NodeName> = by_number(spec.control_plane.keys())
        .into_iter()
        .rev()
        .take(2)
        .collect();
    Ok(match last.as_slice() {
        [_, _] if control_plane_nodes > 2 && last.contains(&node) => {
            let other = last.iter().find(|other| **other != node);
            let other = other.map_or(String::new(), |other| format!(" ({other} leaves as well)"));
            failure.hint(format!(
                "write `controlPlane: {{ count: {} }}` there{other}; {again}",
                control_plane_nodes - 2
            ))
        }
        _ => failure.hint(in_its_place(node)),
    })
}

/// The error if the file does not replace one host with the other.
///
/// # Errors
/// If the file can no longer be read.
pub(super) fn not_swapped(
    cluster: &ClusterFile,
    node: &NodeName,
    with: &NodeName,
) -> Result<Failure, Failure> {
    let text = text_file::read("the cluster file", &cluster.path)?;
    let spec = &cluster.spec;
    let mut failure = Failure::new(
        Exit::Refused,
        format!("the cluster file does not name {with} instead of {node}: nothing was changed"),
    );
    let again = format!("then run `quorate replace {node} --with {with}` again");
    if spec.workers.contains_key(node) {
        failure.causes = quoted(&cluster.path, &text, &lines_naming(&text, node));
        return Ok(failure.hint(format!(
            "let `workers` name {with}, and no longer {node}; {again}"
        )));
    }
    if let Provider::Terraform { .. } = spec.provider {
        return Ok(failure.hint(format!(
            "Terraform manages the hosts: add {with} to its `masters`, set `{{ leaving = true }}` for {node}, and run `terraform apply`; {again}"
        )));
    }
    let named = lines_naming(&text, node);
    if !spec.control_plane.contains_key(node) && spec.machine(node).is_some() {
        failure.causes = quoted(&cluster.path, &text, &named);
        return Ok(failure.hint(format!("{node} is not a control-plane node")));
    }
    if spec.machine(with).is_some() && !spec.control_plane.contains_key(with) {
        failure.causes = quoted(&cluster.path, &text, &lines_naming(&text, with));
        return Ok(failure.hint(format!("{with} is not a control-plane node there")));
    }
    if !named.is_empty() {
        failure.causes = quoted(&cluster.path, &text, &named);
        let there = spec.control_plane.contains_key(with);
        return Ok(failure.hint(if there {
            format!("remove {node} there; {again}")
        } else {
            format!("replace it there with {with} and its address; {again}")
        }));
    }
    failure.causes = quoted(&cluster.path, &text, &lines_counting(&text));
    let others = spec.control_plane.keys().filter(|name| *name != node);
    let control_plane_nodes: Vec<String> = by_number(others.chain([with]))
        .into_iter()
        .map(|name| format!("{{ name: {name} }}"))
        .collect();
    Ok(if spec.control_plane.contains_key(node) && spec.local() {
        failure.hint(format!(
            "write `controlPlane: {{ hosts: [{}] }}` there; {again}",
            control_plane_nodes.join(", ")
        ))
    } else {
        failure.hint(format!("add {with} to the control-plane nodes; {again}"))
    })
}

fn in_its_place(node: &NodeName) -> String {
    format!(
        "to replace it with another host, name that host there and run `quorate replace {node} --with HOST`"
    )
}

/// Sorts names in the order in which `count` numbers them.
fn by_number<'a>(names: impl Iterator<Item = &'a NodeName>) -> Vec<&'a NodeName> {
    let number = |name: &NodeName| {
        let digits = name.as_str().rsplit('-').next();
        digits.and_then(|digits| digits.parse::<u32>().ok())
    };
    let mut names: Vec<&NodeName> = names.collect();
    names.sort_by_key(|name| (number(name), name.as_str().to_owned()));
    names
}

/// Indexes of the lines that contain a host as `name:`, starting at 0.
fn lines_naming(text: &str, node: &NodeName) -> Vec<usize> {
    lines(text, |line| {
        line.match_indices("name:").any(|(at, key)| {
            let value = line[at + key.len()..].trim_start();
            let value = value.trim_start_matches(['"', '\'']);
            let end = value.find(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '.'));
            value[..end.unwrap_or(value.len())].eq_ignore_ascii_case(node.as_str())
        })
    })
}

/// Indexes of the lines with the number of control-plane nodes, starting at 0.
fn lines_counting(text: &str) -> Vec<usize> {
    let begin = lines(text, |line| line.starts_with("controlPlane:"));
    let Some(begin) = begin.first().copied() else {
        return Vec::new();
    };
    // `count` is on the same line, or on one of the indented lines below.
    let below = text.lines().enumerate().skip(begin);
    below
        .take_while(|(at, line)| *at == begin || line.starts_with([' ', '#']) || line.is_empty())
        .filter(|(_, line)| without_comment(line).contains("count:"))
        .map(|(at, _)| at)
        .collect()
}

fn lines(text: &str, is_it: impl Fn(&str) -> bool) -> Vec<usize> {
    text.lines()
        .enumerate()
        .filter(|(_, line)| is_it(without_comment(line)))
        .map(|(at, _)| at)
        .collect()
}

fn without_comment(line: &str) -> &str {
    if line.trim_start().starts_with('#') {
        return "";
    }
    line.split_once(" #").map_or(line, |(code, _)| code)
}

/// Formats lines like `cluster.yaml:9: - { name: cp-3 }`.
fn quoted(path: &Path, text: &str, lines: &[usize]) -> Vec<String> {
    let name = path.file_name().unwrap_or(path.as_os_str()).display();
    text.lines()
        .enumerate()
        .filter(|(at, _)| lines.contains(at))
        .map(|(at, line)| format!("{name}:{}: {}", at + 1, line.trim()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_found_by_whole_names() {
        let text = "# name: cp-1\ncontrolPlane:\n  hosts:\n  - { name: cp-1, address: 10.0.0.1 }\n  - name: \"cp-10\"\n  \
                    - { address: 10.0.0.2, name: cp-2 } # was: name: cp-1\n  - { name: CP-1.Example.org }\n";
        let found = |name: &str| lines_naming(text, &name.parse().unwrap());
        assert_eq!(found("cp-1"), [3]);
        assert_eq!(found("cp-10"), [4]);
        assert_eq!(found("cp-2"), [5]);
        assert_eq!(found("cp-1.example.org"), [6]);
        assert!(found("cp-3").is_empty());
        let path = Path::new("/x/cluster.yaml");
        assert_eq!(
            quoted(path, text, &found("cp-1")),
            ["cluster.yaml:4: - { name: cp-1, address: 10.0.0.1 }"]
        );
    }

    #[test]
    fn the_count_of_the_control_plane_nodes_and_of_nobody_else() {
        let flow = "endpoint: { balancer: { count: 1 } }\ncontrolPlane: { count: 3 }\nworkers: { count: 2 }\n";
        assert_eq!(lines_counting(flow), [1]);
        let block =
            "controlPlane:\n  # how many\n  bringUp: together\n  count: 5\nworkers:\n  count: 2\n";
        assert_eq!(lines_counting(block), [3]);
        assert!(lines_counting("name: x\n").is_empty());
    }
}
