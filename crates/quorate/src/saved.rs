//! Saved plans. Saving a plan approves it. `apply` observes and plans again, and only continues if the result equals the saved plan.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_base::{escape, file};
use quorate_plan::{Intent, Plan, Stage};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    cluster::{BackupPlace, ClusterFile},
    exit::Exit,
    failure::Failure,
    show::{
        json::API_VERSION,
        plan::{what_of, where_of},
    },
    state::Directories,
    text_file,
};

/// Value of `kind` in the file.
const KIND: &str = "SavedPlan";

/// The content of a saved plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SavedPlan {
    api_version: String,
    kind: String,
    /// Absolute path of the cluster file. Paths in the intent are relative to it.
    cluster_file: PathBuf,
    /// The intent of the plan.
    pub intent: Intent,
    /// The plan.
    pub plan: Plan,
}

impl SavedPlan {
    /// Creates the content for a new plan.
    pub fn new(cluster: &ClusterFile, intent: &Intent, plan: &Plan) -> Self {
        Self {
            api_version: API_VERSION.into(),
            kind: KIND.into(),
            cluster_file: cluster.path.clone(),
            intent: intent.clone(),
            plan: plan.clone(),
        }
    }

    /// Writes the file, or replaces an existing one. Only its owner can read it.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        write_saved(path, "plan", self)
    }

    /// Reads a saved plan.
    ///
    /// # Errors
    /// If it cannot be read or is not a saved plan.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = text_file::read_up_to(text_file::SAVED_BYTES_MAX, "the plan", path)?;
        let no_plan = |detail: String| {
            Failure::usage(format!(
                "`{}` is not a saved plan: {detail}",
                path.display()
            ))
            .hint("use -f for a cluster file; `quorate plan --out FILE` saves a plan")
        };
        parse_saved(&text, KIND).map_err(no_plan)
    }

    /// The cluster of the plan, with the data that is needed to connect to it.
    ///
    /// # Errors
    /// If the plan was created with other components or another binary than those on this machine.
    pub fn cluster(&self, directories: Directories) -> Result<ClusterFile, Failure> {
        let again = "plan again: `quorate plan --out FILE`";
        let cluster = cluster_of(&self.cluster_file, &self.intent, directories);
        check_parts(&cluster, &self.intent, "plan", again)?;
        Ok(cluster)
    }
}

/// Parses a saved object. Its kind is checked first, so that a file of another command is not reported as one with missing fields.
///
/// # Errors
/// Why the text is no object of this kind.
pub fn parse_saved<T: DeserializeOwned>(text: &str, kind: &str) -> Result<T, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Header {
        api_version: String,
        kind: String,
    }
    let invalid = |error| text_file::json_error(&error);
    let header: Header = serde_json::from_slice(text.as_bytes()).map_err(invalid)?;
    if header.api_version != API_VERSION || header.kind != kind {
        return Err(format!(
            "expected {API_VERSION} {kind}, found {} {}",
            escape::line(&header.api_version),
            escape::line(&header.kind)
        ));
    }
    serde_json::from_slice(text.as_bytes()).map_err(invalid)
}

/// Writes a file for a later command, or replaces an existing one. Only its owner can read it.
///
/// # Errors
/// If it cannot be written.
pub fn write_saved(path: &Path, what: &str, kept: &impl Serialize) -> Result<(), Failure> {
    let mut text = serde_json::to_string_pretty(kept).expect("what is kept is plain data");
    text.push('\n');
    // Follow a symbolic link, and replace its target.
    let place = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let written = match place.metadata() {
        // For example `/dev/stdout`.
        Ok(there) if !there.is_file() => fs::write(path, &text),
        Ok(_) | Err(_) => file::replace(&place, text.as_bytes(), 0o600),
    };
    written.map_err(|error| {
        let doing = format!("could not write the {what} `{}`", path.display());
        Failure::doing(Exit::Usage, doing, &error)
    })
}

/// The cluster of a saved intent, with the data that is needed to connect to it.
pub fn cluster_of(file: &Path, intent: &Intent, directories: Directories) -> ClusterFile {
    ClusterFile {
        default_backups: false,
        restore: Default::default(),
        new_key: Default::default(),
        path: file.to_owned(),
        spec: intent.spec.clone(),
        warnings: Vec::new(),
        directories,
        backup: BackupPlace::default(),
    }
}

