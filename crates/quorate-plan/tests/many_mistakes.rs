//! A cluster file with thousands of mistakes is refused quickly, and with only as many messages as a user can read.

use quorate_plan::{primitives::diagnostic::Code, spec::parse};

const GOOD: &str =
    "apiVersion: quorate/v1\nname: demo\ncontrolPlane: { count: 3 }\nprovider: { kind: local }\n";

#[test]
fn a_file_of_mistakes_is_told_in_twenty() {
    let keys: String = (0..40_000).map(|n| format!("key{n}: 1\n")).collect();
    let text = format!("{keys}{GOOD}");
    let found = parse(&text, "cluster.yaml").expect_err("none of them is a key");
    assert_eq!(found.len(), 20);
    assert!(found.iter().all(|one| one.code == Code::UnknownKey));
    let last = found.last().expect("there are twenty");
    assert!(last.notes.iter().any(|note| note.contains("more mistakes")));

    let twice: String = (0..19).map(|_| "name: x\n").collect();
    let found = parse(&format!("{GOOD}{twice}"), "cluster.yaml").expect_err("one name is enough");
    assert_eq!(found.len(), 19);
    let mut notes = found.iter().flat_map(|one| &one.notes);
    assert!(
        !notes.any(|note| note.contains("more mistakes")),
        "that is all"
    );
}
