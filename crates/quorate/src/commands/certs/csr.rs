//! `quorate certs csr`: writes certificate signing requests for CAs whose keys are not on the hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use clap::Args;
use quorate_base::file;
use quorate_plan::{
    NodeName,
    control_plane::certificates::{KUBERNETES, Question, signable, stem},
};
use serde::Serialize;

use crate::{
    args::{FileArgument, Output, OutputArgument},
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::json,
};

/// Which nodes, and where the requests go.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate certs csr --out requests -f demo.yaml
  quorate certs csr cp-2 --out requests             only one node")]
pub struct Arguments {
    /// The control-plane nodes. Default: all of them.
    nodes: Vec<NodeName>,
    /// The folder for the requests. It must be new or empty.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// The content of `index.json`.
#[derive(Serialize)]
struct Index<'a> {
    cluster: String,
    requests: Vec<Entry<'a>>,
}

#[derive(Serialize)]
struct Entry<'a> {
    node: &'a NodeName,
    file: &'a str,
    ca: &'a str,
    request: String,
    certificate: String,
    subject: &'a str,
    sans: &'a BTreeSet<String>,
    usages: &'a [String],
    #[serde(skip)]
    pem: &'a str,
}

pub(super) async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let (out, shown) = (&arguments.out, arguments.out.display());
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let nodes = super::chosen(&cluster.spec, &arguments.nodes)?;
    // Certificates of an earlier renewal in the folder could be installed by mistake.
    if fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some()) {
        let failure = Failure::usage(format!("`{shown}` is not empty"));
        return Err(failure.hint("name a new folder with --out"));
    }
    let question = Question {
        sans: cluster.spec.settings.sans.clone(),
        ..Question::default()
    };
    let questions = nodes.into_iter().map(|node| (node, question.clone()));
    let replies = super::ask(&cluster, questions.collect(), console, reach).await?;
    let mut requests = Vec::new();
    for (node, reply) in &replies {
        // Paths come from this list, not from the host.
        for (file, ca) in signable() {
            let stem = stem(node, file, ca);
            requests.extend(reply.requests.get(file).map(|request| Entry {
                node,
                file,
                ca: ca.name,
                request: format!("{stem}.csr"),
                certificate: format!("{stem}.crt"),
                subject: &request.subject,
                sans: &request.sans,
                usages: &request.usages,
                pem: &request.pem,
            }));
        }
    }
    if requests.is_empty() {
        let failure = Failure::usage(
            "no certificate needs a request: the keys of their CAs are on the hosts",
        );
        return Err(failure.hint("`quorate certs renew` renews them there"));
    }
    let mut counts = BTreeMap::new();
    for entry in &requests {
        write(&out.join(&entry.request), entry.pem)?;
        *counts.entry(entry.ca).or_insert(0) += 1;
    }
    let cluster_name = cluster.spec.name.to_string();
    let index = json::text(
        "SigningRequests",
        &Index {
            cluster: cluster_name,
            requests,
        },
    );
    write(&out.join("index.json"), &index)?;
    match arguments.output.output {
        Output::Json => console.data(&index)?,
        Output::Text => {
            for (ca, count) in &counts {
                let folder = out.join(ca);
                console.line(format!(
                    "{}: {count} to sign with the {ca} CA",
                    folder.display()
                ))?;
            }
        }
    }
    if counts.contains_key(KUBERNETES.name) {
        console.warn("kubelets request their own certificates through the API: without ca.key they need a signer, see `quorate explain external-ca`");
    }
    let named: String = arguments
        .nodes
        .iter()
        .map(|node| format!(" {node}"))
        .collect();
    console.say(format!(
        "Save the certificate for each NAME.csr beside it as NAME.crt. Next: `quorate certs renew{named} --signed {shown} -f {}`",
        crate::show::path_word(&cluster.path)
    ));
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = written.and_then(|()| file::create(path, text.as_bytes(), 0o644));
    written.map_err(|error| {
        let doing = format!("could not write `{}`", path.display());
        Failure::doing(Exit::Usage, doing, &error)
    })
}