/// Checks that this machine can run the steps of a saved intent.
///
/// # Errors
/// If the intent was created with other components or another binary. The message uses `what` for the kind of file, and `again` for how to create it
/// again.
pub fn check_parts(
    cluster: &ClusterFile,
    intent: &Intent,
    what: &str,
    again: &str,
) -> Result<(), Failure> {
    let now = cluster.intent(intent.goal.clone(), &[])?;
    let differs = |part: &str, saved: &str, here: &str| {
        Failure::new(
            Exit::Refused,
            format!("the {what} was created with {part} {saved}, this one is {here}"),
        )
        .hint(again)
    };
    if now.bundle.id != intent.bundle.id {
        return Err(differs("the bundle", &intent.bundle.id, &now.bundle.id));
    }
    if now.binary != intent.binary {
        return Err(differs("the binary", &intent.binary, &now.binary));
    }
    Ok(())
}

/// The differences between two plans. Lines with `-` are only in the first plan, lines with `+` only in the second. Empty: the plans are equal.
pub fn difference(saved: &Plan, fresh: &Plan) -> Vec<String> {
    if saved == fresh {
        return Vec::new();
    }
    let lines = |plan: &Plan| -> Vec<String> { plan.stages.iter().flat_map(stage_lines).collect() };
    let (old, new) = (lines(saved), lines(fresh));
    let mut out: Vec<String> = old
        .iter()
        .filter(|line| !new.contains(line))
        .map(|line| format!("- {line}"))
        .collect();
    out.extend(
        new.iter()
            .filter(|line| !old.contains(line))
            .map(|line| format!("+ {line}")),
    );
    if out.is_empty() {
        // The plans have the same steps, but with other settings or in another order.
        let value = |plan: &Plan| serde_json::to_value(plan).expect("a plan is plain data");
        let mut place = String::new();
        if let Some((saved, fresh)) = first_difference(&value(saved), &value(fresh), &mut place) {
            out.push(format!("- {place} = {saved}"));
            out.push(format!("+ {place} = {fresh}"));
        }
    }
    out
}

fn stage_lines(stage: &Stage) -> Vec<String> {
    stage
        .steps
        .iter()
        .map(|step| format!("{}: {}: {}", stage.title, where_of(step), what_of(step)))
        .collect()
}

/// Finds the first difference between two values, and returns both sides.
fn first_difference(
    a: &serde_json::Value,
    b: &serde_json::Value,
    place: &mut String,
) -> Option<(String, String)> {
    use serde_json::Value;
    if a == b {
        return None;
    }
    let before = place.len();
    let children: Vec<(String, Option<&Value>, Option<&Value>)> = match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            let mut keys: Vec<&String> = a.keys().chain(b.keys()).collect();
            keys.dedup();
            keys.into_iter()
                .map(|key| (key.clone(), a.get(key), b.get(key)))
                .collect()
        }
        (Value::Array(a), Value::Array(b)) => (0..a.len().max(b.len()))
            .map(|i| (i.to_string(), a.get(i), b.get(i)))
            .collect(),
        _ => return Some((short(Some(a)), short(Some(b)))),
    };
    for (key, a, b) in children {
        if a == b {
            continue;
        }
        place.push('.');
        place.push_str(&key);
        let found = match (a, b) {
            (Some(a), Some(b)) => first_difference(a, b, place),
            (a, b) => Some((short(a), short(b))),
        };
        if found.is_some() {
            return found;
        }
        place.truncate(before);
    }
    None
}

fn short(value: Option<&serde_json::Value>) -> String {
    value.map_or_else(
        || "nothing".to_owned(),
        |value| escape::line(&value.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_plan_of_another_command_is_named_by_its_kind() {
        let text = include_str!("../tests/released/infra.plan");
        assert_eq!(
            parse_saved::<SavedPlan>(text, KIND).err().as_deref(),
            Some("expected quorate/v1 SavedPlan, found quorate/v1 SavedInfraPlan")
        );
    }

    #[test]
    fn a_saved_file_is_private_and_a_link_stays_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let (file, link) = (folder.path().join("plan"), folder.path().join("link"));
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        symlink(&file, &link).unwrap();
        for path in [&file, &link] {
            write_saved(path, "plan", &"new").unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), "\"new\"\n");
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
        assert!(link.is_symlink());
        write_saved(Path::new("/dev/null"), "plan", &"new").unwrap();
        assert!(!Path::new("/dev/null").is_file());
    }
}
