//! Reference pages that are generated from code. A test checks that the committed files are up to date. `QUORATE_BLESS=1 cargo test -p quorate`
//! updates them.

mod cluster_file;
mod codes;
mod commands;
mod ports;
mod problems;

use quorate_plan::refusal::RefusalCode;

/// Names and texts of the pages below `docs/reference`.
pub fn pages() -> Vec<(&'static str, String)> {
    vec![
        ("exit-codes.md", crate::exit::reference()),
        ("error-codes.md", codes::reference()),
        ("cluster-file.md", cluster_file::reference()),
        ("cli.md", commands::reference()),
        ("ports.md", ports::reference()),
        ("problems.md", problems::reference()),
    ]
}

/// The title of a runbook.
pub fn runbook_title(code: RefusalCode) -> &'static str {
    code.runbook()
        .lines()
        .next()
        .unwrap_or_default()
        .trim_start_matches("# ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_one_thing() {
        for code in quorate_infra::Code::ALL {
            assert_eq!(RefusalCode::parse(code.name()), None, "{code}");
            assert_eq!(RefusalCode::parse(code.json_name()), None, "{code}");
        }
    }

    #[test]
    fn every_runbook_is_about_its_refusal() {
        for code in RefusalCode::ALL {
            let page = code.runbook();
            assert!(page.starts_with("# "), "{code}");
            assert!(page.contains(&format!("`{code}`")), "{code}");
            assert!(page.contains(&format!("`{}`", code.json_name())), "{code}");
        }
    }
}
