//! The items of `tests/inventory.tsv`: everything that a new cluster has.

/// A file, unit, table of packet rules or Kubernetes object.
#[derive(Clone, Copy, Debug)]
pub struct Item {
    /// `file`, `unit`, `rules` or `object`.
    pub kind: &'static str,
    /// Whether workers have it too.
    pub on_workers: bool,
    /// Its name, with at most one `*`.
    pub name: &'static str,
    /// What `status` says if it is lost.
    pub verdict: &'static str,
}

/// All items.
///
/// # Panics
/// If a row does not have four columns.
pub fn items() -> impl Iterator<Item = Item> {
    let rows = include_str!("../../../tests/inventory.tsv").lines();
    rows.filter(|row| !row.starts_with('#')).map(|row| {
        let [kind, hosts, name, verdict] = Vec::from_iter(row.split('\t'))
            .try_into()
            .expect("four columns");
        Item {
            kind,
            on_workers: hosts == "all",
            name,
            verdict,
        }
    })
}

impl Item {
    /// Whether this row describes that thing.
    pub fn matches(&self, kind: &str, name: &str) -> bool {
        self.kind == kind
            && match self.name.split_once('*') {
                Some((start, end)) => name.starts_with(start) && name.ends_with(end),
                None => name == self.name,
            }
    }

    /// Text in the problems of `status -o json` after the loss of `name`. `None`: the loss is not reported.
    pub fn sign(&self, name: &str) -> Option<String> {
        Some(
            match self.verdict.strip_prefix("reported")?.strip_prefix(" as ") {
                Some(code) => format!("\"{code}\""),
                None => name
                    .replace("/daemonset/", "/")
                    .replace("/deployment/", "/"),
            },
        )
    }
}
