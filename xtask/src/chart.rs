//! `cargo xtask chart`: draws the gaps in the performance page's table of drills.

use std::{fs, process::ExitCode};

use anyhow::{Context, Result, ensure};

use crate::build;

const PAGE: &str = "docs/performance.md";
const CHART: &str = "docs/images/drill-gaps.svg";

/// The names and colours of the table's columns after fault and target.
const SERIES: [(&str, &str); 3] = [
    ("new connections", "#0072b2"),
    ("open connections", "#e69f00"),
    ("writes", "#009e73"),
];

/// Where the axis ends: at the default objective.
const AXIS_S: usize = 10;
const SECOND_PX: usize = 48;
const LEFT_PX: usize = 250;
const TOP_PX: usize = 60;
const ROW_PX: usize = 22;
const BAR_PX: usize = 5;

/// Writes the chart.
///
/// # Errors
/// If the page has no such table, or the chart cannot be written.
pub fn run() -> Result<ExitCode> {
    fs::write(build::root().join(CHART), current()?)?;
    Ok(ExitCode::SUCCESS)
}

/// Finds a chart that differs from its table.
///
/// # Errors
/// If the page has no such table.
pub fn findings() -> Result<Option<String>> {
    let is_current = fs::read_to_string(build::root().join(CHART)).ok() == Some(current()?);
    Ok((!is_current).then(|| format!("{CHART} differs from its table: run `cargo xtask chart`")))
}

fn current() -> Result<String> {
    let rows = rows(&fs::read_to_string(build::root().join(PAGE))?);
    Ok(draw(
        &rows.with_context(|| format!("the drills in {PAGE}"))?,
    ))
}

/// The label and the gaps in seconds of each drill.
fn rows(page: &str) -> Result<Vec<(String, [f64; 3])>> {
    let table = page
        .lines()
        .skip_while(|line| !line.starts_with("| fault |"));
    let mut rows = Vec::new();
    for line in table.skip(2).take_while(|line| line.starts_with('|')) {
        let cells = Vec::from_iter(line.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        let ["", fault, target, new, open, writes, ..] = cells[..] else {
            anyhow::bail!("too few columns: {line}");
        };
        let label = match fault.ends_with(target) {
            true => fault.to_owned(),
            false => format!("{fault} ({target})"),
        };
        rows.push((label, [new.parse()?, open.parse()?, writes.parse()?]));
    }
    ensure!(!rows.is_empty(), "no table begins with the column `fault`");
    Ok(rows)
}

fn draw(rows: &[(String, [f64; 3])]) -> String {
    let bottom = TOP_PX + rows.len() * ROW_PX;
    let (width, height) = (LEFT_PX + AXIS_S * SECOND_PX + 30, bottom + 28);
    let mut svg = vec![format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif" font-size="13" fill="#1f2328">
<rect width="100%" height="100%" fill="#fff"/>
<text x="{LEFT_PX}" y="22" font-weight="bold">Longest time without a response (objective: {AXIS_S} s)</text>"##
    )];
    for (at, (name, colour)) in SERIES.iter().enumerate() {
        let x = LEFT_PX + at * 160;
        svg.push(format!(
            r#"<rect x="{x}" y="36" width="10" height="10" fill="{colour}"/><text x="{x}" dx="15" y="46">{name}</text>"#
        ));
    }
    for second in (0..=AXIS_S).step_by(2) {
        let x = LEFT_PX + second * SECOND_PX;
        svg.push(format!(
            r##"<path d="M{x} {TOP_PX}V{bottom}" stroke="#d0d7de"/><text x="{x}" y="{bottom}" dy="18" text-anchor="middle">{second} s</text>"##
        ));
    }
    for (row, (label, gaps_s)) in rows.iter().enumerate() {
        let top = TOP_PX + row * ROW_PX;
        svg.push(format!(
            r#"<text x="{LEFT_PX}" dx="-8" y="{top}" dy="12" text-anchor="end">{label}</text>"#
        ));
        for (at, (gap_s, (_, colour))) in gaps_s.iter().zip(SERIES).enumerate() {
            let (y, length) = (top + at * BAR_PX, gap_s * SECOND_PX as f64);
            svg.push(format!(
                r#"<rect x="{LEFT_PX}" y="{y}" width="{length:.0}" height="{BAR_PX}" fill="{colour}"/>"#
            ));
        }
    }
    svg.join("\n") + "\n</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_as_long_as_its_gap() {
        let page = "| fault | target |\n|---|---|\n| `isolate` | dns | 0.5 | 2.0 | 1.0 | 9 |\n\n| other | 1 |\n";
        let rows = rows(page).unwrap();
        assert_eq!(rows, [("isolate (dns)".to_owned(), [0.5, 2.0, 1.0])]);
        assert!(draw(&rows).contains(r##"width="96" height="5" fill="#e69f00""##));
    }
}
