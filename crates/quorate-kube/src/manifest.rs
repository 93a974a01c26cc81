//! Reads the objects of a manifest as kubectl does. Start at [`documents`].

use serde_json::Value;
use serde_saphyr::options::DuplicateKeyPolicy;

use crate::ApplyError;

/// Limit for the values in a manifest. The parser's default is less than 4 MiB of CRDs have.
const VALUES_MAX: usize = 4_000_000;

/// Limit for the documents in a manifest.
const DOCUMENTS_MAX: usize = 100_000;

/// Limit for nesting. The schema of a CRD needs two levels for each level of its objects.
const DEPTH_MAX: usize = 100;

/// An object of a manifest.
pub(crate) struct Document {
    /// The position of its document, from 1. The items of a list share it.
    pub number: usize,
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub namespace: Option<String>,
    pub object: Value,
}

/// Returns the objects in their order, with the items of a list in its place.
pub(crate) fn documents(manifest: &str) -> Result<Vec<Document>, ApplyError> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_nodes: VALUES_MAX,
            max_events: 2 * VALUES_MAX,
            max_documents: DOCUMENTS_MAX,
            max_depth: DEPTH_MAX,
        },
        // File modes such as `0644`.
        legacy_octal_numbers: true,
        duplicate_keys: DuplicateKeyPolicy::LastWins,
    };
    let objects: Vec<Value> = serde_saphyr::from_multiple_with_options(manifest, options)
        .map_err(|err| unreadable(&err))?;
    let mut found = Vec::new();
    for (number, mut object) in (1..).zip(objects.into_iter().filter(|it| !it.is_null())) {
        let kind = object["kind"].as_str();
        let is_list = kind.is_some_and(|kind| kind.ends_with("List"));
        let items = match object.get_mut("items") {
            Some(Value::Array(items)) if is_list => std::mem::take(items),
            _ => vec![object],
        };
        for item in items {
            found.push(document(number, item)?);
        }
    }
    Ok(found)
}

/// The parser's own message would quote the lines around the error, which may contain a secret.
fn unreadable(err: &serde_saphyr::Error) -> ApplyError {
    let (line, column) = err.location().map_or((0, 0), |l| (l.line(), l.column()));
    match err.without_snippet() {
        serde_saphyr::Error::Budget { .. } => ApplyError::TooLarge { line },
        _ => ApplyError::Syntax(format!("at line {line}, column {column}").into()),
    }
}

fn document(number: usize, object: Value) -> Result<Document, ApplyError> {
    let text = |value: &Value, field| {
        value
            .as_str()
            .filter(|t| !t.is_empty())
            .map(str::to_owned)
            .ok_or(ApplyError::Field { number, field })
    };
    Ok(Document {
        number,
        api_version: text(&object["apiVersion"], "apiVersion")?,
        kind: text(&object["kind"], "kind")?,
        name: text(&object["metadata"]["name"], "metadata.name")?,
        namespace: object["metadata"]["namespace"].as_str().map(str::to_owned),
        object,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HEAD: &str = "apiVersion: v1\nkind: A\nmetadata: {name: a}\n";

    #[test]
    fn manifests_beyond_the_default_limits_of_the_parser_are_read() {
        let one = format!("---\n{HEAD}list: [{}]\n", "1,".repeat(250));
        let read = documents(&one.repeat(1100)).unwrap();
        assert_eq!(read.len(), 1100);
        assert_eq!(read[1099].object["list"][249], 1);
    }

    #[test]
    fn a_limit_is_not_reported_as_a_syntax_error() {
        let nested = |depth| format!("{HEAD}deep: {}{}\n", "[".repeat(depth), "]".repeat(depth));
        assert!(documents(&nested(80)).is_ok());
        let err = documents(&nested(DEPTH_MAX + 1)).err();
        assert!(
            matches!(err, Some(ApplyError::TooLarge { line: 4 })),
            "{err:?}"
        );
    }

    #[test]
    fn values_are_those_that_kubectl_sends() {
        let text = format!("{HEAD}v: {{mode: 0644, text: '0644', zero: 0, twice: 1, twice: 2}}\n");
        assert_eq!(
            documents(&text).unwrap()[0].object["v"],
            json!({"mode": 420, "text": "0644", "zero": 0, "twice": 2})
        );
    }

    #[test]
    fn lists_are_replaced_by_their_items() {
        let item = |name| json!({"apiVersion": "v1", "kind": "A", "metadata": {"name": name}});
        let list = json!({"apiVersion": "v1", "kind": "List", "items": [item("b"), item("c")]});
        let read = documents(&format!("{HEAD}---\n{list}\n")).unwrap();
        let names: Vec<_> = read.iter().map(|it| (it.number, &*it.name)).collect();
        assert_eq!(names, [(1, "a"), (2, "b"), (2, "c")]);
    }
}
