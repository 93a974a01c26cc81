//! Collects measurements, and prints their medians and ranges as a Markdown table.

use std::{collections::BTreeMap, fmt};

use crate::proxy::Kind;

/// One row for each figure, one column for each load balancer.
#[derive(Default)]
pub struct Table {
    rows: BTreeMap<&'static str, BTreeMap<Kind, Vec<f64>>>,
    idle: Option<Box<Table>>,
    faults_left_out: BTreeMap<Kind, usize>,
}

impl Table {
    /// Adds a measurement. Infinity means that it did not end within its time limit.
    pub fn add(&mut self, figure: &'static str, kind: Kind, value: f64) {
        let values = self
            .rows
            .entry(figure)
            .or_default()
            .entry(kind)
            .or_default();
        values.push(value);
        values.sort_by(f64::total_cmp);
    }

    /// Counts a fault for which this load balancer has no measurement.
    pub fn leave_out(&mut self, kind: Kind) {
        *self.faults_left_out.entry(kind).or_default() += 1;
    }

    /// Adds a column that divides Quorate's figures by those on an idle machine.
    pub fn compare_with_idle(&mut self, idle: Table) {
        self.idle = Some(Box::new(idle));
    }

    fn median(&self, figure: &str, kind: Kind) -> Option<f64> {
        let values = self.rows.get(figure)?.get(&kind)?;
        Some(values[values.len() / 2])
    }
}

fn number(value: f64) -> String {
    match value {
        f64::INFINITY => "∞".into(),
        _ if value.abs() < 30.0 && value.fract() != 0.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

fn ratio(ours: Option<f64>, other: Option<f64>) -> String {
    match (ours, other) {
        (Some(ours), Some(other)) if other > 0.0 => format!("{:.2}", ours / other),
        _ => "–".into(),
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut columns = Kind::ALL.map(Kind::name).to_vec();
        columns.push("quorate / haproxy-tuned");
        columns.extend(self.idle.is_some().then_some("quorate / quorate when idle"));
        writeln!(f, "| | {} |", columns.join(" | "))?;
        writeln!(f, "|---{}|", "|---:".repeat(columns.len()))?;
        for (figure, row) in &self.rows {
            let median = |kind| self.median(figure, kind);
            write!(f, "| {figure} |")?;
            for kind in Kind::ALL {
                write!(f, " {}", median(kind).map_or("–".into(), number))?;
                match row.get(&kind).map(Vec::as_slice) {
                    Some([min, .., max]) if number(*min) != number(*max) => {
                        write!(f, " ({} to {}) |", number(*min), number(*max))?;
                    }
                    _ => write!(f, " |")?,
                }
            }
            let ours = median(Kind::Quorate);
            write!(f, " {} |", ratio(ours, median(Kind::HaproxyTuned)))?;
            if let Some(idle) = &self.idle {
                write!(f, " {} |", ratio(ours, idle.median(figure, Kind::Quorate)))?;
            }
            writeln!(f)?;
        }
        for (kind, count) in &self.faults_left_out {
            let name = kind.name();
            writeln!(
                f,
                "\n`{name}` is left out of {count} faults: it already avoided the healthy backend."
            )?;
        }
        Ok(())
    }
}
