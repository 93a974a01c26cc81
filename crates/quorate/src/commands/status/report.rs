//! `quorate status --report`: one archive for a bug report. Start at [`write`].

use std::{collections::BTreeMap, io, path::Path};

use flate2::{Compression, write::GzEncoder};
use quorate_base::{escape, file, utc};
use quorate_exec::{Hosts, Journal, JournalError, side_by_side};
use quorate_plan::{Event, Goal, NodeName, primitives::secrets::HIDDEN};
use serde_json::{Value, json};

use crate::{cluster::ClusterFile, exit::Exit, failure::Failure, show::assessment::Status};

/// Number of workers and load balancer hosts whose logs are included. Those with problems come first.
const OTHER_HOSTS_MAX: usize = 10;

/// Writes the archive, which only its owner can read. An existing file is never replaced.
pub(super) async fn write(
    path: &Path,
    cluster: &ClusterFile,
    status: &Status<'_>,
    hosts: &impl Hosts,
) -> Result<(), Failure> {
    let mut all = json!(status);
    hide_own_texts(&mut all["observation"]);
    let mut files = BTreeMap::from([
        (
            "version.txt".to_owned(),
            format!("quorate {}\n", crate::build_info::version()),
        ),
        ("status.json".to_owned(), format!("{all:#}\n")),
    ]);
    match last_journal(&cluster.state().runs()) {
        Ok(journal) => files.extend(journal),
        Err(error) => files.extend([("journal-error.txt".to_owned(), escape::chain(&error))]),
    }
    let spec = &cluster.spec;
    let responding = spec
        .machines()
        .map(|(node, ..)| node)
        .filter(|node| status.observation.host(node).is_ok());
    let (control_plane, mut others): (Vec<&NodeName>, Vec<_>) =
        responding.partition(|node| spec.control_plane.contains_key(*node));
    others.sort_by_key(|node| {
        status
            .assessment
            .problems
            .iter()
            .all(|problem| problem.on != node.as_str())
    });
    others.truncate(OTHER_HOSTS_MAX);
    let asked = control_plane
        .into_iter()
        .chain(others)
        .map(async |node| (node, hosts.logs(node).await));
    for (node, logs) in side_by_side(asked).await {
        for (name, text) in
            logs.unwrap_or_else(|error| [("error".to_owned(), escape::chain(&error))].into())
        {
            let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
            files.insert(format!("logs/{node}/{name}.log"), text);
        }
    }
    let written = archive(&files).and_then(|bytes| file::create(path, &bytes, 0o600));
    written.map_err(|error| {
        Failure::doing(
            Exit::Usage,
            format!("could not write `{}`", path.display()),
            &error,
        )
        .hint("name a new file in a folder that exists")
    })
}

/// The name and the events of the last run.
fn last_journal(runs: &Path) -> Result<Option<(String, String)>, JournalError> {
    let Some(run) = Journal::list(runs)?.pop() else {
        return Ok(None);
    };
    let entries = Journal::read(runs, &run.id)?.entries;
    if entries.iter().any(|entry| matches!(&entry.event, Event::Started { intent, .. } if matches!(intent.goal, Goal::Maintain { .. }))) {
        let note = "The last run was `quorate maintain`. Its command and output may contain secrets.\n";
        return Ok(Some(("journal-omitted.txt".to_owned(), note.to_owned())));
    }
    let mut text = String::new();
    for entry in entries {
        let mut line = json!({ "at": entry.at, "event": entry.event });
        hide_own_texts(&mut line);
        text += &format!("{line}\n");
    }
    Ok(Some((format!("journal-{}.jsonl", run.id), text)))
}

/// Hides the two texts into which an operator may have put secrets: a pod network manifest, and the command of `maintain`.
fn hide_own_texts(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_own_texts),
        Value::Object(fields) => {
            for (key, field) in fields {
                match key.as_str() {
                    "manifest" | "maintain" => *field = HIDDEN.into(),
                    _ => hide_own_texts(field),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn archive(files: &BTreeMap<String, String>) -> io::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(utc::now());
        tar.append_data(
            &mut header,
            format!("quorate-report/{name}"),
            text.as_bytes(),
        )?;
    }
    tar.into_inner()?.finish()
}
